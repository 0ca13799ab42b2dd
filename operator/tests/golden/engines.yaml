# The engines of namespace shop that the golden pods name.
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: policy, namespace: shop}
spec:
  kafka: {bootstrapServers: ["kafka-0.kafka:9092"]}
  agents:
  - class: opa
    app: {port: 8181, scratch: [tmp]}
    replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}]}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: scoring, namespace: shop}
spec:
  kafka: {bootstrapServers: ["kafka-0.kafka:9092"]}
  agents:
  - class: model
    app: {container: server, port: 9000}
    apply: {path: /decisions}
  - class: rules
    app: {port: 9001}
    apply: {path: /decisions}
  sidecar:
    image: decree/sidecar:pinned
    resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: "2", memory: 256Mi}}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: ledger, namespace: shop}
spec:
  consensusGroup: {name: ledger}
  agents:
  - class: opa
    app: {port: 8181}
    replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}]}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: archive, namespace: shop}
spec:
  consensusGroup: {name: archive}
  agents:
  - class: opa
    app: {port: 8181}
    replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}]}
  sidecar: {volume: {name: state}}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: stored, namespace: shop}
spec:
  kafka: {bootstrapServers: ["kafka-0.kafka:9092"]}
  snapshots: {s3: {bucket: snapshots}}
  agents:
  - class: opa
    app: {port: 8181}
    replicate: {rules: [{methods: [PUT], pathPrefix: /v1/}]}
    snapshot: {volume: {name: data}}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: limits, namespace: shop}
spec:
  consensusGroup: {name: limits}
  snapshots: {}
  agents:
  - class: rules
    app: {port: 9001}
    apply: {path: /decisions}
    snapshot: {http: {save: /snapshot, load: /restore}}
    rollout: {strategy: Handover}
