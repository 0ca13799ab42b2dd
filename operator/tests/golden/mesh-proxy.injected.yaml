apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: decree-state,decree-run,decree-identity
    decree.dev/status: '{"operator":"0.8.0","engine":"scoring","class":"rules","application":"rules","container":"decree","image":"decree/sidecar:pinned","volumes":["decree-document","decree-state","decree-run"],"restart":"Container","pinned":{"port":9001,"container":"rules","mode":"apply","path":"/decisions","scratch":[],"image":"decree/sidecar:pinned","resources":{"limits":{"cpu":"2","memory":"256Mi"},"requests":{"cpu":"50m","memory":"64Mi"}}}}'
    kubectl.kubernetes.io/default-container: rules
  labels:
    decree.dev/class: rules
    decree.dev/engine: scoring
  name: rules-0
spec:
  containers:
  - image: rules
    livenessProbe:
      failureThreshold: 12
      httpGet:
        path: /application/livez
        port: 7071
      periodSeconds: 1
      timeoutSeconds: 2
    name: rules
    volumeMounts:
    - mountPath: /var/run/secrets/kubernetes.io/serviceaccount
      name: kube-api-access
    - mountPath: /run/decree
      name: decree-run
  initContainers:
  - image: istio
    name: istio-init
  - image: istio
    name: istio-proxy
    restartPolicy: Always
  - env:
    - name: DECREE_POD
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    - name: DECREE_POD_UID
      valueFrom:
        fieldRef:
          fieldPath: metadata.uid
    - name: DECREE_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: DECREE_POD_IP
      valueFrom:
        fieldRef:
          fieldPath: status.podIP
    - name: DECREE_CLASS
      value: rules
    - name: DECREE_APP_PORT
      value: '9001'
    - name: DECREE_VERSION
      value: '1'
    - name: DECREE_RESTART
      value: Container
    - name: DECREE_APPLY_PATH
      value: /decisions
    - name: DECREE_STATE_LIMIT
      value: '1073741824'
    - name: DECREE_DISK_LIMIT
      valueFrom:
        resourceFieldRef:
          resource: limits.ephemeral-storage
    - name: DECREE_REVISION
      value: a5b9e07be751
    - name: DECREE_CODE
      value: '{"parts":{"container istio-init":"3291314dcacd","container istio-proxy":"3291314dcacd","container migrate":"1f2b2310a18b","image":"84f6eb79448d"}}'
    image: decree/sidecar:pinned
    imagePullPolicy: IfNotPresent
    lifecycle:
      preStop:
        exec:
          command:
          - /decree-sidecar
          - pre-stop
    livenessProbe:
      failureThreshold: 6
      httpGet:
        path: /livez
        port: 7071
      periodSeconds: 10
      timeoutSeconds: 2
    name: decree
    ports:
    - containerPort: 7071
      name: decree-health
      protocol: TCP
    - containerPort: 7072
      name: decree-http
      protocol: TCP
    readinessProbe:
      failureThreshold: 2
      httpGet:
        path: /readyz
        port: 7071
      periodSeconds: 1
      timeoutSeconds: 2
    resources:
      limits:
        cpu: '2'
        memory: 256Mi
      requests:
        cpu: 50m
        memory: 64Mi
    restartPolicy: Always
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
      runAsGroup: 65532
      runAsNonRoot: true
      runAsUser: 65532
      seccompProfile:
        type: RuntimeDefault
    startupProbe:
      exec:
        command:
        - /decree-sidecar
        - alive
      failureThreshold: 15
      periodSeconds: 1
      timeoutSeconds: 5
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
    - mountPath: /etc/decree
      name: decree-document
      readOnly: true
    - mountPath: /var/lib/decree
      name: decree-state
    - mountPath: /run/decree
      name: decree-run
  - image: migrate
    name: migrate
  volumes:
  - name: kube-api-access
    projected:
      sources:
      - serviceAccountToken:
          path: token
  - name: decree-document
    secret:
      secretName: decree-scoring
  - emptyDir:
      sizeLimit: 1Gi
    name: decree-state
  - emptyDir:
      sizeLimit: 4Mi
    name: decree-run
