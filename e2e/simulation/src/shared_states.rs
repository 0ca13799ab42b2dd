//! What a run remembers about origins, first starts and resyncs.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::position::Position;

/// What the log and the applications have shown so far.
#[derive(Debug, Default)]
pub(crate) struct SharedStates {
    /// The secret of the first agent that was seen Ready in each activation.
    pub(crate) secrets: BTreeMap<u32, u64>,
    /// The active revision's own origin: its position, and the `Begin` entry of its handover.
    pub(crate) origin: Option<(Position, Position)>,
    /// The `Begin` entry of each completed resync.
    pub(crate) resyncs: Vec<Position>,
    /// The pods that have ever diverged. A sidecar keeps its pending events until it notices a restart.
    pub(crate) diverged: BTreeSet<String>,
    /// The position of the last entry.
    pub(crate) last: Position,
    /// How many crashes may still follow a step after the other faults have ended.
    pub(crate) late_crashes: u32,
    /// The steps since the last opportunity for a crash, each with the pod that provides the state.
    pub(crate) steps: Vec<(SharingStep, String)>,
}

/// How an application has diverged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drift {
    /// Changes its rules.
    pub(crate) bits: u64,
    /// The log's last position at that time.
    pub(crate) since: Position,
}

/// The steps that [`crate::handover_crashes`] does not know. Each is a note in the log, or a snapshot's manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SharingStep {
    ResyncBegin,
    ResyncStopped,
    ResyncSnapshot,
    ResyncActivate,
    ResyncAbort,
    FirstBegin,
    OriginSnapshot,
    OriginActivate,
}
