{{- if .Values.serviceMonitor.enabled }}
# Headless Service through which Prometheus scrapes each operator pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "decree.name" . }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
    decree.dev/part: metrics
spec:
  clusterIP: None
  selector:
    {{- include "decree.selector" . | nindent 4 }}
  ports:
  - name: metrics
    port: {{ .Values.healthPort }}
    targetPort: health
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "decree.selector" . | nindent 6 }}
      decree.dev/part: metrics
  endpoints:
  - port: metrics
    path: /metrics
    interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
