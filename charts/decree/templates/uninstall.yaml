# Removes engine finalizers before the operator is uninstalled, so that they cannot block namespace deletion. Topics, Secrets,
# running agents, dedicated voters and their claims are kept. For installations from plain manifests, see docs/how-to/install.md.
# The Job uses the operator's ServiceAccount, which is deleted later. Some Argo CD releases hang on a ClusterRole hook.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "decree.name" . }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "decree.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ .Chart.Name }}
        app.kubernetes.io/instance: {{ .Release.Name }}
        app.kubernetes.io/component: uninstall
        # A mesh proxy would keep the Job from completing.
        sidecar.istio.io/inject: "false"
        istio.io/dataplane-mode: none
      annotations:
        linkerd.io/inject: disabled
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "decree.name" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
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
      - name: uninstall
        image: {{ include "decree.image" (dict "name" "image" "image" .Values.image "chart" .Chart) | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args: [uninstall]
        env:
        - name: DECREE_OPERATOR_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        {{- with .Values.watchNamespaces }}
        - name: DECREE_WATCH_NAMESPACE
          value: {{ join "," . | quote }}
        {{- end }}
        - name: DECREE_LEASE
          value: {{ include "decree.name" . }}
        - name: RUST_LOG
          value: {{ .Values.logLevel | quote }}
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
