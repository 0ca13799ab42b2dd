apiVersion: v1
kind: ServiceAccount
metadata: {name: triage-writer}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: rules}
spec:
  replicas: 3
  serviceName: rules
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: rules}}
  template:
    metadata:
      labels: {app: rules, decree.dev/engine: triage, decree.dev/class: rules}
    spec:
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: rules}}
      containers:
      - name: rules
        image: REGISTRY/triage:v1
        args: [/app/rules.py]
        resources: {requests: {cpu: 100m}}
  volumeClaimTemplates:
  - metadata: {name: decree}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: model}
spec:
  replicas: 2
  serviceName: model
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: model}}
  template:
    metadata:
      labels: {app: model, decree.dev/engine: triage, decree.dev/class: model}
    spec:
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: model}}
      containers:
      - name: model
        image: REGISTRY/triage:v1
        args: [/app/model.py]
        resources: {requests: {cpu: 100m}}
  volumeClaimTemplates:
  - metadata: {name: decree}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
