# The agents. Their two decree.dev labels make the operator inject the sidecar.
apiVersion: apps/v1
kind: Deployment
metadata: {name: rules}
spec:
  replicas: 3
  selector: {matchLabels: {app: rules}}
  template:
    metadata:
      labels: {app: rules, decree.dev/engine: payments, decree.dev/class: rules}
    spec:
      containers:
      - name: opa
        image: openpolicyagent/opa:1.22.2
        args: [run, --server, "--addr=127.0.0.1:8181", --log-level=error, --skip-version-check, /policy/policy.rego]
        resources: {requests: {cpu: 100m}}
        volumeMounts: [{name: policy, mountPath: /policy, readOnly: true}]
      volumes: [{name: policy, configMap: {name: policy}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: learner}
spec:
  replicas: 2
  selector: {matchLabels: {app: learner}}
  template:
    metadata:
      labels: {app: learner, decree.dev/engine: payments, decree.dev/class: learner}
    spec:
      containers:
      - name: learner
        image: payments
        args: [/app/learner.py]
        resources: {requests: {cpu: 100m}}
        env: [{name: BIND, value: 0.0.0.0}]
---
apiVersion: v1
kind: Service
metadata: {name: learner}
spec:
  selector: {app: learner}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: audit}
spec:
  replicas: 0   # until the engine has the class
  selector: {matchLabels: {app: audit}}
  template:
    metadata:
      labels: {app: audit, decree.dev/engine: payments, decree.dev/class: audit}
    spec:
      containers:
      - name: audit
        image: payments
        args: [/app/audit.py]
        resources: {requests: {cpu: 100m}}
        env: [{name: BIND, value: 0.0.0.0}]
---
apiVersion: v1
kind: Service
metadata: {name: audit}
spec:
  selector: {app: audit}
  ports: [{port: 80, targetPort: 8000}]
---
# The models and the webhook. They are ordinary services, without a sidecar.
apiVersion: apps/v1
kind: Deployment
metadata: {name: fraud}
spec:
  selector: {matchLabels: {app: fraud}}
  template:
    metadata:
      labels: {app: fraud}
    spec:
      containers:
      - name: model
        image: payments
        args: [/app/models.py, fraud]
        resources: {requests: {cpu: 100m}}
        env: [{name: BIND, value: 0.0.0.0}]
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: fraud}
spec:
  selector: {app: fraud}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: anomaly}
spec:
  selector: {matchLabels: {app: anomaly}}
  template:
    metadata:
      labels: {app: anomaly}
    spec:
      containers:
      - name: model
        image: payments
        args: [/app/models.py, anomaly]
        resources: {requests: {cpu: 100m}}
        env: [{name: BIND, value: 0.0.0.0}]
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: anomaly}
spec:
  selector: {app: anomaly}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payouts}
spec:
  selector: {matchLabels: {app: payouts}}
  template:
    metadata:
      labels: {app: payouts}
    spec:
      containers:
      - name: payouts
        image: payments
        args: [/app/payouts.py]
        resources: {requests: {cpu: 100m}}
        env: [{name: BIND, value: 0.0.0.0}]
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: payouts}
spec:
  selector: {app: payouts}
  ports: [{port: 80, targetPort: 8000}]
