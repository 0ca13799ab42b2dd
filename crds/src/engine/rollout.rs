//! `spec.agents[].rollout` and `status.rollouts`: how a new revision of the application gets its state.

use kube::KubeSchema;
use kube::core::Duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How a new revision of the application takes over.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// Where a new revision's state comes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
    /// Without `strategy`, the variables, annotations, containers and volumes of the pod template that do not count as
    /// code, such as `LOG_LEVEL`. A name that ends in `*` is a prefix. No command's result may depend on them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 317)))]
    pub ignore: Vec<String>,
    /// With handovers, the revision that should be active: the value of its pods' annotation
    /// `decree.dev/revision`. Required unless one Deployment or StatefulSet owns all pods of the class.
    /// Default: the revision that the class's Deployment or StatefulSet is rolling out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), pattern(r"^[!-~]+$"))]
    pub revision: Option<String>,
    // `kubectl explain` shows the enum's doc comment instead of this one.
    /// Where the pods of a new engine get their state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_state: Option<InitialState>,
    /// How long commands may wait for a handover, a resync or the first pod's start before that attempt is aborted.
    /// Range: 1s to 24h. Default: 2m.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("rollout.timeout must use the units ms, s, m or h, and be from 1s to 24h, for example 2m"))]
    pub timeout: Option<Duration>,
}

/// Where a new revision's state comes from. Replay: a new pod replays earlier commands with its own code. Handover: at
/// every change of the pod template, the active pods stop and take a snapshot, from which the new revision continues.
/// Handover requires the class's `snapshot`. Default: pods with the same code replay. Other code takes over by a
/// handover if the class has `snapshot`, and otherwise waits for the annotation `decree.dev/accept-code`.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// It replays earlier commands.
    Replay,
    /// It loads a snapshot that the previous revision takes when it stops.
    Handover,
}

/// Where the pods of a new engine get their state. EachPod: every pod starts with an empty state. FirstPod: one
/// pod starts, and the others restore its snapshot, so that secrets, seed rows and timestamps of the first start are
/// equal. FirstPod requires the class's `snapshot`, cannot be combined with `startAt: Now`, and has an effect only when
/// the engine is created. Default: FirstPod where it is possible.
#[derive(JsonSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InitialState {
    /// Each application creates its own.
    EachPod,
    /// One application creates it for all.
    FirstPod,
}

/// The revisions of a class that uses handovers, or has had one.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutStatus {
    /// Name of the class.
    pub class: String,
    /// The revision that should be active, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<String>,
    /// A number that increases whenever `wanted` changes.
    pub generation: i64,
    /// The revision that applies commands, as last reported by the agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<String>,
    /// Number of completed handovers and resyncs.
    pub activation: i64,
    /// First position that the active revision applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_position: Option<i64>,
    /// Position of the snapshot from which the active revision started. No command up to there can be skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<i64>,
    /// Step of the handover in progress: Stopping, Saving, Loading, Replaying or Starting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// Value of the last annotation `decree.dev/resync` that took effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync: Option<String>,
    /// Incarnation (epoch ID) of the log for which the agents reported this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// Position of the last entry about revisions that this status reflects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_position: Option<i64>,
}
