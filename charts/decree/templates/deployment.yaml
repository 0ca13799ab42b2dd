{{- if eq (int .Values.webhook.port) (int .Values.healthPort) }}
{{- fail "webhook.port and healthPort must be different" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "decree.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
spec:
  # All replicas serve the webhook. Only the Lease holder reconciles.
  replicas: {{ .Values.replicas }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      {{- include "decree.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "decree.labels" . | nindent 8 }}
        # Opt out of service meshes: webhook and agent connections use their own TLS.
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        linkerd.io/inject: disabled
        kubectl.kubernetes.io/default-container: operator
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "decree.name" . }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- if ne (include "decree.givesUsers" .) "true" }}
        runAsUser: 65532
        runAsGroup: 65532
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: operator
        image: {{ include "decree.image" (dict "name" "image" "image" .Values.image "chart" .Chart) | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args: [run]
        env:
        {{- with .Values.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: DECREE_POD
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: DECREE_OPERATOR_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: DECREE_SIDECAR_IMAGE
          value: {{ include "decree.image" (dict "name" "sidecar.image" "image" .Values.sidecar.image "chart" .Chart) | quote }}
        - name: DECREE_SIDECAR_PULL_POLICY
          value: {{ .Values.sidecar.image.pullPolicy | quote }}
        - name: DECREE_SIDECAR_RESOURCES
          value: {{ toJson .Values.sidecar.resources | quote }}
        - name: DECREE_CLUSTER_GIVES_USERS
          value: {{ include "decree.givesUsers" . | quote }}
        {{- with .Values.watchNamespaces }}
        - name: DECREE_WATCH_NAMESPACE
          value: {{ join "," . | quote }}
        {{- end }}
        - name: DECREE_LEASE
          value: {{ include "decree.name" . }}
        - name: DECREE_WEBHOOK_SERVICE
          value: {{ include "decree.webhook" . }}
        - name: DECREE_WEBHOOK_LISTEN_PORT
          value: {{ .Values.webhook.port | quote }}
        - name: DECREE_HEALTH_ADDRESS
          value: {{ .Values.healthPort | quote }}
        - name: DECREE_WEBHOOK_SECRET
          value: {{ include "decree.webhook" . }}-tls
        - name: DECREE_PEERS_SECRET
          value: {{ include "decree.name" . }}-peers
        - name: DECREE_WEBHOOK_CONFIGURATION
          value: {{ include "decree.configuration" . }}
        - name: RUST_LOG
          value: {{ .Values.logLevel | quote }}
        # glibc's per-thread arenas do not share free memory. A single arena saves about 10%.
        - name: MALLOC_ARENA_MAX
          value: "1"
        ports:
        - name: health
          containerPort: {{ .Values.healthPort }}
        - name: webhook
          containerPort: {{ .Values.webhook.port }}
        livenessProbe:
          httpGet:
            path: /livez
            port: health
          periodSeconds: 10
          timeoutSeconds: 5
        readinessProbe:
          httpGet:
            path: /readyz
            port: health
          periodSeconds: 2
          timeoutSeconds: 2
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        # Spread the replicas so that one node failure does not stop them all.
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "decree.selector" . | nindent 18 }}
        {{- end }}
