apiVersion: apps/v1
kind: Deployment
metadata:
  name: opa
spec:
  replicas: 3
  selector:
    matchLabels: {app: opa}
  template:
    metadata:
      labels:
        app: opa
        decree.dev/engine: policy # the only line that Decree needs
    spec:
      containers:
      - name: opa
        image: decree.dev/opa:dev
        args: [run, --server, "--addr=0.0.0.0:8181", --log-level=error]
        ports: [{containerPort: 8181}]
        resources:
          requests: {cpu: 20m, memory: 64Mi}
