apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: cache,decree-state,decree-run,decree-identity
    decree.dev/status: '{"operator":"0.8.0","engine":"scoring","class":"model","application":"server","container":"decree","image":"decree/sidecar:pinned","volumes":["decree-document","decree-state","decree-run"],"restart":"Pod","because":"it writes to the volume cache (emptyDir)","pinned":{"port":9000,"container":"server","mode":"apply","path":"/decisions","scratch":[],"image":"decree/sidecar:pinned","resources":{"limits":{"cpu":"2","memory":"256Mi"},"requests":{"cpu":"50m","memory":"64Mi"}}}}'
    decree.dev/version: '2'
    kubectl.kubernetes.io/default-container: warmer
  labels:
    app: model
    decree.dev/class: model
    decree.dev/engine: scoring
  name: model-0
  namespace: shop
spec:
  containers:
  - image: warmer
    name: warmer
    volumeMounts:
    - mountPath: /cache
      name: cache
  - image: server
    name: server
    ports:
    - containerPort: 9000
      name: http
    volumeMounts:
    - mountPath: /cache
      name: cache
    - mountPath: /run/decree
      name: decree-run
  initContainers:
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
      value: model
    - name: DECREE_APP_PORT
      value: '9000'
    - name: DECREE_VERSION
      value: '2'
    - name: DECREE_RESTART
      value: Pod
    - name: DECREE_APPLY_PATH
      value: /decisions
    - name: DECREE_STATE_LIMIT
      value: '1073741824'
    - name: DECREE_DISK_LIMIT
      valueFrom:
        resourceFieldRef:
          resource: limits.ephemeral-storage
    - name: DECREE_GRACE_SECONDS
      value: '7'
    - name: DECREE_REVISION
      value: 4f788e3048ab
    - name: DECREE_CODE
      value: '{"parts":{"container fetch":"4da1850ae04e","container warmer":"75f2a1f80640","image":"6a558d788430"}}'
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
  - image: fetch
    name: fetch
  serviceAccountName: model
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 7
  volumes:
  - emptyDir: {}
    name: cache
  - name: decree-document
    secret:
      secretName: decree-scoring
  - emptyDir:
      sizeLimit: 1Gi
    name: decree-state
  - emptyDir:
      sizeLimit: 4Mi
    name: decree-run
