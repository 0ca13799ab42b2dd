# A mesh proxy that runs as a native sidecar stays first, because the pod has no network until it starts.
apiVersion: v1
kind: Pod
metadata:
  name: rules-0
  labels: {decree.dev/engine: scoring, decree.dev/class: rules}
spec:
  initContainers:
  - name: istio-init
    image: istio
  - name: istio-proxy
    image: istio
    restartPolicy: Always
  - name: migrate
    image: migrate
  containers:
  - name: rules
    image: rules
    volumeMounts: [{name: kube-api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}]
  volumes:
  - name: kube-api-access
    projected: {sources: [{serviceAccountToken: {path: token}}]}
