# The application writes to an emptyDir, which survives a restart. It keeps its own probe, with a numeric port.
apiVersion: v1
kind: Pod
metadata:
  name: opa-2
  namespace: shop
  labels: {decree.dev/engine: policy}
spec:
  containers:
  - name: opa
    image: opa
    ports: [{name: http, containerPort: 8181, hostPort: 80}]
    livenessProbe: {httpGet: {path: /health, port: http}}
    volumeMounts: [{name: cache, mountPath: /cache}]
  volumes:
  - name: cache
    emptyDir: {}
