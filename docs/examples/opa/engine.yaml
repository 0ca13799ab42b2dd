# An OPA with one token for writers and one for readers. Only a writer may read /v1/data/writers, so that path can
# serve as the forward-auth endpoint. Run it in this directory, with curl in a second terminal:
#
#   export WRITER_TOKEN=writer-token READER_TOKEN=reader-token
#   decree dev -f engine.yaml -- opa run --server --addr '127.0.0.1:{port}' \
#     --authentication=token --authorization=basic authz.rego
#   curl -X PUT localhost:8080/v1/data/shop/open -H 'Authorization: Bearer writer-token' -d true
#   curl localhost:8080/v1/data/shop/open -H 'Authorization: Bearer reader-token'
#
# The state check evaluates the rules under data.shop, so keep those that use the clock or http.send elsewhere. If
# decision logs are on, each response has a random decision_id, so check /v1/policies instead.
apiVersion: v1
kind: Secret
metadata: {name: opa-writer}
stringData: {Authorization: Bearer writer-token}
---
apiVersion: decree.dev/v1alpha1
kind: DecisionEngine
metadata: {name: policy}
spec:
  consensusGroup: {name: policy}
  snapshots: {}
  agents:
  - class: opa
    app:
      port: 8181
      health: {path: /health}
      deliverHeaders: {secret: {name: opa-writer}}
      stateCheck: {path: /v1/data/shop, every: 2s}
    replicate:
      rules:
      - {methods: [PUT], pathPrefix: /v1/data/, compact: true}
      - {methods: [PUT, PATCH, DELETE], pathPrefix: /v1/*}
      authorize: {path: /v1/data/writers}
      orderForms: false   # OPA has no _method field, so a query sent with curl -d stays a read
      maxBodySize: 4Mi
