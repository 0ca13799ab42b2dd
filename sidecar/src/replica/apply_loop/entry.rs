//! Processes one entry: delivers it if needed, and records the result atomically.

use decree_wire::ancestor::{self, Ancestor};
use decree_wire::command::Command;
use decree_wire::delivery::Place;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::{DigestOf, Settings};
use decree_wire::treatment::Treatment;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use super::ApplyLoop;
use super::decision::{Decision, Lookahead};
use crate::app::{Delivery, Outcome};
use crate::events::outbox::AppliedCommand;
use crate::log::note::{Content, Note};
use crate::log::{EntryFingerprint, StoredEntry};
use crate::replica::delivery::{Delivered, RetryPolicy};
use crate::replica::halt::Halt;
use crate::replica::handle::resolution;
use crate::replica::history::UNCHECKED;
use crate::replica::idempotent::idempotent;
use crate::replica::journal::ProcessedEntry;
use crate::replica::progress::Counts;
use crate::replica::schema::{ApplyResult, Chain, Checkpoint, DigestMismatch, LastEntry, ReplayTarget};
use crate::replica::step::Action;
use crate::replica::totals::{self, AppliedTotals};
use crate::replica::{diagnosis, resume};

/// An entry's part of a batch that the application has already processed.
#[derive(Debug)]
pub(super) struct FromBatch {
    /// `None` for an entry between two commands.
    pub(super) outcome: Option<Outcome>,
    /// No later command was applied.
    pub(super) is_last: bool,
}

impl ApplyLoop {
    /// Processes one entry on its own.
    pub(super) async fn process_entry(
        &mut self,
        stands: &mut (Checkpoint, Settings),
        stored: &mut StoredEntry,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let decision = self.decide(stands, &Lookahead::default(), &mut stored.entry)?;
        self.execute(stands, stored, decision, None, stop).await
    }

