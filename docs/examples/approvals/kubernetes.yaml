# The application as it runs without Decree: in one pod, because two would each allow the whole limit.
apiVersion: apps/v1
kind: Deployment
metadata: {name: approvals}
spec:
  replicas: 1
  selector: {matchLabels: {app: approvals}}
  template:
    metadata:
      labels: {app: approvals}
    spec:
      containers:
      - name: app
        image: REGISTRY/approvals:v1
        env: [{name: BIND, value: 0.0.0.0}]
        ports: [{name: http, containerPort: 8000}]
        readinessProbe: {httpGet: {path: /health, port: http}}
---
apiVersion: v1
kind: Service
metadata: {name: approvals}
spec:
  selector: {app: approvals}
  ports: [{port: 80, targetPort: http}]
