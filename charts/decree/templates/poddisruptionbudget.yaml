{{- /* Makes node drains evict one operator at a time. Omitted for a single replica, so that drains are never blocked. */}}
{{- if gt (int .Values.replicas) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "decree.selector" . | nindent 6 }}
{{- end }}