    /// Carries out a decision and records the result atomically. Leaves the checkpoint unchanged if the entry is
    /// not processed.
    pub(super) async fn execute(
        &mut self,
        (bookmark, settings): &mut (Checkpoint, Settings),
        StoredEntry { entry, mark }: &mut StoredEntry,
        Decision { action, identity, log_time }: Decision,
        from_batch: Option<FromBatch>,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let (position, mark) = (entry.position, *mark);
        let (action, totals) = self.merge_totals(action, &mut entry.body, settings, log_time);
        let mid_batch = from_batch.as_ref().is_some_and(|from_batch| !from_batch.is_last);
        let applied = from_batch.and_then(|from_batch| from_batch.outcome);
        let mut holds = None;
        let mut forgotten = false;
        let mut for_events = None;
        let mut redelivered = false;
        let note = Note::read(&entry.body, &self.config.class);
        let fate = match (action, &entry.body, &identity) {
            (Action::Deliver, Body::Command(_), _)
                if applied.is_none() && self.is_skipped(bookmark, position) =>
            {
                forgotten = self.skip(position)?;
                self.add_to_history((position, UNCHECKED), bookmark, String::new);
                Some(ApplyResult::Skipped)
            }
            (Action::Deliver, Body::Command(command), Some((identity, ..))) => {
                self.expect_state_change();
                let class = self.config.class_in(settings);
                let idempotent = idempotent(command, &class);
                let Treatment { digest, final_statuses } = class.treatment(command);
                redelivered = idempotent && self.courier.attempts.is_suspect(position);
                let delivered = match applied {
                    Some(outcome) => Delivered { outcome, forgotten: false },
                    None => {
                        let place = place(bookmark, &self.ancestors, position, log_time);
                        let delivery = Delivery { command, identity, place };
                        let terms =
                            RetryPolicy { max_attempts: class.max_attempts, idempotent, final_statuses };
                        self.board.set_delivering(Some(Instant::now()));
                        let delivering = self.courier.deliver(&delivery, terms, stop);
                        let delivered = Box::pin(delivering.instrument(log_span(command))).await;
                        self.board.set_delivering(None);
                        delivered?
                    }
                };
                forgotten = delivered.forgotten;
                if idempotent {
                    bookmark.chain.unheard(position, digest);
                } else if let Some(response) = bookmark.chain.outcome(position, &delivered.outcome, digest) {
                    self.board.recent().push(position, response, diagnosis::describe(command));
                }
                redelivered |= idempotent && forgotten;
                if digest != DigestOf::None {
                    let status = if redelivered { UNCHECKED } else { delivered.outcome.status };
                    self.add_to_history((position, status), bookmark, || diagnosis::describe(command));
                }
                if let Some(streams) = &self.streams {
                    streams.report(&self.board, (position, command), self.is_live(position));
                }
                self.warn_of_workers(&delivered.outcome);
                self.answered(bookmark);
                for_events = (settings.events.is_some() && totals.is_none()).then(|| {
                    AppliedCommand::new((position, log_time), identity.clone(), command, &delivered.outcome)
                });
                Some(ApplyResult::Applied(delivered.outcome))
            }
            (Action::Deliver, _, _) => Some(ApplyResult::Void("the entry is not a command".into())),
            (Action::Duplicate(of), _, _) => Some(ApplyResult::Duplicate(of)),
            (Action::Reused(of), _, _) => Some(ApplyResult::Reused(of)),
            (Action::Void(why), _, _) => Some(ApplyResult::Void(why)),
            (Action::Settings(next), _, _) => {
                let generation = |settings| self.config.class_in(settings).digest_generation;
                if generation(&next) > generation(settings) {
                    self.reset_digest(bookmark)?;
                }
                holds = Some(next);
                None
            }
            (Action::Pass, _, _) => {
                if let Some(Note { agent, content: Content::History(record), .. }) = &note {
                    self.observe_history(record, agent)?;
                }
                None
            }
            (Action::Halt(trouble), _, _) => return Err(Halt::For(trouble)),
            (Action::HaltAll(trouble), _, _) => return Err(Halt::ForAll(trouble)),
        };
        // From here on only the store can fail, and that ends the process.
        bookmark.log_time = log_time;
        bookmark.chain.passed(bookmark.position(), position);
        bookmark.last = Some(LastEntry { position, mark });
        bookmark.reached |= self.board.known_start_head().is_some_and(|head| bookmark.next() >= head);
        bookmark.rebuilding &= !bookmark.reached;
        let known = matches!(fate, Some(ApplyResult::Applied(_) | ApplyResult::Skipped));
        let differs = self.passed(bookmark);
        let dealt = ProcessedEntry {
            position,
            fate: fate.as_ref(),
            redelivered,
            identity: identity.filter(|_| known).map(|(_, key, fingerprint)| (key, fingerprint)),
            settings: holds.as_ref(),
            totals: totals.as_ref(),
            attempts: forgotten.then_some(&self.courier.attempts),
            differs,
            bounds: settings.dedup,
            history_from: self.snapshots.as_ref().and_then(|access| access.snapshots.history_needed_from()),
            mid_batch,
        };
        self.board.store.record(&dealt, bookmark)?;
        if let Some(differs) = differs {
            self.report_mismatch(differs);
        }
        if let Some(totals) = totals {
            self.board.set_totals(totals);
        }
        let events = holds.as_ref().unwrap_or(settings).events;
        if events.or(settings.events).is_some() {
            self.events.outbox().record(position, events, for_events);
        }
        if let Some(holds) = holds {
            self.board.holds(&holds, &self.config.class);
            *settings = holds;
        }
        let chained = self.config.class_in(settings).has_digest();
        self.show(bookmark, chained, fate)?;
        if forgotten && self.courier.attempts.poisoned.is_none() {
            self.board.clear_halt();
        }
        self.note_for_snapshots((&entry.body, note), (bookmark, settings), stop).await;
        Ok(())
    }

    /// Starts a new digest generation, which forgets every earlier difference.
    fn reset_digest(&mut self, bookmark: &mut Checkpoint) -> Result<(), Halt> {
        self.clear_mismatch()?;
        self.board.history().reset_digests();
        self.expect_state_change();
        bookmark.chain = Chain::default();
        Ok(())
    }

