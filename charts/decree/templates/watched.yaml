{{- range .Values.watchNamespaces }}
---
# The operator's RBAC permissions in one of watchNamespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "decree.name" $ }}-engines
  namespace: {{ . | quote }}
  labels:
    {{- include "decree.labels" $ | nindent 4 }}
rules:
{{ include "decree.engineRules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "decree.name" $ }}-engines
  namespace: {{ . | quote }}
  labels:
    {{- include "decree.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "decree.name" $ }}-engines
subjects:
- kind: ServiceAccount
  name: {{ include "decree.name" $ }}
  namespace: {{ $.Release.Namespace }}
{{- end }}
