apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [engine.yaml, workloads.yaml]
configMapGenerator:
- {name: policy, files: [policy.rego]}
images:
- {name: payments, newName: REGISTRY/payments, newTag: TAG}
