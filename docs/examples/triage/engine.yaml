apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: triage}
spec: {voters: 3}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: triage}
spec:
  consensusGroup: {name: triage}
  upstreams:
  - {name: model, url: "http://model", timeout: 5s}   # the Service of the class below
  agents:
  - class: rules
    app: {port: 8000, stateCheck: {path: /state}}
    snapshot: {http: {save: /state, load: /restore}}
    receive: {}   # only its own clients' commands
    replicate:
      service: {name: rules}
      rules:
      - methods: [POST]
        pathPrefix: /tickets
        enrich: [{into: /match, upstream: model, path: /classify, defaultJson: "null"}]
      readYourWrites: true
      authorize: {jwt: {audiences: [triage.support], subjects: ["system:serviceaccount:support:triage-writer"]}}
  - class: model
    app: {port: 8000, stateCheck: {path: /state}}
    snapshot: {http: {save: /state, load: /restore}}
    receive: {}
    replicate:
      service: {name: model}
      rules:   # /classify and /embed are reads, because enrichments name them
      - methods: [POST]
        pathPrefix: /examples
        enrich: [{into: /vector, upstream: model, path: /embed}]
      readYourWrites: true
      authorize: {jwt: {audiences: [triage.support], subjects: ["system:serviceaccount:support:triage-writer"]}}
  snapshots: {retain: 168h}
  sidecar: {volume: {name: decree}}
