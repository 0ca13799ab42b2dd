apiVersion: decree.dev/v1alpha1
kind: ConsensusGroup
metadata: {name: refunds}
spec: {voters: 3}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: refunds}
spec:
  consensusGroup: {name: refunds}
  snapshots: {}
  upstreams:   # only for decree dev, which leads these names to local programs
  - {name: model, url: "http://model/v1", matchUrl: "http://model/v1", timeout: 60s, record: true, stream: true}
  - {name: billing, url: "http://billing", matchUrl: "http://billing", timeout: 90s, record: true}
  - {name: payments, url: "http://payments", matchUrl: "http://payments", timeout: 30s, record: true}
  agents:
  - class: support
    app: {port: 8000, deterministic: {runtime: Python}}
    receive: {}   # only its own clients' commands, and not its calls to billing
    replicate:
      service: {name: support}
      concurrency: 64
      rules:
      - methods: [POST]
        pathPrefix: /
        key: {json: /params/message/contextId}   # conversations run at the same time
        except: [{json: /method, in: [GetTask, ListTasks, SubscribeToTask]}]
  - class: billing
    app: {port: 8000, deterministic: {runtime: Python}}
    receive: {}
    replicate:
      service: {name: billing}
      rules:
      - methods: [POST]
        pathPrefix: /
        except: [{json: /method, in: [GetTask, ListTasks, SubscribeToTask]}]
