apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata:
  name: policy
spec:
  pulsar:
    serviceUrl: pulsar://10.77.0.1:6650
    adminUrl: http://10.77.0.1:8650
    allowSingleCopy: true   # the demo has one bookie
  agents:
  - class: opa
    app:
      port: 8181
      health: {path: /health}
    replicate:
      rules:
      - {methods: [PUT, PATCH, DELETE], pathPrefix: /v1/}
      service: {name: policy, port: 80}
