//! What a run remembers about exports, origins, first starts and resyncs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::position::Position;

use crate::damage::DefectId;

/// What the log and the applications have shown so far.
#[derive(Debug, Default)]
pub(crate) struct SharedStates {
    /// The secret of the first agent that was seen Ready in each activation.
    pub(crate) secrets: BTreeMap<u32, u64>,
    /// The active revision's own origin: its position, and the `Begin` entry of its handover.
    pub(crate) origin: Option<(Position, Position)>,
    /// Every export of either class, in order.
    pub(crate) exports: Vec<Export>,
    /// The `Begin` entry and the export of each completed resync.
    pub(crate) resyncs: BTreeMap<Position, ExportId>,
    /// The resyncs that began when only the chosen pod was running.
    pub(crate) lone_resyncs: BTreeSet<Position>,
    /// Since when each pod has served without a break.
    pub(crate) serving_since: BTreeMap<String, Duration>,
    /// How many faults may still strike these steps after the other faults have ended.
    pub(crate) late_faults: u32,
    /// The steps since the last opportunity for a crash, each with the pod that provides the state.
    pub(crate) steps: Vec<(SharingStep, String)>,
}

/// An index into [`SharedStates::exports`].
pub(crate) type ExportId = usize;

/// One response to `snapshot.http.save`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Export {
    pub(crate) pod: String,
    pub(crate) defect: Option<DefectId>,
    /// The `Begin` entry of the resync that it was taken for.
    pub(crate) resync: Option<Position>,
    pub(crate) flaw: Option<Flaw>,
    /// The pods that have loaded it, and those that have then responded to a state check.
    pub(crate) loaded_by: BTreeSet<String>,
    pub(crate) checked_by: BTreeSet<String>,
}

/// Why no pod can restore an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Unloadable,
    /// It lacks something that the state check shows.
    Incomplete,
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
