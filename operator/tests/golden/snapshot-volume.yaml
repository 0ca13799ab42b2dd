# The application keeps its state on a claim, which is restored before the user's init container runs.
apiVersion: v1
kind: Pod
metadata:
  name: opa-0
  namespace: shop
  labels: {decree.dev/engine: stored}
spec:
  securityContext: {runAsUser: 1000, runAsGroup: 2000}
  initContainers:
  - {name: migrate, image: opa}
  containers:
  - name: opa
    image: opa
    volumeMounts: [{name: data, mountPath: /var/opa, subPath: opa}]
  volumes:
  - name: data
    persistentVolumeClaim: {claimName: data-opa-0}
