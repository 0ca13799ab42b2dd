{{- /* The operator's RBAC rules for every namespace that it watches. */}}
{{- define "decree.engineRules" -}}
# Watch engines, update their status, and manage the finalizer for kafka.deletionPolicy Delete.
- apiGroups: [decree.dev]
  resources: [decisionengines]
  verbs: [get, list, watch, patch]
- apiGroups: [decree.dev]
  resources: [decisionengines/status]
  verbs: [patch]
# Watch groups and update their status.
- apiGroups: [decree.dev]
  resources: [consensusgroups]
  verbs: [get, list, watch]
- apiGroups: [decree.dev]
  resources: [consensusgroups/status]
  verbs: [patch]
# Track agent pods and dedicated voters.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch]
# Set the member readiness gate and the pod deletion cost, label uninjected pods, and prompt the kubelet to refresh the
# configuration Secret.
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
# Check whether a deleted member's volume still exists. Expand the claims of dedicated voters, and delete one that has no
# volume.
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
# Run the dedicated voters, and check whether a deleted member's pod will be recreated.
- apiGroups: [apps]
  resources: [statefulsets]
  verbs: [get, list, watch, create, patch, delete]
# Find the revision that is being rolled out, for rollout.strategy Handover. This reads StatefulSets too.
- apiGroups: [apps]
  resources: [deployments, replicasets]
  verbs: [get]
# Evict agents that need a new pod. The operator never deletes pods, so disruption budgets are respected.
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
# Manage each engine's disruption budgets and detect others that select its pods.
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
# Manage the policies for replicate.isolate and detect others that select the same pods.
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# Detect the network plugins' own policies, which those policies must not loosen.
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies]
  verbs: [list]
- apiGroups: [crd.projectcalico.org, projectcalico.org, crd.antrea.io]
  resources: [networkpolicies]
  verbs: [list]
# Manage each engine's Services and detect others that bypass the log.
- apiGroups: [""]
  resources: [services]
  verbs: [get, list, watch, create, patch, delete]
# Manage the sidecar configuration Secrets and read the Secrets that engines reference, by name only. The operator never
# deletes one, but clusters that enforce owner reference permissions require `delete` to set a Secret's owners.
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, patch, delete]
# Record Events.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
