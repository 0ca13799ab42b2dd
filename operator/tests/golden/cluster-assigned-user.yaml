# OpenShift has assigned the container's user and the volumes' group. It assigns the sidecar's user after injection.
apiVersion: v1
kind: Pod
metadata:
  name: opa-0
  labels: {decree.dev/engine: archive}
spec:
  securityContext: {fsGroup: 1000650000}
  containers:
  - name: opa
    image: openpolicyagent/opa
    securityContext: {runAsUser: 1000650000}
  volumes:
  - name: state
    persistentVolumeClaim: {claimName: state-opa-0}
