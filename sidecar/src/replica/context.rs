//! The surroundings of a replica. Every part may read them, and none can change the replica's status through them.

use std::path::PathBuf;
use std::sync::Arc;

use decree_wire::document::backtest::Backtest;
use decree_wire::key::Concurrency;
use decree_wire::position::{Incarnation, Position};

use super::config::Config;
use super::halt::Halt;
use super::ports::admission::Admission;
use super::ports::backpressure::Queues;
use super::ports::snapshots::SnapshotAccess;
use super::state::ReplicaState;
use crate::app::instance::verdict::{Observation, Recovery, plan_recovery, verdict};
use crate::log::Log;
use crate::scale::Scale;
use crate::snapshot::volume::Volume;
use crate::util::buffer::BufferPool;

/// Settings that only some replicas have.
#[derive(Debug, Default)]
pub(crate) struct Options {
    /// The pod's name, as the history and the votes have it.
    pub(crate) agent: String,
    /// Set if the replica runs for `decree replay`.
    pub(crate) backtest: Option<Backtest>,
    /// Set if the replica reorders commands with different keys, and lists them in this file.
    pub(crate) order_file: Option<PathBuf>,
    /// Set if the replica avoids the snapshots from this position on, in order to replay the commands in them.
    pub(crate) restore_before: Option<Position>,
    /// The class has `startAt: Now`, so an empty replica starts at the settings entry that adds it.
    pub(crate) starts_now: bool,
    /// Nothing says where the application keeps its state, so a restarted one may not be empty.
    pub(crate) is_state_undeclared: bool,
    /// Follows the class's `concurrency`, and limits the overlap to what the sidecar's resources allow.
    pub(crate) scale: Scale,
    /// Holds the outcomes that are read from the journal. While it is short of space, fewer commands overlap.
    pub(crate) buffers: BufferPool,
}

impl Options {
    /// The keys that a backtest checks, in place of the log's.
    pub(super) fn proposed_keys(&self) -> Option<Concurrency> {
        let backtest = self.backtest.as_ref()?;
        if self.order_file.is_some() { backtest.class.extensions.concurrency.clone() } else { None }
    }
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) options: Options,
    pub(super) log: Arc<dyn Log>,
    pub(super) state: Arc<ReplicaState>,
    pub(super) admission: Arc<dyn Admission>,
    pub(super) queues: Queues,
    pub(super) snapshots: Option<SnapshotAccess>,
    /// The application's snapshot volume, once it is claimed.
    pub(super) volume: Option<Arc<Volume>>,
}

impl Context {
    /// Whether the listening instance is the one that holds the applied commands.
    pub(super) fn is_instance_known(&self) -> bool {
        let recorded = self.state.recorded();
        let observation = self.state.observe();
        // An open connection still leads to the same instance. If it is lost, the reconnect decides.
        let is_undecided =
            observation == Observation::Hidden && recorded.begun.is_none() && !recorded.haunted;
        is_undecided || plan_recovery(verdict(&recorded, &observation), self.config.restart) == Recovery::GoOn
    }

    pub(super) fn check_instance(&self) -> Result<(), Halt> {
        if self.is_instance_known() { Ok(()) } else { Err(Halt::StateUnknown) }
    }

    /// Whether the application has started on its snapshot volume.
    pub(super) fn is_volume_released(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.is_released())
    }

    /// The log that the configuration names.
    pub(super) fn expected_log(&self) -> Option<Incarnation> {
        self.config.expected.borrow().clone()
    }
}
