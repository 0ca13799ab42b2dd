# Run it in this directory, with Python 3.11 or later, and with curl in a second terminal:
#
#   pip install gunicorn
#   decree dev -f engine.yaml -- gunicorn --workers 1 --threads 4 --bind '127.0.0.1:{port}' app:application
#   curl localhost:8080/train -d '{"customer": "a", "features": {"late": 1}, "label": 1}'
#   curl localhost:8080/predict -d '{"features": {"late": 1}}'
#
# If you kill one of the gunicorn workers, decree dev reports that the replica lost its state, and rebuilds it.
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: model}
spec:
  consensusGroup: {name: model}
  snapshots: {}
  agents:
  - class: model
    app:
      port: 8000
      stateCheck: {path: /state, every: 2s}
      onDivergence: Rebuild
    replicate:
      rules:
      - {methods: [POST], pathPrefix: /train, finalStatuses: [429]}
      passThrough: [{methods: [POST], pathPrefix: /predict}]
    snapshot: {http: {save: /state, load: /restore}}
