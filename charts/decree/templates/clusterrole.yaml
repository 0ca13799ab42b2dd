# The operator's cluster-wide RBAC permissions. Sidecars need none.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "decree.name" . }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
rules:
{{- if not .Values.watchNamespaces }}
{{ include "decree.engineRules" . }}
{{- end }}
# Authenticate sidecars that request a certificate.
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# Identify the cluster by the UID of kube-system.
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [kube-system]
  verbs: [get]
# Explain why dedicated voters would get no volumes.
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list]
# Detect cluster-wide network policies, which the policies for replicate.isolate must not loosen.
- apiGroups: [cilium.io]
  resources: [ciliumclusterwidenetworkpolicies]
  verbs: [list]
- apiGroups: [crd.projectcalico.org, projectcalico.org]
  resources: [globalnetworkpolicies]
  verbs: [list]
- apiGroups: [crd.antrea.io, policy.networking.k8s.io]
  resources: [clusternetworkpolicies]
  verbs: [list]
- apiGroups: [policy.networking.k8s.io]
  resources: [baselineadminnetworkpolicies]
  verbs: [list]
# Maintain the caBundle of the operator's webhook.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [{{ include "decree.configuration" . }}]
  verbs: [get, list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "decree.name" . }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "decree.name" . }}
subjects:
- kind: ServiceAccount
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
