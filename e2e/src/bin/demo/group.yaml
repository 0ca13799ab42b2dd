apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata:
  name: policy
spec:
  voters: 3
  # The application's pods vote, so that the demo can kill the leader among them. Omit this to keep the log on volumes.
  storage: {ephemeral: true}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata:
  name: policy
spec:
  consensusGroup: {name: policy}
  agents:
  - class: opa
    app:
      port: 8181
      health: {path: /health}
    replicate:
      rules:
      - {methods: [PUT, PATCH, DELETE], pathPrefix: /v1/}
      service: {name: policy, port: 80}
