apiVersion: v1
kind: Pod
metadata:
  annotations:
    cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: decree-state,decree-run,decree-identity
    config.linkerd.io/skip-inbound-ports: '7073'
    decree.dev/status: '{"operator":"0.8.0","engine":"archive","class":"opa","application":"opa","container":"decree","image":"decree/sidecar:test","volumes":["decree-document","decree-run","decree-token","decree-identity"],"restart":"Container","pinned":{"port":8181,"container":"opa","mode":"replicate","scratch":[],"image":"decree/sidecar:test","resources":{"limits":{"cpu":"1","memory":"128Mi"},"requests":{"cpu":"20m","memory":"40Mi"}},"volume":"state"},"claim":"state-opa-0"}'
    kubectl.kubernetes.io/default-container: opa
    traffic.sidecar.istio.io/excludeInboundPorts: '7073'
    traffic.sidecar.istio.io/excludeOutboundPorts: '7073'
  labels:
    decree.dev/class: opa
    decree.dev/engine: archive
  name: opa-0
spec:
  containers:
  - image: openpolicyagent/opa
    livenessProbe:
      failureThreshold: 12
      httpGet:
        path: /application/livez
        port: 7071
      periodSeconds: 1
      timeoutSeconds: 2
    name: opa
    volumeMounts:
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
      value: Container
    - name: DECREE_REVISION
      value: 05cb9fd70601
    - name: DECREE_CODE
      value: '{"parts":{"image":"2e301b69a750"}}'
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
    - containerPort: 7073
      name: decree-peers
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
      name: state
    - mountPath: /run/decree
      name: decree-run
    - mountPath: /var/run/secrets/decree.dev
      name: decree-token
      readOnly: true
    - mountPath: /var/lib/decree-identity
      name: decree-identity
  readinessGates:
  - conditionType: decree.dev/member
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsNonRoot: true
  volumes:
  - name: state
    persistentVolumeClaim:
      claimName: state-opa-0
  - name: decree-document
    secret:
      secretName: decree-archive
  - emptyDir:
      sizeLimit: 4Mi
    name: decree-run
  - name: decree-token
    projected:
      sources:
      - serviceAccountToken:
          audience: decree.dev/identity
          expirationSeconds: 3600
          path: token
  - emptyDir:
      sizeLimit: 1Mi
    name: decree-identity
