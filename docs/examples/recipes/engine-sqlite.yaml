apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: assistant}
spec:
  consensusGroup: {name: assistant}
  snapshots: {}
  agents:
  - class: assistant
    app:
      port: 8000
      deterministic: {runtime: Python}
      stateCheck: {path: /state}
    snapshot: {volume: {name: data}}
    replicate:
      rules:
      - {methods: [POST], pathPrefix: /chat/}
      service: {name: assistant}
