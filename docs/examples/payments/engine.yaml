# The tutorial uncomments the lines with a plus sign to add a third class.
apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: payments}
spec: {voters: 3}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: payments}
spec:
  consensusGroup: {name: payments}
  upstreams:
  - {name: fraud, url: "http://fraud", timeout: 1s}
  - {name: anomaly, url: "http://anomaly", timeout: 1s}
  - {name: payouts, url: "http://payouts"}
  subscriptions:
  - name: pay
    from: {class: rules, methods: [POST], pathPrefix: /v1/data/payments/decision, statuses: [2xx]}
    to: {upstream: payouts, path: /decisions}
  - name: learn
    from: {class: rules, methods: [POST], pathPrefix: /v1/data/payments/decision, statuses: [2xx]}
    to: {class: learner}
  #+ - name: audit
  #+   from: {class: rules, methods: [POST], pathPrefix: /v1/data/payments/decision, statuses: [2xx]}
  #+   to: {class: audit}
  schedules:
  - {name: expire, cron: "* * * * *", request: {method: DELETE, path: /v1/data/confirmed}}
  agents:
  - class: rules
    app:
      port: 8181
      health: {path: /health}
      stateCheck: {path: /v1/data/confirmed}
    replicate:
      service: {name: payments}
      orderForms: false   # OPA has no _method field
      rules:
      - methods: [POST]
        pathPrefix: /v1/data/payments
        enrich:
        - {into: /input/id, generate: UUID}
        - {into: /input/fraud, upstream: fraud, path: /score, defaultJson: "null"}
        - {into: /input/anomaly, upstream: anomaly, path: /score, defaultJson: "null"}
      - {methods: [PUT, PATCH, DELETE], pathPrefix: /v1/}
  - class: learner
    app:
      port: 8000
      stateCheck: {path: /model}
    apply: {path: /commands}
    receive: {}   # only its subscription
  #+ - class: audit
  #+   startAt: Now
  #+   app: {port: 8000}
  #+   apply: {path: /commands}
  #+   receive: {}
