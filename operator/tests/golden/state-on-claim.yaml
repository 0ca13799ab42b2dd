# A StatefulSet pod with a claim for the sidecar's state.
apiVersion: v1
kind: Pod
metadata:
  name: opa-0
  labels: {decree.dev/engine: archive}
spec:
  securityContext: {runAsNonRoot: true}
  containers:
  - name: opa
    image: openpolicyagent/opa
  volumes:
  - name: state
    persistentVolumeClaim: {claimName: state-opa-0}
