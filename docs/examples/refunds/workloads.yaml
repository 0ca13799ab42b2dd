apiVersion: apps/v1
kind: Deployment
metadata: {name: support}
spec:
  replicas: 3
  selector: {matchLabels: {app: support}}
  template:
    metadata:
      labels: {app: support, decree.dev/engine: refunds, decree.dev/class: support}
    spec:
      containers:
      - {name: support, image: "REGISTRY/refunds:v1", args: [/app/support.py]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing}
spec:
  replicas: 3
  selector: {matchLabels: {app: billing}}
  template:
    metadata:
      labels: {app: billing, decree.dev/engine: refunds, decree.dev/class: billing}
    spec:
      containers:
      - {name: billing, image: "REGISTRY/refunds:v1", args: [/app/billing.py]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: model}
spec:
  selector: {matchLabels: {app: model}}
  template:
    metadata:
      labels: {app: model}
    spec:
      containers:
      - name: model
        image: REGISTRY/refunds:v1
        args: [/app/model.py]
        env: [{name: BIND, value: 0.0.0.0}]
        readinessProbe: {tcpSocket: {port: 8000}}
---
apiVersion: v1
kind: Service
metadata: {name: model}
spec:
  selector: {app: model}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  selector: {matchLabels: {app: payments}}
  template:
    metadata:
      labels: {app: payments}
    spec:
      containers:
      - name: payments
        image: REGISTRY/refunds:v1
        args: [/app/payments.py]
        env: [{name: BIND, value: 0.0.0.0}]
        readinessProbe: {tcpSocket: {port: 8000}}
---
apiVersion: v1
kind: Service
metadata: {name: payments}
spec:
  selector: {app: payments}
  ports: [{port: 80, targetPort: 8000}]
