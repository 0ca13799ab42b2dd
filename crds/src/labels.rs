//! The single definition of every label, annotation, field manager and derived object name.

/// Prefix of all Decree labels and annotations.
pub const PREFIX: &str = "decree.dev/";
/// Pod label that enables injection and names the pod's engine.
pub const ENGINE: &str = "decree.dev/engine";

/// Label, set by Decree, that names the engine on its dedicated voters' pods, claims and StatefulSet.
pub const VOTER: &str = "decree.dev/voter";
/// Pod label that names the agent class. Optional if the engine has only one class; injection then adds it.
pub const CLASS: &str = "decree.dev/class";
/// Pod annotation with the highest command version that the application supports.
pub const VERSION: &str = "decree.dev/version";
/// Pod annotation that names the application's revision, in place of the hash of the pod's template.
pub const REVISION: &str = "decree.dev/revision";
/// Finalizer on an engine whose topics must be deleted with it.
pub const FINALIZER: &str = "decree.dev/topics";
/// Pod annotation, set by Decree, that records the injection result.
pub const STATUS: &str = "decree.dev/status";
/// Pod label, set by Decree, that marks an uninjected pod and excludes it from the group's disruption budget.
pub const UNINJECTED: &str = "decree.dev/bare";

/// Pod readiness gate and condition. True when the member has the group's log and no promotion is pending.
pub const MEMBER_GATE: &str = "decree.dev/member";

/// Annotation on the webhook certificate Secret or the peer CA Secret that requests a CA rotation.
pub const ROTATE_CA: &str = "decree.dev/rotate-ca";
/// Annotation, set by Decree on the sidecar configuration Secret, that lists the UIDs of existing and deleted
/// pods whose certificates may still be valid.
pub const CERTIFIED: &str = "decree.dev/certified";
/// Engine annotation. `true` pauses reconciliation.
pub const PAUSED: &str = "decree.dev/paused";
/// Engine annotation with the ID of a lost log topic. Abandons that log and accepts its replacement.
pub const ACCEPT_NEW_LOG: &str = "decree.dev/accept-new-log";
/// Engine annotation with the lowest protocol level that the log should have. An engine with keys needs it to cross
/// level 19.
pub const PROTOCOL_LEVEL: &str = "decree.dev/protocol-level";
/// Engine annotation with the highest protocol level that the operator may give the log. It also holds the generators.
pub const MAX_PROTOCOL_LEVEL: &str = "decree.dev/max-protocol-level";
/// Engine annotation with the position of a command to skip.
pub const SKIP: &str = "decree.dev/skip";
/// Engine annotation with a number. Increasing it restarts the digests, which clears a divergence.
pub const RESET_DIGESTS: &str = "decree.dev/reset-digests";
/// Engine annotation with a position. Accepts that replays differ from the recorded history up to there.
pub const ACCEPT_REPLAY: &str = "decree.dev/accept-replay";
/// Engine annotation with the names of [code](decree_wire::code) that may replay what other code has applied.
pub const ACCEPT_CODE: &str = "decree.dev/accept-code";
/// Engine annotation with a [`decree_wire::resync::Resync`]. Makes one pod's state that of its whole class.
pub const RESYNC: &str = "decree.dev/resync";
/// Engine annotation with a numbered request to skip or resend a subscription's events, or to resume it.
pub const EVENT_REQUEST: &str = "decree.dev/event-request";
/// Annotation, set by Decree, with the last time it prompted the kubelet to refresh a pod's sidecar configuration, or the
/// voters' StatefulSet to create a missing pod.
pub const REFRESH_REQUESTED: &str = "decree.dev/told";

/// Annotation, set by Decree on the voters' StatefulSet, with a hash of what it last applied.
pub const TEMPLATE_HASH: &str = "decree.dev/applied";

/// Annotation, set by Decree on the voters' pods, with the group's Raft timings.
pub const TIMINGS: &str = "decree.dev/timings";

/// Group annotation with the incarnation that lost its quorum. Approves recovery and accepts the data loss.
pub const RECOVER: &str = "decree.dev/recover";

