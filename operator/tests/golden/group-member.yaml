# A group member with a readiness gate of its own and a port that is excluded from the mesh.
apiVersion: v1
kind: Pod
metadata:
  generateName: opa-7c9-
  labels: {decree.dev/engine: ledger}
  annotations: {traffic.sidecar.istio.io/excludeInboundPorts: "8125"}
spec:
  readinessGates: [{conditionType: example.com/in-rotation}]
  containers:
  - name: opa
    image: openpolicyagent/opa
