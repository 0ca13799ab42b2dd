//! The `status` of a `DecisionEngine`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rollout::RolloutStatus;
use super::subscriptions::SubscriptionStatus;

/// Observed state of an engine. Positions and lag are refreshed at most every 30 seconds, so use the metrics
/// for current values.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DecisionEngineStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The kstatus conditions `Ready`, `Reconciling` and `Stalled`, plus conditions specific to Decree. See
    /// docs/troubleshooting.md.
    #[serde(default)]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The log topic, with the Kafka or Pulsar backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicStatus>,
    /// The group's log, with the Raft backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<LogStatus>,
    /// Ordering backend: `kafka`, `raft` or `pulsar`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
    /// Command version in effect. Agents propose no higher version, and agents that support only a lower one
    /// stop applying. Absent if `spec.version` was never set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// Next position in the log, as last reported by the agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head: Option<i64>,
    /// Agent counts and the slowest agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<AgentsStatus>,
    /// Lag of the slowest agent, for example `0.2s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag: Option<String>,
    /// Result of comparing digests within each class: `equal`, `diverged`, or `unknown` if none could be
    /// compared yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digests: Option<Digests>,
    /// Attempt counts for commands that caused pod evictions. Stored here so that counting survives an operator
    /// restart. Evictions for a command stop at `app.maxAttempts`. With `concurrency`, another command may have
    /// caused the first crash, so they stop one attempt later, and not before the third.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<AttemptsStatus>,
    /// Skipped commands, at most 64. No agent applies them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<PlaceStatus>,
    /// Highest position that any agent has ever reported reaching. Commands up to this position are never
    /// skipped automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed: Option<PlaceStatus>,
    /// Pods whose producer quota on the Kafka brokers the operator manages. A pod is listed before its quota
    /// is set and until it is removed, so that cleanup survives an operator restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broker_quota_pods: Vec<String>,
    /// The newest snapshot of each class that has one, as last reported by the agents. `kubectl get -o wide`
    /// shows the age of the first one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<SnapshotStatus>,
    /// The revisions of each class that uses handovers, or has had a handover, a resync or a shared first
    /// start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollouts: Vec<RolloutStatus>,
    /// The progress of each subscription, as last reported by the agents. The counts can lag by about 30
    /// seconds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<SubscriptionStatus>,
    /// The generator of each class that has a hook in the log's latest settings. See
    /// docs/how-to/upgrade.md#generators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generators: Vec<GeneratorStatus>,
    /// Lowest position of a poison command at which an agent has halted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub halted_at: Option<i64>,
    /// Present while the operator refuses the position in the annotation `decree.dev/skip`. The condition
    /// `SkipRefused` has the explanation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_skip: Option<RefusedSkipStatus>,
}

/// The generator of a class.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GeneratorStatus {
    /// Name of the class.
    pub class: String,
    /// The generator that new commands get.
    pub generator: i32,
}

/// A skip that the operator refuses.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedSkipStatus {
    /// Position of the command.
    pub position: i64,
    /// Whether the cause is that no agent has reported being blocked there. The skip proceeds once one does.
    pub not_blocked: bool,
}

/// The newest snapshot of a class.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SnapshotStatus {
    /// Name of the class.
    pub class: String,
    /// Incarnation (epoch ID) of the log for which the snapshot was reported.
    pub log: String,
    /// Position at which the snapshot was taken.
    pub position: i64,
    /// Compressed size in bytes.
    pub bytes: i64,
    /// When the snapshot was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// With `spec.snapshots.eraseAfter`: nothing that was deleted before this time is still stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erased_before: Option<Time>,
}

/// A position in a specific log epoch.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlaceStatus {
    /// Incarnation (epoch ID) of the log in which the position was assigned.
    pub log: String,
    /// Position in the log.
    pub position: i64,
}

/// Number of attempts at one command that ended in a pod eviction.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AttemptsStatus {
    /// Class of the evicted pods.
    pub class: String,
    /// Incarnation (epoch ID) of the log.
    pub log: String,
    /// Position of the command.
    pub position: i64,
    /// Number of attempts. Pods that ran at the same time count as one attempt.
    pub times: i32,
}

/// Observed state of the log topic.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicStatus {
    /// Topic name.
    pub name: String,
    /// The log's incarnation (epoch ID): the Kafka topic ID, or the ID and time of the first Pulsar message.
    pub id: String,
    /// Whether this engine created the topic.
    pub created: bool,
    /// UID of the `kube-system` namespace of the Kubernetes cluster that started the log. Set only if that
    /// was a different cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Latest settings entry in the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<SettingsStatus>,
    /// Snapshots replace the records before this offset, so the topic may start anywhere up to it. Recorded
    /// before the operator deletes records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trimmed: Option<i64>,
}

/// Observed state of a group's log.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LogStatus {
    /// Incarnation (epoch ID) of the log.
    pub incarnation: String,
    /// Latest settings entry in the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<SettingsStatus>,
}

/// A settings entry in the log.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SettingsStatus {
    /// Position of the entry. In a topic, this is its offset, without `spec.import.firstPosition`.
    pub position: i64,
    /// Hash of the settings. Empty while it is unknown whether a newer settings entry follows.
    pub hash: String,
    /// Command version in effect from this entry on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// Protocol level in effect from this entry on. Absent at level 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<i64>,
}

impl SettingsStatus {
    /// Clears the hash to record that a newer settings entry may follow. The operator then scans from this
    /// position.
    #[must_use]
    pub fn invalidated(self) -> Self {
        Self { hash: String::new(), ..self }
    }
}

/// Agent counts.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AgentsStatus {
    /// Ready agents out of the total, for example `3/3`.
    pub summary: String,
    /// Number of pods that have the engine's label and are not terminating.
    pub total: i32,
    /// Number of ready agents.
    pub ready: i32,
    /// Number of agents that have halted at a position and need intervention.
    pub halted: i32,
    /// Number of agents that missed `failureDetection.suspectAfter` heartbeats while other agents kept
    /// reporting.
    pub suspect: i32,
    /// The agent that is furthest behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest: Option<SlowestAgent>,
}

/// The agent that is furthest behind.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SlowestAgent {
    /// Name of the agent's pod.
    pub pod: String,
    /// Position of the last entry that the agent processed.
    pub position: i64,
}

/// Result of comparing digests within each class: `equal`, `diverged`, or `unknown` if none could be compared
/// yet.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Digests {
    /// All comparable digests match.
    Equal,
    /// Two agents of a class have different digests at the same position.
    Diverged,
    /// No digests could be compared yet.
    Unknown,
}