    /// If the entry is a new totals record, returns the merged state and replaces the record with the command
    /// that this class receives. The state advances even if that command is skipped.
    fn merge_totals(
        &self,
        action: Action,
        body: &mut Body,
        settings: &Settings,
        log_time: i64,
    ) -> (Action, Option<AppliedTotals>) {
        let record = match body {
            Body::Command(record) if record.is_totals() && action == Action::Deliver => record,
            _ => return (action, None),
        };
        let before = self.board.totals().applied.clone();
        let merged = match totals::merge(&before, record, settings.enabled_totals(), log_time) {
            Ok(merged) => merged,
            Err(why) => return (Action::Void(why), None),
        };
        match totals::delivery(record, &merged, self.config.replicates) {
            Some(delivery) => {
                *record = delivery;
                (Action::Deliver, Some(merged))
            }
            None => (Action::Pass, Some(merged)),
        }
    }

    /// Checks that a replay encounters the last entry processed before the rebuild.
    pub(super) fn passes(&self, position: Position, mark: EntryFingerprint) -> Result<(), Halt> {
        let Some(ReplayTarget { last, .. }) = &self.remembered else { return Ok(()) };
        let other = position > last.position || position == last.position && !resume::same(mark, last.mark);
        if !other {
            return Ok(());
        }
        let why = format!(
            "the entry at position {} differs from the one applied before the rebuild",
            last.position
        );
        Err(Halt::For(diagnosis::replaced(&why)))
    }

    /// Compares the digest with the one from before the rebuild, once the replay reaches that position.
    fn passed(&mut self, bookmark: &Checkpoint) -> Option<DigestMismatch> {
        let there = |r: &mut ReplayTarget| Some(r.last.position) == bookmark.position();
        let before = self.remembered.take_if(there)?;
        (before.hash != bookmark.chain.hash).then_some(DigestMismatch { position: before.last.position })
    }

    /// Records the instance that now holds the applied commands.
    fn answered(&self, bookmark: &mut Checkpoint) {
        let Some(life) = self.courier.connected() else { return };
        self.board.answered_by(life);
        if bookmark.life.as_ref() != Some(life) {
            bookmark.life = Some(life.clone());
        }
    }

    /// Publishes the result to waiters and progress observers.
    fn show(&self, bookmark: &Checkpoint, chained: bool, fate: Option<ApplyResult>) -> Result<(), Halt> {
        let mut counts = Counts::default();
        match &fate {
            Some(ApplyResult::Applied(outcome)) => {
                (counts.applied, counts.rejected) = (1, u64::from(outcome.status >= 400));
            }
            Some(ApplyResult::Duplicate(_)) => counts.duplicates = 1,
            Some(ApplyResult::Reused(_)) => counts.reused = 1,
            Some(ApplyResult::Void(_) | ApplyResult::Skipped) => counts.void = 1,
            None => counts.control = 1,
        }
        let resolved = match bookmark.position().zip(fate) {
            // Resolve even without waiters, since one may register before the result is published below.
            Some((position, fate)) => {
                Some((position, resolution(position, fate, |of| self.board.store.fate(of))?))
            }
            None => None,
        };
        self.board.dealt(bookmark, bookmark.next(), resolved, chained, counts);
        Ok(())
    }
}

/// Uses the epoch in which the command was ordered, so that a replay gets the original seed.
pub(super) fn place<'a>(
    checkpoint: &'a Checkpoint,
    ancestors: &'a [Ancestor],
    position: Position,
    log_time: i64,
) -> Place<'a> {
    Place { incarnation: ancestor::life(&checkpoint.incarnation, ancestors, position), position, log_time }
}

/// Adds the ID of a sampled trace to everything that is logged during the command's delivery.
fn log_span(command: &Command) -> Span {
    command.sampled_trace_id().map_or_else(Span::none, |trace_id| tracing::warn_span!("delivery", trace_id))
}
