apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: approvals}
spec:
  consensusGroup: {name: approvals}
  snapshots: {retain: 168h}                             # keep a week of history
  agents:
  - class: app
    app:
      port: 8000
      deterministic: {runtime: Python}                  # as --deterministic
      stateCheck: {path: /state}                        # compare the copies' state
    replicate:
      rules: [{methods: [POST], pathPrefix: /payments}] # other writes are refused
    snapshot: {http: {save: /state, load: /restore}}    # start new copies and versions from it
