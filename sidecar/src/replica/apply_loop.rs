//! The apply loop: reads the log, processes each entry, and recovers from halts.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::ancestor::{self, Ancestor};
use decree_wire::heartbeat::Trouble;
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::Settings;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::config::Config;
use super::delivery::Dispatcher;
use super::diagnosis;
use super::halt::{Backoff, Halt, sleep_or_stop};
use super::history::ReportedMismatch;
use super::journal::Error;
use super::resume::{self, ResumePoint, VerifiedLog};
use super::schema::{Checkpoint, Contradiction, ReplayTarget};
use super::snapshot::SnapshotAccess;
use super::state::ReplicaState;
use super::state_checker::StateChecker;
use super::step::Context;
use super::streams::Streams;
use crate::events::Events;
use crate::log::{Batch, Log, Reader, StoredEntry};
use crate::snapshot::candidate::Candidate;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::volume::Volume;

mod batch;
mod capture;
mod decision;
mod entry;
mod events;
mod install;
mod rebuild;
mod replay_check;
mod restore;
mod restore_check;
mod skip;
mod state_check;

/// Interval between checks of the application instance, and the timeout of one log read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between retries of a poison command whose failures were all rejections.
const POISON_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks of a log that has become shorter.
const SHORT_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum interval between commits of this agent's position to the backend.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the apply loop.
#[derive(Debug)]
pub(super) struct ApplyLoop {
    pub(super) config: Config,
    pub(super) log: Arc<dyn Log>,
    pub(super) board: Arc<ReplicaState>,
    pub(super) courier: Dispatcher,
    /// The checkpoint and the settings in effect there. `None` until the log's first settings are found.
    pub(super) stands: Option<(Checkpoint, Settings)>,
    /// The position and digest from before a rebuild. Cleared once the replay has passed that position.
    pub(super) remembered: Option<ReplayTarget>,
    /// The log's earlier epochs.
    pub(super) ancestors: Vec<Ancestor>,
    pub(super) snapshots: Option<SnapshotAccess>,
    /// The application's snapshot volume, once it is claimed.
    pub(super) volume: Option<Arc<Volume>>,
    pub(super) state_checker: Option<StateChecker>,
    pub(super) events: Events,
    pub(super) streams: Option<Arc<Streams>>,
    /// The positions of snapshots that could not be loaded.
    pub(super) rejected: Vec<Position>,
    /// The positions of snapshots that were loaded and then failed their check.
    pub(super) failed_checks: Vec<Position>,
    /// The snapshot that the application was restored from, if it may lack commands because of `compact`.
    pub(super) compacted_snapshot: Option<Candidate>,
    /// Whether the replica is halted because the log was trimmed.
    pub(super) trimmed: bool,
    /// Since when the log has lacked the next entry.
    pub(super) trimmed_since: Option<Instant>,
    /// The pod's name.
    pub(super) agent: String,
    /// Differences from the history are accepted up to this position.
    pub(super) accepted: watch::Receiver<Option<Position>>,
    pub(super) contradictions: Vec<Contradiction>,
    pub(super) reported_mismatch: Option<ReportedMismatch>,
}