/// Standard annotation that selects the default container for `kubectl logs` and `kubectl exec`.
pub const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// The annotation of a pod or a Service that names the port for Prometheus.
pub const SCRAPED_PORT: &str = "prometheus.io/port";
/// Standard annotation: a ReplicaSet deletes its lowest-cost pods first.
pub const POD_DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// Cluster Autoscaler annotation that lists the local volumes that do not block node removal.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
/// Service mesh annotations that exclude inbound and outbound ports from the proxy. For outbound traffic,
/// Linkerd follows the destination pod's inbound setting.
pub const MESH_EXCLUDES: [&str; 3] = [
    "traffic.sidecar.istio.io/excludeInboundPorts",
    "traffic.sidecar.istio.io/excludeOutboundPorts",
    "config.linkerd.io/skip-inbound-ports",
];
/// Service mesh annotations that control which inbound ports go through the proxy.
pub const MESH_INBOUND: [&str; 3] = [
    "traffic.sidecar.istio.io/includeInboundPorts",
    "traffic.sidecar.istio.io/excludeInboundPorts",
    "config.linkerd.io/skip-inbound-ports",
];
/// Standard annotation that marks the mirror pod of a static pod.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
/// Standard label with the hash of a Deployment's pod template.
pub const POD_TEMPLATE_HASH: &str = "pod-template-hash";
/// Standard label with the revision of a StatefulSet's or DaemonSet's pod template.
pub const CONTROLLER_REVISION_HASH: &str = "controller-revision-hash";
/// Standard label for a node's operating system.
pub const OS: &str = "kubernetes.io/os";
/// Standard label for the tool that manages an object.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Value of [`MANAGED_BY`], and the main field manager for server-side apply.
pub const FIELD_MANAGER: &str = "decree";
/// Field manager for the write-once part of a group's status, so that applying the rest never removes it.
pub const GENESIS_FIELD_MANAGER: &str = "decree-genesis";
/// Field manager for the webhook's `caBundle` only, so that applying the chart never conflicts with it.
pub const CA_FIELD_MANAGER: &str = "decree-ca";

/// Name of the sidecar configuration Secret in the engine's namespace.
pub fn config_secret(engine: &str) -> String {
    format!("decree-{engine}")
}

/// Name of the Secret with the token for a restricted local API. It is separate from the configuration, so that its
/// readers get no other credentials.
pub fn api_secret(engine: &str) -> String {
    format!("decree-{engine}.api")
}

/// The token's key in the [`api_secret`].
pub const API_TOKEN_KEY: &str = "token";

/// Name of a per-engine object.
pub fn engine_object(engine: &str) -> String {
    format!("decree-{engine}")
}

/// Name of the StatefulSet of an engine's dedicated voters. It is within the 52 characters that a StatefulSet's
/// name may have.
pub fn voters(engine: &str) -> String {
    format!("decree-raft-{engine}")
}

/// Name of the dedicated voters' disruption budget. No engine's or class's budget has two dots.
pub fn voters_budget(engine: &str) -> String {
    format!("decree-{engine}.raft.voters")
}

/// Name of a per-class object. Engine and class names contain no dots, so the separator prevents collisions.
pub fn class_object(engine: &str, class: &str) -> String {
    format!("decree-{engine}.{class}")
}

/// Default name of the log topic. Always within Kafka's limit of 249 characters, since both parts are DNS
/// labels.
pub fn default_topic(namespace: &str, engine: &str) -> String {
    format!("decree.{namespace}.{engine}")
}

/// Name of the heartbeats topic for a log topic.
pub fn heartbeats_topic(topic: &str) -> String {
    format!("{topic}.heartbeats")
}

/// Default name of a group's proposals topic.
pub fn proposals_topic(namespace: &str, engine: &str) -> String {
    format!("{}.proposals", default_topic(namespace, engine))
}

/// Default name of a group's decisions topic.
pub fn decisions_topic(namespace: &str, engine: &str) -> String {
    format!("{}.decisions", default_topic(namespace, engine))
}

/// Default name of an engine's log topic on Pulsar.
pub fn pulsar_topic(namespace: &str, engine: &str) -> String {
    format!("persistent://public/default/{}", default_topic(namespace, engine))
}

/// Default name of an engine's events topic.
pub fn events_topic(namespace: &str, engine: &str) -> String {
    format!("{}.events", default_topic(namespace, engine))
}

/// Prefix of every agent's consumer group.
pub const CONSUMER_GROUPS: &str = "decree.";

/// Consumer group to which an agent commits its position, so that Kafka tools can show its lag.
pub fn consumer_group(namespace: &str, engine: &str, pod: &str) -> String {
    format!("decree.{namespace}.{engine}.{pod}")
}
