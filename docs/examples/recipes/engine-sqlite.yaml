apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: assistant}
spec:
  consensusGroup: {name: assistant}
  snapshots: {}
  upstreams:
  - name: llm
    url: https://localhost:8443/v1
    matchUrl: https://localhost:8443/v1
    timeout: 60s
    record: true
    stream: true
  agents:
  - class: assistant
    app:
      port: 8000
      deterministic: {runtime: Python}
      stateCheck: {path: /state}
    snapshot: {volume: {name: data}}
    rollout: {strategy: Handover}
    replicate:
      rules:
      - {methods: [POST], pathPrefix: /chat/}
      service: {name: assistant}
