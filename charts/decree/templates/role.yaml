# The operator's RBAC permissions in its own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
rules:
# Maintain the webhook certificates and the CA that signs sidecar certificates.
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ include "decree.webhook" . }}-tls, {{ include "decree.name" . }}-peers]
  verbs: [get, list, watch, update]
# Test the webhook with a dry-run pod. Limited to this namespace, because creating pods allows privilege escalation.
- apiGroups: [""]
  resources: [pods]
  verbs: [create]
{{- if .Values.watchNamespaces }}
# The webhook looks up the engine that the dry-run pod names.
- apiGroups: [decree.dev]
  resources: [decisionengines]
  resourceNames: [decree-injection-check]
  verbs: [get]
{{- end }}
# Leader election. RBAC cannot restrict `create` by resource name.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [{{ include "decree.name" . }}]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "decree.name" . }}
subjects:
- kind: ServiceAccount
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