impl ApplyLoop {
    /// Applies the log until `stop` is canceled, retrying after every recoverable failure.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), Error> {
        let mut backoff = Backoff::default();
        loop {
            let before = self.position();
            let Err(halt) = self.follow(&stop).await;
            let go_on = match self.after(halt, &stop).await {
                Ok(()) if self.position() != before => {
                    backoff = Backoff::default();
                    Ok(())
                }
                Ok(()) => backoff.pause(&stop).await,
                Err(halt) => Err(halt),
            };
            match go_on {
                Ok(()) => {}
                Err(Halt::Failed(error)) => return Err(error),
                Err(_) => return Ok(()),
            }
        }
    }

    /// Handles a halt. Returns `Ok` when the loop can be retried.
    async fn after(&mut self, halt: Halt, stop: &CancellationToken) -> Result<(), Halt> {
        match halt {
            Halt::Stopped | Halt::Failed(_) => return Err(halt),
            Halt::For(trouble) => {
                self.board.halt(trouble, false);
                stop.cancelled().await;
                return Err(Halt::Stopped);
            }
            Halt::Short(trouble) => {
                self.board.halt(trouble, false);
                while let Err(Halt::Short(_) | Halt::Wait(_)) = self.open(stop).await {
                    sleep_or_stop(stop, SHORT_LOG_CHECK_INTERVAL).await?;
                }
                // The next iteration detects any other problem with the log.
                self.board.clear_halt();
                return Ok(());
            }
            Halt::ForAll(trouble) => loop {
                // The halt stops being shared if the application restarts, or if an administrator accepts a
                // new log and other agents continue on it.
                let shared = self.check_instance().is_ok() && !self.log_replaced();
                self.board.halt(trouble.clone(), shared);
                sleep_or_stop(stop, POLL_INTERVAL).await?;
            },
            Halt::Poisoned(trouble) | Halt::Withheld(trouble) => {
                if self.wait_at_command(trouble, stop).await? {
                    return Ok(());
                }
            }
            Halt::Contradicted(trouble) => {
                if self.wait_for_acceptance(trouble, stop).await? {
                    return Ok(());
                }
            }
            Halt::Trimmed(trouble) => {
                if !Box::pin(self.handle_trimmed(trouble, stop)).await? && self.check_instance().is_ok() {
                    return Ok(());
                }
            }
            Halt::Unknown => {}
            Halt::Beyond(beyond) => {
                if self.handle_lost_entries(beyond).await? {
                    return Ok(());
                }
            }
            Halt::Wait(trouble) => {
                tracing::warn!(reason = trouble.reason, message = trouble.message, "the replica is waiting");
                self.board.unheard();
                self.board.waits(Some(trouble));
                if self.check_instance().is_ok() {
                    self.board.unknown(None);
                    return Ok(());
                }
            }
        }
        self.until_known(stop).await
    }

    /// Halts before a poison or held command until something changes. Returns whether the loop can be retried
    /// with the current application instance.
    async fn wait_at_command(&mut self, trouble: Trouble, stop: &CancellationToken) -> Result<bool, Halt> {
        // Every agent stops at a held command, so one that was only refused keeps serving reads.
        self.board.halt(trouble, self.courier.attempts.poisoned.is_none());
        self.board.delivery(None);
        self.board.replayed();
        let halted = Instant::now();
        // Meanwhile the command may be skipped or released, or the whole log may be replaced.
        while self.check_instance().is_ok() && !self.skips_changed() && !self.log_replaced() {
            if halted.elapsed() >= POISON_RETRY_INTERVAL && self.courier.try_once_more() {
                return Ok(true);
            }
            sleep_or_stop(stop, POLL_INTERVAL).await?;
        }
        if self.courier.attempts.poisoned.is_none() {
            self.board.clear_halt();
        }
        Ok(self.check_instance().is_ok())
    }

    /// Whether the configuration now names a different log from the one being applied.
    fn log_replaced(&self) -> bool {
        let expected = self.config.expected.borrow();
        self.followed().zip(expected.as_ref()).is_some_and(|(followed, expected)| followed != expected)
    }

    /// The log being applied, or the one applied before the rebuild.
    fn followed(&self) -> Option<&Incarnation> {
        let bookmark = self.stands.as_ref().map(|(bookmark, _)| &bookmark.incarnation);
        bookmark.or(self.remembered.as_ref().map(|remembered| &remembered.incarnation))
    }

    fn position(&self) -> Option<Position> {
        self.stands.as_ref().and_then(|(bookmark, _)| bookmark.position())
    }

    async fn follow(&mut self, stop: &CancellationToken) -> Result<Infallible, Halt> {
        self.claim_volume()?;
        self.check_instance()?;
        if self.stands.is_none() {
            Box::pin(self.restore(stop)).await?;
        }
        let mut origin = self.open(stop).await?;
        self.end_trimmed_halt();
        self.advance_epoch(&origin.incarnation, &origin.ancestors)?;
        self.check_past_skips()?;
        let (incarnation, ancestors) = (origin.incarnation.clone(), origin.ancestors.clone());
        self.events.outbox().follow(Lineage { incarnation, ancestors });
        if self.stands.is_none() {
            self.find_settings(&mut origin, stop).await?;
            origin = self.open(stop).await?;
        }
        if let (None, Some(first)) = (self.position(), origin.ahead.first()) {
            self.board.starts_at(first.entry.position);
        }
        if self.board.known_start_head().is_none() {
            self.board.start_head(self.head().await?);
        }
        self.board.waits(None);
        let VerifiedLog { mut reader, ahead, .. } = origin;
        self.check_replay().await?;
        self.process(ahead, stop).await?;
        let mut committed = (Instant::now(), None);
        let mut looked = Instant::now();
        loop {
            let batch = next(reader.as_mut(), stop).await?;
            self.batch(batch, stop).await?;
            self.check_replay().await?;
            // Not after every batch: a busy log has many small ones, and each new connection is checked
            // anyway.
            if looked.elapsed() >= POLL_INTERVAL {
                self.check_instance()?;
                self.check_outcomes_needed()?;
                if self.skips_changed() {
                    self.check_past_skips()?;
                }
                self.streams.iter().for_each(|streams| streams.expire_warning(&self.board));
                Box::pin(self.check_state_if_idle(stop)).await;
                looked = Instant::now();
            }
            self.commit(reader.as_mut(), &mut committed).await;
        }
    }

    /// The head that this agent must reach after starting.
    ///
    /// If the other Raft members stay unavailable, this is the committed end of the local log, because a
    /// StatefulSet may create their pods only once this one is ready. That is safe: only committed entries
    /// are applied, and nothing new can commit without the others. Local reads may be stale until they
    /// return, as on any partitioned agent.
    async fn head(&self) -> Result<Position, Halt> {
        match self.log.head().await {
            Ok(head) => Ok(head),
            Err(error) => {
                let own = self.log.own_end();
                let own = own.ok_or_else(|| Halt::Wait(diagnosis::unreachable(&error)))?;
                tracing::warn!(%error, %own, "cannot get the log's head; using the end of the local log");
                Ok(own)
            }
        }
    }

    async fn open(&self, stop: &CancellationToken) -> Result<VerifiedLog, Halt> {
        let expected = self.config.expected.borrow().clone();
        let opened = resume::open(&*self.log, expected, self.resume_point());
        stop.run_until_cancelled(opened).await.ok_or(Halt::Stopped)?
    }

    async fn verify_log(&self) -> Result<Lineage, Halt> {
        let expected = self.config.expected.borrow().clone();
        resume::verify(&*self.log, expected, self.resume_point()).await
    }

    fn resume_point(&self) -> Option<(&Incarnation, ResumePoint<'_>)> {
        let bookmark = self.stands.as_ref().map(|(bookmark, _)| bookmark);
        match (bookmark, &self.remembered) {
            (Some(Checkpoint { incarnation, last: Some(last), .. }), _) => {
                Some((incarnation, ResumePoint::After(last)))
            }
            (_, Some(ReplayTarget { incarnation, last, .. })) => Some((incarnation, ResumePoint::Once(last))),
            (Some(Checkpoint { incarnation, last: None, .. }), None) => {
                Some((incarnation, ResumePoint::Before))
            }
            (None, None) => None,
        }
    }

    /// Moves the checkpoint to the log's current epoch, if the log has entered a new one that contains every
    /// applied entry.
    fn advance_epoch(&mut self, incarnation: &Incarnation, ancestors: &[Ancestor]) -> Result<(), Halt> {
        self.ancestors = ancestors.to_vec();
        let followed = self.followed();
        let before = ancestors.iter().find(|life| followed == Some(&life.incarnation));
        if let Some(life) = before {
            // The application may have processed a command that the log has since lost.
            let begun = self.board.standing().begun.map(|begun| begun.position);
            let received = begun.max(self.courier.attempts.received().map(|batch| *batch.end()));
            if let Some(lost) = received.filter(|received| life.fork < Some(*received)) {
                return Err(resume::lost_entries(lost, life));
            }
            // Do this first: the fork is not detected again once the new epoch is recorded.
            self.courier.forget_after(life.fork);
            self.board.store.note_attempts(&self.courier.attempts)?;
        }
        if let Some(remembered) = self.remembered.as_mut().filter(|r| r.incarnation != *incarnation) {
            let life = ancestors.iter().find(|life| life.incarnation == remembered.incarnation);
            let fork = life.and_then(|life| life.fork);
            if fork.is_some_and(|fork| remembered.last.position <= fork) {
                remembered.incarnation = incarnation.clone();
            } else {
                self.board.store.forget_after(fork)?;
                self.remembered = None;
            }
            self.board.store.remember(self.remembered.as_ref())?;
        }
        if let Some((bookmark, _)) =
            self.stands.as_mut().filter(|(bookmark, _)| bookmark.incarnation != *incarnation)
        {
            tracing::warn!(before = %bookmark.incarnation, now = %incarnation, "the log continues in a new epoch");
            bookmark.incarnation = incarnation.clone();
            self.board.store.note(bookmark)?;
            self.board.stands(bookmark, bookmark.next(), false);
        }
        Ok(())
    }

    /// Scans the log for its first settings, then creates a checkpoint before the first entry.
    async fn find_settings(
        &mut self,
        origin: &mut VerifiedLog,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let mut stored = std::mem::take(&mut origin.ahead);
        loop {
            let cluster =
                ancestor::last(&origin.ancestors).is_none().then(|| self.config.cluster.borrow().clone());
            let found = resume::settings(&stored, &self.config.engine, cluster.as_deref())?;
            if let Some(settings) = found {
                let incarnation = origin.incarnation.clone();
                let rebuilding = self.remembered.is_some();
                let bookmark = Checkpoint { rebuilding, ..Checkpoint::new(incarnation) };
                self.board.store.first(&bookmark, &settings)?;
                self.board.holds(&settings, &self.config.class);
                self.board.stands(&bookmark, bookmark.next(), false);
                self.stands = Some((bookmark, settings));
                return Ok(());
            }
            let batch = next(origin.reader.as_mut(), stop).await?;
            if batch.end.is_some_and(|end| batch.next >= end) {
                self.board.waits(Some(diagnosis::waiting_for_settings()));
            }
            stored = batch.entries;
        }
    }

    async fn batch(&mut self, batch: Batch, stop: &CancellationToken) -> Result<(), Halt> {
        let Batch { entries, next, end } = batch;
        // Do this before updating the end, or the lag would be the age of the last processed entry.
        if let Some(first) = entries.first() {
            if self.position().is_none() {
                self.board.starts_at(first.entry.position);
            }
            self.board.begins(first.entry.log_time);
        }
        match end {
            Some(end) => self.board.end(end),
            None => self.board.at_least(next),
        }
        self.process(entries, stop).await?;
        let Some((bookmark, settings)) = &mut self.stands else { return Ok(()) };
        let chained = self.config.class_in(settings).has_digest();
        self.board.stands(bookmark, next, chained);
        if !bookmark.reached && self.board.reached() {
            (bookmark.reached, bookmark.rebuilding) = (true, false);
            self.board.store.note(bookmark)?;
        }
        Ok(())
    }

    /// Processes entries in order.
    async fn process(&mut self, entries: Vec<StoredEntry>, stop: &CancellationToken) -> Result<(), Halt> {
        let mut pending = entries.into_iter();
        while let Some(first) = pending.as_slice().first() {
            if self.is_state_check_due(&first.entry) {
                Box::pin(self.check_state(stop)).await;
            }
            // Moved out and back to avoid cloning for every entry.
            let Some(mut stands) = self.stands.take() else { return Ok(()) };
            let processed = self.process_next(&mut stands, pending.as_mut_slice(), stop).await;
            self.stands = Some(stands);
            pending.by_ref().take(processed?).for_each(drop);
        }
        Ok(())
    }

    /// Processes the first pending entry, or several if they form a batch. Returns how many.
    async fn process_next(
        &mut self,
        stands: &mut (Checkpoint, Settings),
        pending: &mut [StoredEntry],
        stop: &CancellationToken,
    ) -> Result<usize, Halt> {
        let Some(StoredEntry { entry, mark }) = pending.first() else { return Ok(0) };
        if entry.position < stands.0.next() {
            return Ok(1); // already processed
        }
        if stop.is_cancelled() {
            return Err(Halt::Stopped);
        }
        self.passes(entry.position, *mark)?;
        self.board.begins(entry.log_time);
        if stands.1.events.is_some() {
            self.wait_for_outbox(stop).await?;
        }
        if self.courier.batch_size.is_some()
            && let processed @ 1.. = Box::pin(self.process_batch(stands, pending, stop)).await?
        {
            return Ok(processed);
        }
        self.process_entry(stands, &mut pending[0], stop).await.map(|()| 1)
    }

    async fn commit(&self, reader: &mut dyn Reader, committed: &mut (Instant, Option<Position>)) {
        if committed.0.elapsed() < COMMIT_INTERVAL {
            return;
        }
        let next = self.board.next();
        if committed.1 == Some(next) {
            return;
        }
        *committed = (Instant::now(), Some(next));
        if let Err(error) = reader.commit(next).await {
            tracing::debug!(%error, "cannot commit the position; will commit the next one");
        }
    }

    fn context<'a>(
        &'a self,
        bookmark: &'a Checkpoint,
        settings: &'a Settings,
        position: Position,
    ) -> Context<'a> {
        Context {
            engine: &self.config.engine,
            version: self.config.version,
            incarnation: ancestor::life(&bookmark.incarnation, &self.ancestors, position),
            replicates: self.config.replicates,
            floor: bookmark.floor,
            settings,
        }
    }
}

async fn next(reader: &mut dyn Reader, stop: &CancellationToken) -> Result<Batch, Halt> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Err(Halt::Stopped),
        batch = reader.next(POLL_INTERVAL) => batch.map_err(|error| Halt::Wait(diagnosis::unreachable(&error))),
    }
}
