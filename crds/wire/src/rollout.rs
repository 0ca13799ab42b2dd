//! Handovers between the revisions of an application: what a sidecar is told, and what it reports.

use serde::{Deserialize, Serialize};

use crate::position::Position;
use crate::resync::{Resync, ResyncFailure, Resynced};

/// The environment variable that gives a sidecar its pod's revision.
pub const REVISION_VARIABLE: &str = "DECREE_REVISION";

/// The maximum length of a revision.
pub(crate) const MAX_REVISION: usize = 253;

const DEFAULT_TIMEOUT_MS: u64 = 120_000;

/// Whether a user may give a revision this name.
pub fn is_revision(name: &str) -> bool {
    (1..=MAX_REVISION).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The configuration of a class that uses handovers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rollout {
    /// The revision that should become the active one, if that is known.
    pub wanted: Option<String>,
    /// Positive, and higher after every change of `wanted`. An agent with an outdated configuration therefore never
    /// takes the class back.
    pub generation: u64,
    /// The time after which a handover is aborted, in milliseconds.
    pub timeout_ms: u64,
    /// A retired pod that keeps forwarding requests although its revision is wanted again, while the others are reset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarder: Option<String>,
    /// The first agent of a new revision takes the snapshot from which the others start, once its application has
    /// started and migrated the state. Set only if the log has
    /// [`StoredOrigins`](crate::level::LogCapability::StoredOrigins).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stores_origin: bool,
}

impl Default for Rollout {
    fn default() -> Self {
        Self {
            wanted: None,
            generation: 0,
            timeout_ms: DEFAULT_TIMEOUT_MS,
            forwarder: None,
            stores_origin: false,
        }
    }
}

/// The configuration of a class whose agents are to get one agent's state, under either rollout strategy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StateSharing {
    /// The log's first settings may have [`awaits_origin`](crate::settings::ClassExtensions::awaits_origin), so an agent
    /// must read them before its application starts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub first_start: bool,
    /// Set only if the log has [`ConfirmedResyncs`](crate::level::LogCapability::ConfirmedResyncs).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync: Option<Resync>,
    /// The time after which an attempt is aborted, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for StateSharing {
    fn default() -> Self {
        Self { first_start: false, resync: None, timeout_ms: DEFAULT_TIMEOUT_MS }
    }
}

/// The part of the log that one revision applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Activation {
    /// The number of handovers, resyncs and shared first starts up to this one.
    pub number: u32,
    /// `None` while any revision may apply commands.
    pub revision: Option<String>,
    /// The first position that the revision applied.
    pub first: Position,
    /// The snapshot from which it started. Nothing up to there can be replayed or skipped.
    pub origin: Option<Position>,
    /// The log time from the start of the handover to its end, in milliseconds.
    pub pause_ms: u64,
}

/// What an agent does for its class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It applies commands.
    #[default]
    Active,
    /// It waits for its revision to become active.
    Standby,
    /// The class is being handed over to it.
    Incoming,
    /// It was active, and applies nothing more.
    Retired,
}

/// How far a handover has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The active agents finish the earlier commands, and vote.
    Stopping,
    /// One of them takes the snapshot.
    Saving,
    /// The incoming agent loads it.
    Loading,
    /// No active agent is left, so the incoming one replays the commands after the newest snapshot.
    Replaying,
    /// The class is new. One agent starts its application, and takes the first snapshot.
    Starting,
}

/// The last aborted handover since the activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failure {
    /// The revision that was to become active.
    pub revision: String,
    /// A clause with the reason.
    pub why: String,
    /// How many handovers to that revision were aborted in a row.
    pub count: u32,
    /// The log time of the abort.
    pub time: i64,
}

/// What an agent knows about the revisions of its class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutReport {
    /// The agent's own revision.
    pub revision: String,
    /// The agent's role.
    pub role: Role,
    /// The last entry that changed any of the following. The report with the highest one is the most recent.
    pub changed: Position,
    /// The latest activation.
    pub active: Activation,
    /// The step of the handover in progress.
    pub step: Option<Step>,
    /// Its revision. `None` in a resync without a release, and if the last active agents only save their state.
    pub incoming: Option<String>,
    /// The last aborted handover.
    pub failure: Option<Failure>,
    /// The pod whose state the handover in progress takes, if it is a resync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<String>,
    /// The last completed resync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resynced: Option<Resynced>,
    /// Why a later request has not taken effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync_failure: Option<ResyncFailure>,
    /// The agent has fetched what it can before a handover to it, and is about to pause the class.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub prepared: bool,
}
