# A minimal pod template.
apiVersion: v1
kind: Pod
metadata:
  generateName: opa-7c9-
  labels: {decree.dev/engine: policy}
spec:
  containers:
  - name: opa
    image: openpolicyagent/opa
