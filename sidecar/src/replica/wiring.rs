//! What a replica is connected to, besides its log and its application.

use std::sync::Arc;

use decree_wire::position::Position;
use tokio::sync::watch;

use super::checks::state_checker::StateChecker;
use super::context::Options;
use super::ports::admission::Admission;
use super::ports::backpressure::Queues;
use super::ports::calls::RecordedCalls;
use super::ports::hook::HookAccess;
use super::ports::observer::Observer;
use super::ports::snapshots::SnapshotAccess;
use crate::hook::Installed;

/// The default is a replica without any feature.
#[derive(Debug, Default)]
pub struct Wiring {
    pub(crate) options: Options,
    pub(crate) admission: Option<Arc<dyn Admission>>,
    pub(crate) calls: Option<Arc<dyn RecordedCalls>>,
    pub(crate) queues: Queues,
    pub(crate) observers: Vec<Box<dyn Observer>>,
    pub(crate) snapshots: Option<SnapshotAccess>,
    pub(crate) hook: Option<HookAccess>,
    /// The hook that is to get the log's start-up seed.
    pub(crate) seeded_hook: Option<Installed>,
    pub(crate) state_checker: Option<StateChecker>,
    /// The position up to which an administrator accepts differences from the history.
    pub(crate) accepted_replay: Option<watch::Receiver<Option<Position>>>,
    /// Whether a replay's other responses and calls are only reported.
    pub(crate) reports_only: Option<watch::Receiver<bool>>,
}
