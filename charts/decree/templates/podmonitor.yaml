{{- if (.Values.podMonitor).enabled }}
{{- /* Dedicated voters have their own job, because some alerts expect a replica in every sidecar. */}}
{{- range $name, $label := dict "sidecar" "decree.dev/engine" "voter" "decree.dev/voter" }}
---
# Scrapes the {{ $name }}s in every watched namespace.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "decree.name" $ }}-{{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "decree.labelsWith" (list $ $.Values.podMonitor.labels) | nindent 4 }}
spec:
  namespaceSelector:
    {{- with $.Values.watchNamespaces }}
    matchNames: {{ toJson . }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions:
    - {key: {{ $label }}, operator: Exists}
  podMetricsEndpoints:
  - port: decree-health
    path: /metrics
    interval: {{ $.Values.podMonitor.interval | default "30s" }}
    # The alert rules select `up` by this job name. Add no target label `engine` or `class`: Prometheus would rename
    # the sidecar's own labels to exported_engine and exported_class.
    relabelings:
    - {action: replace, targetLabel: job, replacement: decree-{{ $name }}}
{{- end }}
{{- /* With both, every series of the operator would be counted twice. */}}
{{- if not .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "decree.name" . }}-operator
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labelsWith" (list . .Values.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "decree.selector" . | nindent 6 }}
  podMetricsEndpoints:
  - port: health
    path: /metrics
    interval: {{ .Values.podMonitor.interval | default "30s" }}
    relabelings:
    - {action: replace, targetLabel: job, replacement: decree-operator}
{{- end }}
{{- end }}
