apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: fraud}
spec:
  consensusGroup: {name: fraud}
  snapshots: {}
  agents:
  - class: fraud
    app:
      port: 8000
      deterministic: {runtime: Java}
      stateCheck: {path: /state}
    snapshot: {http: {save: /state, load: /restore}}
    replicate:
      rules:
      - {methods: [POST], pathPrefix: /payments}
      service: {name: fraud}
