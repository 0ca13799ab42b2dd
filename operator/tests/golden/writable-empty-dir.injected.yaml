apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: decree-state,decree-run,decree-identity
    decree.dev/status: '{"operator":"0.8.0","engine":"policy","class":"opa","application":"opa","container":"decree","image":"decree/sidecar:test","volumes":["decree-document","decree-state","decree-run"],"restart":"Pod","because":"it writes to the volume cache (emptyDir)","pinned":{"port":8181,"container":"opa","mode":"replicate","scratch":["tmp"],"image":"decree/sidecar:test","resources":{"limits":{"cpu":"1","memory":"128Mi"},"requests":{"cpu":"20m","memory":"40Mi"}}}}'
    kubectl.kubernetes.io/default-container: opa
  labels:
    decree.dev/class: opa
    decree.dev/engine: policy
  name: opa-2
  namespace: shop
spec:
  containers:
  - image: opa
    livenessProbe:
      httpGet:
        path: /health
        port: 8181
    name: opa
    ports:
    - containerPort: 7072
      hostPort: 80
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
      value: opa
    - name: DECREE_APP_PORT
      value: '8181'
    - name: DECREE_VERSION
      value: '1'
    - name: DECREE_RESTART
      value: Pod
    - name: DECREE_STATE_LIMIT
      value: '1073741824'
    - name: DECREE_DISK_LIMIT
      valueFrom:
        resourceFieldRef:
          resource: limits.ephemeral-storage
    - name: DECREE_REVISION
      value: cb9fc9da920c
    - name: DECREE_CODE
      value: '{"parts":{"image":"e4913f46e028"}}'
    image: decree/sidecar:test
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
        cpu: '1'
        memory: 128Mi
      requests:
        cpu: 20m
        memory: 40Mi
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
  volumes:
  - emptyDir: {}
    name: cache
  - name: decree-document
    secret:
      secretName: decree-policy
  - emptyDir:
      sizeLimit: 1Gi
    name: decree-state
  - emptyDir:
      sizeLimit: 4Mi
    name: decree-run
