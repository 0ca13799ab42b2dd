//! What reads, responses and the task that reads ahead have in common.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::proposed::Proposed;
use crate::log::Log;
use crate::proposal::barrier::Error;
use crate::protocol::acknowledgments::PendingCommands;
use crate::protocol::note::{Content, Note};
use crate::replica;

/// How long a read waits for a command before it asks whether that is acknowledged.
pub(super) const QUESTION_DELAY: Duration = Duration::from_millis(40);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) type Queue<T> = mpsc::Sender<oneshot::Sender<T>>;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) agent: String,
    pub(super) class: String,
    pub(super) log: Arc<dyn Log>,
    pub(super) replica: replica::Handle,
    /// A class of the engine has such reads. Otherwise no note is appended, and a read that asks for them passes no command.
    pub(super) is_enabled: AtomicBool,
    pub(super) is_only_class: AtomicBool,
    pub(super) heads: Queue<Result<Position, Error>>,
    pub(super) announcements: Queue<bool>,
    /// The commands for the next announcement.
    pub(super) unannounced: Mutex<BTreeSet<Position>>,
    pub(super) proposed: Mutex<Proposed>,
    pub(super) has_proposed: Notify,
    pub(super) view: Mutex<View>,
    pub(super) view_changed: Notify,
    pub(super) read_waits: Notify,
}

impl Shared {
    pub(super) fn uses_notes(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed) && self.replica.log().has(LogCapability::AcknowledgedReads)
    }

    pub(super) fn next(&self) -> Position {
        self.replica.with_progress(|progress| progress.next)
    }

    /// Returns whether the note is committed. An unavailable log is reported elsewhere.
    pub(super) async fn append(&self, content: Content) -> bool {
        let note = Note { agent: self.agent.clone(), class: self.class.clone(), content };
        let appended = self.log.append(&note.entry()).await;
        appended.inspect_err(|error| tracing::debug!(%error, "cannot append a note for reads")).is_ok()
    }
}

/// What the reads share with the task.
#[derive(Debug, Default)]
pub(super) struct View {
    /// Set while the log is read, with the replica's number of rebuilds. Another rebuild makes it void.
    pub(super) pending: Option<(PendingCommands, u64)>,
    /// The number of [`Question`]s, and the furthest head that one has had.
    pub(super) questions: usize,
    pub(super) wanted: Position,
    /// A read has passed a command since the task last looked.
    pub(super) was_used: bool,
}

impl View {
    pub(super) fn has_unacknowledged(&self) -> bool {
        self.pending.as_ref().is_some_and(|(pending, _)| pending.has_unacknowledged())
    }
}
