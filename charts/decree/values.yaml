# Number of operator replicas, 1 to 10. All serve the webhook; only the Lease holder reconciles.
replicas: 2

# Limits the operator to these namespaces, with a Role in each. They must exist. By default it serves all namespaces.
watchNamespaces: []

# Operator image.
image:
  # Repository, without a tag. Required, unless the chart is a release's package. See docs/how-to/install.md.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

# Defaults for the injected sidecar. A DecisionEngine can override them in spec.sidecar.
sidecar:
  # Sidecar image. It is pulled with the workload pod's imagePullSecrets.
  image:
    # Repository, without a tag. Required, unless the chart is a release's package.
    repository: ""
    # Defaults to the chart's appVersion.
    tag: ""
    # Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  # Sidecar requests and limits. Keep all four values: a ResourceQuota rejects pods with a container that lacks one.
  # The default CPU limit is 50 times the request. Narrow the gap if a LimitRange sets a lower maxLimitRequestRatio.
  resources:
    requests: {cpu: 20m, memory: 40Mi}
    limits: {cpu: "1", memory: 128Mi}

# Operator requests and limits. The notes on sidecar.resources apply here too.
resources:
  requests: {cpu: 20m, memory: 64Mi}
  limits: {cpu: "1", memory: 256Mi}

# The sidecar injection webhook. The API server calls it only for pods labeled decree.dev/engine.
webhook:
  # Admission timeout, 1 to 30 seconds. While the webhook is down, labeled pods cannot be created. Others are unaffected.
  timeoutSeconds: 10
  # Port in the operator pod. Open it in any firewall between the API server and the nodes.
  port: 8443

# Port for health checks and metrics in the operator pod. Must differ from webhook.port.
healthPort: 8080

# Run the operator on the host network, for clusters whose API server cannot reach pod IPs. Both ports then bind on the node.
# The namespace's Pod Security level must allow this.
hostNetwork: false

# Log level: error, warn, info, debug or trace. Also accepts filter directives such as info,decree_operator=debug.
logLevel: info

# Pull secrets for the operator image, for example [{name: my-registry}].
imagePullSecrets: []

# Annotations for the operator's ServiceAccount.
serviceAccount:
  annotations: {}

# ServiceMonitor for the Prometheus Operator. It scrapes only the operator; podMonitor also scrapes the sidecars.
serviceMonitor:
  # Requires the ServiceMonitor CRD.
  enabled: false
  # Scrape interval.
  interval: 30s
  # Extra labels, to match your Prometheus serviceMonitorSelector.
  labels: {}

# PodMonitors for the Prometheus Operator: one each for the sidecars and the dedicated voters in watched namespaces and,
# unless serviceMonitor is enabled, one for the operator. See docs/how-to/monitor.md.
podMonitor:
  # Requires the PodMonitor CRD.
  enabled: false
  # Scrape interval. The alert rules need 1m or less.
  interval: 30s
  # Extra labels, to match your Prometheus podMonitorSelector.
  labels: {}

# The alert rules in files/alerts.yaml, as a PrometheusRule.
prometheusRule:
  # Requires the PrometheusRule CRD.
  enabled: false
  # Extra labels, to match your Prometheus ruleSelector.
  labels: {}
  # Alerts to omit, for example [DecreeAgentLagging].
  disabled: []
  # URL at which your team can browse Decree's repository, for example https://git.example.com/decree/blob/main.
  # If set, each alert gets a runbook_url annotation that links to the troubleshooting page there.
  repositoryUrl: ""

# The dashboard in files/dashboard.json, as a ConfigMap for Grafana's dashboard sidecar.
grafanaDashboard:
  enabled: false
  # A namespace that the Grafana sidecar watches. Defaults to the release's namespace.
  namespace: ""
  # The labels that the Grafana sidecar selects. Defaults to {grafana_dashboard: "1"}.
  labels: {}
  # Annotations, for example to choose a folder.
  annotations: {}

# Extra environment variables for the operator, such as HTTPS_PROXY, in the format of a container's `env`.
env: []

# Extra annotations for the operator pods.
podAnnotations: {}

# Node selector for the operator pods.
nodeSelector: {}

# Tolerations for the operator pods.
tolerations: []

# Affinity for the operator pods. By default they prefer different nodes.
affinity: {}

# Priority class of the operator pods. Consider system-cluster-critical: labeled pods cannot be created while the operator is down.
priorityClassName: ""
