# A pod that already has every list and map that injection extends. Existing entries are kept.
apiVersion: v1
kind: Pod
metadata:
  name: model-0
  namespace: shop
  labels: {app: model, decree.dev/engine: scoring, decree.dev/class: model}
  annotations:
    decree.dev/version: "2"
    kubectl.kubernetes.io/default-container: warmer
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache
spec:
  serviceAccountName: model
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 7
  initContainers:
  - name: fetch
    image: fetch
  containers:
  - name: warmer
    image: warmer
    volumeMounts: [{name: cache, mountPath: /cache}]
  - name: server
    image: server
    ports: [{name: http, containerPort: 9000}]
    volumeMounts: [{name: cache, mountPath: /cache}]
  volumes:
  - name: cache
    emptyDir: {}
