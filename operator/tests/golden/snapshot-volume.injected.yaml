apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: decree-state,decree-run,decree-identity
    decree.dev/awaits-drain: 'true'
    decree.dev/status: '{"operator":"0.8.0","engine":"stored","class":"opa","application":"opa","container":"decree","image":"decree/sidecar:test","volumes":["decree-document","decree-state","decree-run"],"restart":"Pod","because":"it writes to the volume data (persistentVolumeClaim)","pinned":{"port":8181,"container":"opa","mode":"replicate","scratch":[],"image":"decree/sidecar:test","resources":{"limits":{"cpu":"1","memory":"128Mi"},"requests":{"cpu":"20m","memory":"40Mi"}},"snapshotVolume":"data"}}'
    kubectl.kubernetes.io/default-container: opa
  labels:
    decree.dev/class: opa
    decree.dev/engine: stored
  name: opa-0
  namespace: shop
spec:
  containers:
  - image: opa
    lifecycle:
      preStop:
        httpGet:
          path: /drained
          port: 7071
    name: opa
    volumeMounts:
    - mountPath: /var/opa
      name: data
      subPath: opa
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
    - name: DECREE_VOLUME
      value: /var/lib/decree-volume
    - name: DECREE_REVISION
      value: 52a060e39ed1
    - name: DECREE_CODE
      value: '{"parts":{"container migrate":"e4913f46e028","image":"e4913f46e028"}}'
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
      runAsGroup: 2000
      runAsNonRoot: true
      runAsUser: 1000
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
    - mountPath: /var/lib/decree-volume
      name: data
      subPath: opa
  - args:
    - wait-volume
    env:
    - name: DECREE_VOLUME
      value: /var/lib/decree-volume
    - name: DECREE_POD_UID
      valueFrom:
        fieldRef:
          fieldPath: metadata.uid
    image: decree/sidecar:test
    imagePullPolicy: IfNotPresent
    name: decree-restore
    resources:
      limits:
        cpu: 100m
        memory: 40Mi
      requests:
        cpu: 100m
        memory: 40Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
      runAsGroup: 2000
      runAsNonRoot: true
      runAsUser: 1000
      seccompProfile:
        type: RuntimeDefault
    volumeMounts:
    - mountPath: /var/lib/decree-volume
      name: data
      readOnly: true
      subPath: opa
  - image: opa
    name: migrate
  securityContext:
    runAsGroup: 2000
    runAsUser: 1000
  volumes:
  - name: data
    persistentVolumeClaim:
      claimName: data-opa-0
  - name: decree-document
    secret:
      secretName: decree-stored
  - emptyDir:
      sizeLimit: 1Gi
    name: decree-state
  - emptyDir:
      sizeLimit: 4Mi
    name: decree-run
