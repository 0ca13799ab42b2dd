//! What an export is read from.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::heartbeat::State;
use decree_wire::position::{EngineName, Position};

use crate::log::{self, Log};
use crate::replica::Handle;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::Store;

/// An engine's log and snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) engine: EngineName,
    /// It is only read.
    pub(crate) log: Arc<dyn Log>,
    /// The snapshot store, and where to copy its files. `None` if snapshots are off.
    pub(crate) snapshots: Option<(Arc<dyn Store>, StagingArea)>,
    pub(crate) skips: Skips,
    pub(crate) unaffected: UnaffectedClasses,
    pub(crate) accepted_replay: Option<Position>,
    pub(crate) agents: Agents,
}

/// Whether the engine's agents may still add notes about the last commands.
#[derive(Clone, Debug)]
pub(crate) enum Agents {
    /// They may, and one of them exports.
    Running {
        class: String,
        replica: Arc<dyn OwnReplica>,
    },
    /// They may, but not to this copy of the log.
    Unknown,
    Stopped,
    /// They continue another log with the same positions, and may have stored its snapshots beside those of this one.
    Conflicting,
}

/// The replica of the agent that exports.
pub(crate) trait OwnReplica: Debug + Send + Sync {
    /// The last position that it has processed, and whether it is working on the next ones.
    fn reached(&self) -> (Option<Position>, bool);

    /// The commands that have responded, and whose calls the log does not close yet.
    fn calling_handlers(&self) -> BTreeSet<Position> {
        BTreeSet::new()
    }
}

impl OwnReplica for Handle {
    fn reached(&self) -> (Option<Position>, bool) {
        self.with_progress(|progress| {
            (progress.position, !matches!(progress.state, State::Halted | State::Waiting))
        })
    }

    fn calling_handlers(&self) -> BTreeSet<Position> {
        self.commands_with_open_calls()
    }
}

impl Source {
    pub(super) fn is_live(&self) -> bool {
        matches!(self.agents, Agents::Running { .. })
    }

    /// The log's next position. The committed entries of a group that lost its quorum are still worth a backup.
    pub(super) async fn head(&self) -> Result<Position, log::Error> {
        self.log.head().await.or_else(|error| self.log.own_end().ok_or(error))
    }
}
