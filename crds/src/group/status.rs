//! The `status` of a `ConsensusGroup`, including the genesis that is persisted before the group bootstraps.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Observed state of a group. Do not edit `genesis` or `members`. The operator needs them to tell a new group
/// from one that lost its quorum.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsensusGroupStatus {
    /// The `metadata.generation` that this status reflects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The kstatus conditions `Ready`, `Reconciling` and `Stalled`, plus `Quorum` and other conditions specific
    /// to Decree. See docs/troubleshooting.md.
    #[serde(default)]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// The engine that this group is bound to. No other engine may reference the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine: Option<EngineStatus>,
    /// Bootstrap parameters of the current epoch. Recorded before the first member is initialized.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub genesis: Option<GenesisStatus>,
    /// Name of the leader's pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The leader's Raft term.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<i64>,
    /// Last committed position. It can lag by about 30 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed: Option<i64>,
    /// Healthy voters out of the desired number, for example `3/3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<String>,
    /// Whether the operator runs dedicated voters for this group. Once true, it stays true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dedicated_voters: bool,
    /// Incarnation (epoch ID) that `members` refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members_of: Option<String>,
    /// The group's voters and learners.
    #[serde(default)]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["id".into()]))]
    pub members: Vec<MemberStatus>,
    /// Present while the group can recover if you accept a loss.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_offer: Option<RecoveryOfferStatus>,
    /// When the loss in `genesis.lost` starts, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss_start: Option<LossStartStatus>,
}

/// A recovery that needs approval.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryOfferStatus {
    /// Incarnation (epoch ID) to name in the annotation `decree.dev/recover`.
    pub incarnation: String,
    /// Type of the condition that describes the loss.
    pub condition: String,
}

/// The start of an accepted loss.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LossStartStatus {
    /// Incarnation (epoch ID) that began with this loss.
    pub incarnation: String,
    /// Writes that were acknowledged after this time were lost. In RFC 3339 format.
    pub time: String,
    /// Whether the time is an estimate. Later writes may then have survived.
    pub approximate: bool,
}

/// The engine that a group is bound to.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EngineStatus {
    /// Name of the DecisionEngine.
    pub name: String,
    /// UID of the DecisionEngine.
    pub uid: String,
}

/// Bootstrap parameters of an epoch. Written once, before the first member is initialized, and never changed
/// silently.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GenesisStatus {
    /// Incarnation (epoch ID) of the log. Recovery from a lost quorum starts a new one.
    pub incarnation: String,
    /// Base position. An entry's position is the base plus its Raft index. The first epoch has 0, or the
    /// engine's `import.firstPosition`.
    pub base: i64,
    /// ID of the member that bootstraps the group.
    pub first: String,
    /// Durability in effect. Quorum: commands are acknowledged once a majority of voters has them on disk.
    /// Published: once they are also on the decisions topic.
    pub durability: DurabilityStatus,
    /// Number of initialization requests to the first member. Incremented before each request, so 0 means
    /// that nothing was ever ordered.
    pub asked: i64,
    /// Whether this epoch lost its quorum and is being closed with an end marker on the decisions topic. Set
    /// before the marker is written. The epoch cannot resume afterwards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ending: bool,
    /// Previous epochs, oldest first. The last one is the epoch that lost its quorum.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<AncestorStatus>,
    /// The data loss that was accepted when this epoch replaced the previous one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostStatus>,
}

/// A previous epoch of the log.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AncestorStatus {
    /// Incarnation (epoch ID).
    pub incarnation: String,
    /// Base position of that epoch.
    pub base: i64,
    /// Last position of that epoch that the current log retains. Absent if it retains none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fork: Option<i64>,
}

/// Data loss accepted during recovery.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LostStatus {
    /// First lost position, if an entry existed there.
    pub from: i64,
    /// Last position known to have been assigned in the previous epoch. If it is less than `from`, no loss is
    /// known.
    pub known: i64,
    /// The annotation that accepted the loss.
    pub accepted_by: String,
}

/// When a command is acknowledged.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DurabilityStatus {
    /// Once a majority of voters has it on disk.
    #[default]
    Quorum,
    /// Once it is also on the decisions topic.
    Published,
}

/// A member of the group.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    /// Member ID. It is tied to the member's storage, not to its pod.
    pub id: String,
    /// Name of the member's pod.
    pub pod: String,
    /// Raft role: Voter, or Learner (replicates the log but does not vote).
    pub role: Role,
    /// PersistentVolumeClaim that holds the member's state. Absent if its storage is deleted with the pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// Last position known to be replicated to the member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matched: Option<i64>,
    /// When the member last responded to the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<Time>,
}

/// A member's Raft role.
#[derive(JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Replicates the log but does not vote.
    #[default]
    Learner,
    /// Replicates the log and votes.
    Voter,
}
