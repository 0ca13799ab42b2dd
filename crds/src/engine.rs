//! The `DecisionEngine` custom resource.

pub mod agents;
pub mod authorize;
pub mod bucket;
pub mod conflict_free;
pub mod consensus_group;
pub mod deterministic;
pub mod enrich;
pub mod events;
pub mod failure_detection;
pub mod import;
pub mod kafka;
pub mod overload;
pub mod pulsar;
pub mod quota;
pub mod receive;
pub mod rollout;
pub mod schedules;
pub mod sidecar;
pub mod snapshots;
pub mod status;
pub mod subscriptions;
pub mod telemetry;
pub mod tls;
pub mod upstreams;

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use agents::Agent;
use bucket::Bucket;
use conflict_free::ConflictFree;
use consensus_group::ConsensusGroupRef;
use events::Events;
use failure_detection::FailureDetection;
use import::Import;
use kafka::Kafka;
use overload::Overload;
use pulsar::Pulsar;
use quota::Quota;
use schedules::Schedule;
use sidecar::Sidecar;
use snapshots::Snapshots;
use status::DecisionEngineStatus;
use subscriptions::Subscription;
use telemetry::Telemetry;
use upstreams::Upstream;

/// Desired state of an engine: its ordering backend and the agent classes that apply its log.
///
/// Set `consensusGroup`, `kafka` or both, or else `pulsar`. See docs/concepts.md#choosing-a-backend.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "decree.dev",
    version = "v1alpha1",
    kind = "DecisionEngine",
    plural = "decisionengines",
    shortname = "deng",
    category = "decree",
    namespaced,
    status = "DecisionEngineStatus",
    derive = "PartialEq",
    doc = "A DecisionEngine is a totally ordered log of commands and the agents that apply it. An agent is a pod labeled `decree.dev/engine`.",
    validation = Rule::new("self.metadata.name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?$') && size(self.metadata.name) <= 40")
        .message("metadata.name must be a DNS label of at most 40 characters, because it is used in Secret names, topic names and pod labels. Choose a shorter name without dots."),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Order", type_ = "string", json_path = ".status.order"),
    printcolumn(name = "Agents", type_ = "string", json_path = ".status.agents.summary", description = "Ready agents out of the total"),
    printcolumn(name = "Head", type_ = "integer", json_path = ".status.head", description = "Next position in the log"),
    printcolumn(name = "Lag", type_ = "string", json_path = ".status.lag", description = "Lag of the slowest agent"),
    printcolumn(name = "Version", type_ = "integer", json_path = ".status.version", description = "Command version of the log"),
    printcolumn(name = "Digests", type_ = "string", json_path = ".status.digests"),
    printcolumn(name = "Snapshot", type_ = "date", priority = 1, json_path = ".status.snapshots[0].time", description = "Age of the first class's newest snapshot"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.kafka) || has(self.consensusGroup) || has(self.pulsar)")
        .message("one of kafka and consensusGroup is required, unless pulsar is set. Set consensusGroup.name to use the Raft backend, or kafka.bootstrapServers to use the Kafka backend."),
    validation = Rule::new("!has(self.pulsar) || !(has(self.kafka) || has(self.consensusGroup) || has(self.events))")
        .message("pulsar cannot be combined with kafka, consensusGroup or events, because events and a group's topics work only with Kafka. Remove them, or use another backend."),
    validation = Rule::new("has(self.pulsar) == has(oldSelf.pulsar)")
        .message("pulsar cannot be added or removed, because the agents' state is derived from the existing log. Create a new DecisionEngine to change the backend."),
    validation = Rule::new("!has(self.snapshots) || !has(self.pulsar) || !has(self.snapshots.trimLog) || !self.snapshots.trimLog")
        .message("snapshots.trimLog cannot be combined with pulsar, because the first message identifies the log. Remove trimLog."),
    validation = Rule::new("!has(self.kafka) || !has(self.consensusGroup) || !has(self.kafka.topic) || (!has(self.kafka.topic.name) && (!has(self.kafka.topic.config) || size(self.kafka.topic.config) == 0) && !(has(self.kafka.topic.adopt) && self.kafka.topic.adopt))")
        .message("kafka.topic cannot be combined with consensusGroup, because it configures the log of the Kafka backend. Remove kafka.topic and use spec.ingest and spec.publish of the ConsensusGroup instead."),
    validation = Rule::new("(has(self.consensusGroup) ? self.consensusGroup.name : '') == (has(oldSelf.consensusGroup) ? oldSelf.consensusGroup.name : '')")
        .message("consensusGroup cannot be added, removed or changed, because the agents' state is derived from the existing log. Create a new DecisionEngine to change the backend or the group."),
    validation = Rule::new("oldSelf.agents.all(b, self.agents.exists(a, a.class == b.class))")
        .message("agent classes cannot be removed or renamed, because each class's state is tied to this log. Create a new DecisionEngine with the classes you need."),
    validation = Rule::new("self.agents.all(a, (has(a.startAt) && a.startAt == 'Now') != oldSelf.agents.exists(b, b.class == a.class && !(has(b.startAt) && b.startAt == 'Now')))")
        .message("an added class requires startAt: Now, and the startAt of an existing class cannot be changed, because each class's state is tied to this log. Set startAt: Now only in the new class."),
    validation = Rule::new("self.agents.all(a, !has(a.replicate) || !has(a.replicate.service) || self.agents.filter(b, has(b.replicate) && has(b.replicate.service) && b.replicate.service.name == a.replicate.service.name).size() == 1)")
        .message("replicate.service.name must be unique across classes. Give each class its own Service name."),
    validation = Rule::new("!has(self.snapshots) || has(self.consensusGroup) || has(self.snapshots.s3) || has(self.snapshots.azure) || has(self.snapshots.gcs)")
        .message("snapshots.s3 is required with the Kafka backend and the Pulsar backend, because their agents have no other shared storage. Set snapshots.s3.bucket, or use snapshots.azure or snapshots.gcs instead."),
    validation = Rule::new("!has(self.snapshots) || !has(self.consensusGroup) || !has(self.snapshots.trimLog) || !self.snapshots.trimLog")
        .message("snapshots.trimLog cannot be combined with consensusGroup, because a Raft log is always purged and its topics are never trimmed. Remove trimLog."),
    validation = Rule::new("has(self.__import__) == has(oldSelf.__import__)")
        .message("import cannot be added or removed, because the log's positions depend on it. Create a new DecisionEngine to import an export."),
    validation = Rule::new("!has(self.events) || has(self.kafka)")
        .message("events requires kafka, because events are written to a Kafka topic. Set kafka.bootstrapServers, or remove events."),
    validation = Rule::new("has(self.snapshots) || self.agents.all(a, !has(a.snapshot))")
        .message("agents[].snapshot requires spec.snapshots. Set spec.snapshots, or remove agents[].snapshot.")
)]
pub struct DecisionEngineSpec {
    /// Command version that agents may propose. An increase takes effect once enough agents of each class
    /// support it (all but `failureDetection.restart.maxUnavailable`), as declared by the pod annotation
    /// `decree.dev/version`. Agents that do not support it stop applying at that position. The log's version
    /// never decreases: a lower value is reported in a condition and ignored. If never set, versions are
    /// passed to the application but not enforced. Minimum: 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub version: Option<i32>,
    /// Kafka cluster settings. Without `consensusGroup`, Kafka orders the commands and stores the log. With
    /// `consensusGroup`, the cluster only hosts the proposals, decisions and events topics. At least one of
    /// `kafka`, `consensusGroup` and `pulsar` is required. All Secrets must be in the engine's namespace. For
    /// examples and the ACLs, see docs/how-to/kafka.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<Kafka>,
    /// Selects the Raft backend: the agents' sidecars order the commands, using this ConsensusGroup. The
    /// group can also ingest proposals from Kafka and publish decisions to Kafka; see its `ingest` and
    /// `publish` fields. Cannot be added, removed or changed after creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consensus_group: Option<ConsensusGroupRef>,
    /// Selects the Pulsar backend: a non-partitioned topic orders the commands and stores the log. Cannot be
    /// combined with `kafka`, `consensusGroup`, `events` or `snapshots.trimLog`, and cannot be added or removed
    /// after creation. With Pulsar, `replicate.maxBodySize` may be at most 4Mi. See docs/how-to/pulsar.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pulsar: Option<Pulsar>,
    /// Agent classes, 1 to 16. All agents of a class run the same application, and most engines need only one
    /// class. A class can be added later with `startAt: Now`, but not removed or renamed.
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["class".into()]))]
    pub agents: Vec<Agent>,
    /// Agent heartbeat settings and the limit on concurrent evictions.
    #[serde(default)]
    pub failure_detection: FailureDetection,
    /// Overrides for the injected sidecar container. Changes apply only to new pods.
    #[serde(default)]
    pub sidecar: Sidecar,
    /// Counters and sets in Redis. Agents update them without waiting for the log, and receive the merged
    /// values through it. See docs/how-to/counters-and-sets.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflict_free: Option<ConflictFree>,
    /// Services that the application calls through the sidecar's circuit breakers, at most 32. See
    /// docs/how-to/upstreams.md#configure-an-upstream.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub upstreams: Vec<Upstream>,
    /// Stores the new part of each prompt in the log, up to 4 KiB, so that `decree explain` can show what a model was
    /// asked. Default: true. See docs/how-to/upstreams.md#what-is-recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_prompts: Option<bool>,
    /// Exports a trace of each command with OpenTelemetry. These fields override the variables in
    /// `sidecar.env`. See docs/how-to/monitor.md#trace-commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub telemetry: Option<Telemetry>,
    /// Rate limits for each agent's proposals. Default: no limits. See docs/how-to/quotas.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
    /// Takes snapshots, so that recovery time and disk use follow the size of the state instead of the length
    /// of the log. Default: no snapshots. See docs/how-to/snapshots.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<Snapshots>,
    /// Writes the outcome of each command to a Kafka topic, exactly once for each class and in log order.
    /// Requires `kafka`. Default: no events. See docs/how-to/subscriptions.md#to-kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<Events>,
    /// Commands that are proposed at set times, at most 32. Use them instead of the application's own timers.
    /// See docs/how-to/schedules.md.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub schedules: Vec<Schedule>,
    /// Sends the events of a class to another class or to an HTTP endpoint, on any backend. At most 16. See
    /// docs/how-to/subscriptions.md.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub subscriptions: Vec<Subscription>,
    /// Starts the engine from an export. With `import: {}`, the engine waits for `decree import`. With `s3`,
    /// `azure` or `gcs`, its sidecars download the export. Cannot be added or removed after creation. See
    /// docs/how-to/backup.md.
    ///
    /// The engine accepts no write until the import is complete. It is `Ready` meanwhile, but its pods are not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub import: Option<Import>,
    /// Refuses all writes with 503, while reads continue. The condition `ReadOnly` is true once that is in the
    /// log, and the agents have finished the earlier commands. Default: false. See
    /// docs/reference/lifecycle.md#read-only-mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Limits the sidecar's local API to what each class's application needs; see `agents[].localApi`. All other routes
    /// require the token in the Secret `decree-ENGINE.api`. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restrict_local_api: Option<bool>,
    /// What the sidecars do when commands arrive faster than the application applies them. See docs/how-to/quotas.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<Overload>,
}

impl DecisionEngine {
    /// The generator of `class` in the log, as far as the status shows it.
    pub fn generator(&self, class: &str) -> Option<u32> {
        let status = self.status.as_ref()?.generators.iter().find(|status| status.class == class)?;
        Some(status.generator.unsigned_abs())
    }
}

impl DecisionEngineSpec {
    /// The value of `restrictLocalApi`, or its default.
    pub fn restricts_local_api(&self) -> bool {
        self.restrict_local_api.unwrap_or(true)
    }

    /// The bucket that stores the snapshots.
    pub fn bucket(&self) -> Option<Bucket> {
        self.snapshots.as_ref()?.buckets().into_iter().next()
    }

    /// Whether the snapshots are in a bucket that all agents share, and not on each member's volume.
    pub fn has_bucket(&self) -> bool {
        self.bucket().is_some()
    }
}
