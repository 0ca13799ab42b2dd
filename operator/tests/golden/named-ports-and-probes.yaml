# Named ports and probes of every kind. Named ports move to the sidecar, and probes keep their targets.
apiVersion: v1
kind: Pod
metadata:
  name: opa-1
  namespace: shop
  labels: {app: opa, decree.dev/engine: policy}
  annotations: {prometheus.io/port: "8181"}
spec:
  containers:
  - name: opa
    image: opa
    ports:
    - {name: http, containerPort: 8181, protocol: TCP}
    - {name: diagnostics, containerPort: 8282}
    - {containerPort: 8181}
    livenessProbe:
      httpGet: {path: /health, port: http, httpHeaders: [{name: X-Probe, value: kubelet}]}
      initialDelaySeconds: 5
      periodSeconds: 20
      terminationGracePeriodSeconds: 3
    readinessProbe: {httpGet: {path: "/health?bundles", port: http}, fieldOfTheFuture: 1}
    startupProbe: {tcpSocket: {port: http}}
    lifecycle:
      postStart: {httpGet: {path: /warm, port: diagnostics}}
      preStop: {httpGet: {path: /drain, port: http}}
    volumeMounts: [{name: tmp, mountPath: /tmp}]
  volumes:
  - name: tmp
    emptyDir: {}
