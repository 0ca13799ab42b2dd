//! What the apply loop reports about the entries that it processes.

use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::document::snapshots::Source;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Snapshots;
use super::capture::Capture;
use super::error::Error;
use crate::protocol::note::{CallNote, CallUpdate, Content, Note};
use crate::protocol::rounds::{Duty, Rounds};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::protocol::vote::Vote;

/// Limit on the rejections that wait to be marked in the store.
const MAX_REJECTIONS: usize = 256;

/// What the replica must do before it processes the next entry.
#[derive(Debug)]
pub(crate) enum Task {
    /// Call [`Snapshots::vote`].
    Vote,
    /// Also capture its state.
    Capture(oneshot::Sender<Result<Capture, Error>>),
}

impl Snapshots {
    /// Counts a command or read barrier toward the next snapshot.
    pub(crate) fn count(&self, payload_bytes: usize, delivery_time: Duration) {
        let unsaved = &mut self.0.rounds.lock().unsaved;
        unsaved.commands += 1;
        unsaved.bytes += payload_bytes as u64;
        unsaved.delivery_time += delivery_time;
    }

    /// Counts an entry that takes space in the log, but is no command.
    pub(crate) fn count_bytes(&self, bytes: usize) {
        self.0.rounds.lock().unsaved.bytes += bytes as u64;
    }

    /// Processes a snapshot entry at a position and log time. It is not live during a replay.
    pub(crate) fn observe(
        &self,
        position: Position,
        log_time: i64,
        SnapshotEntry { class, agent, step }: &SnapshotEntry,
        is_live: bool,
    ) -> Option<Task> {
        self.0.clock.observe(log_time);
        let is_own_class = self.active()?.settings.class == *class;
        if let Step::End { round, saved: true } = step {
            self.announce(SnapshotKey::at(*round));
            if is_own_class && is_live {
                self.report(reason::SNAPSHOT_FAILED, None);
            }
        }
        if !is_own_class {
            return None;
        }
        let mut rounds = self.0.rounds.lock();
        let duty = rounds.observe(position, agent, step, Instant::now());
        if matches!(duty, Duty::Vote | Duty::Capture) {
            rounds.forget_silent_agents(log_time);
        }
        drop(rounds);
        // Dropping the request tells its owner that it has lost.
        let request =
            matches!(duty, Duty::Capture | Duty::Abandon).then(|| self.0.request.lock().take()).flatten();
        if !is_live || !matches!(duty, Duty::Vote | Duty::Capture) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let is_elected = request.is_some_and(|request| request.send((position, receiver)).is_ok());
        Some(if is_elected { Task::Capture(sender) } else { Task::Vote })
    }

    pub(crate) fn has_unfinished_round(&self) -> bool {
        self.0.rounds.lock().unfinished().is_some()
    }

    /// Processes an entry ahead of the replica's position, if it is about the unfinished round of `class`. Processing it
    /// again in its turn does no harm.
    pub(crate) fn preview(&self, body: &Body, class: &str, log_time: i64) {
        let mut rounds = self.0.rounds.lock();
        let Some(unfinished) = rounds.unfinished() else { return };
        if let Body::Control(Control::Snapshot(entry)) = body
            && let Step::Digest { round, .. } | Step::Working { round } | Step::End { round, .. } = entry.step
            && entry.class == class
            && round == unfinished
        {
            rounds.observe(round, &entry.agent, &entry.step, Instant::now());
            drop(rounds);
            if let Step::End { saved: true, .. } = entry.step {
                self.announce(SnapshotKey::at(round));
            }
        } else if let Some(agent) = Note::behind(body, class) {
            rounds.observe_behind(agent, log_time, Instant::now());
        }
    }

    /// Appends this replica's vote in `round`.
    pub(crate) fn vote(&self, round: Position, vote: Vote) {
        self.0.vote.send_replace(Some((round, vote)));
    }

    /// Processes a note for this agent's class.
    pub(crate) fn observe_note(&self, Note { agent, content, .. }: &Note, log_time: i64, is_live: bool) {
        match content {
            Content::Behind {} => {
                self.0.rounds.lock().observe_behind(agent.clone(), log_time, Instant::now())
            }
            Content::SnapshotRejected { manifest, why } if is_live => {
                self.adopt_rejection(manifest.clone(), why.clone())
            }
            Content::Call(CallNote { part: Some(part), .. })
            | Content::HandlerCall(CallNote { part: Some(part), .. })
            | Content::KeyedCall(CallNote { part: Some(part), .. }) => {
                self.count_bytes(part.data.len());
            }
            Content::CallBatch(batch) => {
                for length in batch.iter().map(CallUpdate::data_length).filter(|length| *length > 0) {
                    self.count_bytes(length);
                }
            }
            _ => {}
        }
    }

    /// Marks a snapshot that another agent has rejected, soon. Without S3, each member has its own copy.
    pub(crate) fn adopt_rejection(&self, manifest: String, why: String) {
        let mut rejections = self.0.rejections.lock();
        if rejections.len() < MAX_REJECTIONS {
            rejections.insert(manifest, why);
        }
        self.0.stale.notify_one();
    }

    /// Records that the replica starts over, from the snapshot at `position` or else from the log's start.
    pub(crate) fn restarts_from(&self, position: Option<Position>) {
        *self.0.rounds.lock() = Rounds::anchored_at(position);
        *self.0.request.lock() = None;
        *self.0.restored.lock() = position;
        self.end_preparation();
    }

    /// The position from which the journal must remember which commands it delivered, even beyond the
    /// deduplication window. `None` unless this class's snapshots consist of commands.
    pub(crate) fn history_needed_from(&self) -> Option<Position> {
        let active = self.0.active.borrow();
        let settings = &active.as_ref()?.settings;
        if matches!(
            settings.configured.sources.get(&settings.class),
            Some(Source::Http { .. } | Source::Volume {})
        ) {
            return None;
        }
        let catalog = self.0.catalog.borrow();
        let needed = catalog
            .as_ref()
            .map(|catalog| catalog.history_needed_from(&settings.class, settings.configured.keep));
        Some(needed.unwrap_or_default())
    }
}
