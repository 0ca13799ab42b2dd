//! Feeds the history, and halts a replica whose replay or snapshot contradicts it.
//!
//! The replay continues to the head that was known at its start, because a later record can withdraw a finding. The
//! agent is not ready until then anyway.

use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::{ApplyLoop, POLL_INTERVAL};
use crate::log::note::HistoryRecord;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::history::{Finding, ReportedMismatch};
use crate::replica::schema::{Checkpoint, Contradiction, DigestMismatch};

/// Beyond this, only the newest is kept, which shows how far an administrator must accept.
const MAX_CONTRADICTIONS: usize = 64;

impl ApplyLoop {
    /// Whether the entry at `position` was ordered after this replica started.
    pub(super) fn is_live(&self, position: Position) -> bool {
        self.board.known_start_head().is_some_and(|head| position >= head)
    }

    /// Whether an administrator has accepted any difference at `position`.
    pub(super) fn is_accepted(&self, position: Position) -> bool {
        Some(position) <= *self.accepted.borrow()
    }

    /// Adds a command whose outcome is already in the checkpoint's digest.
    pub(super) fn add_to_history(
        &self,
        (position, status): (Position, u16),
        checkpoint: &Checkpoint,
        request: impl FnOnce() -> String,
    ) {
        let is_live = self.is_live(position);
        self.board.history().push((position, status, checkpoint.chain.prefix()), is_live, request);
        self.board.history_changed.notify_one();
    }

    /// Compares a record with this replica's results. Must precede the checkpoint of the record's own entry.
    pub(super) fn observe_history(&mut self, record: &HistoryRecord, agent: &str) -> Result<(), Halt> {
        let other = Some(agent).filter(|agent| *agent != self.agent);
        let skips = self.board.skips_up_to(record.last);
        let findings = self.board.history().observe(record, other, skips);
        self.board.history_changed.notify_one();
        if findings.is_empty() {
            return Ok(());
        }
        for finding in findings {
            match finding {
                Finding::Failed { position, request, recorded, replayed } => {
                    let what = diagnosis::failed_in_replay(position, request.as_deref(), recorded, replayed);
                    self.add_contradiction(Contradiction { position, what });
                }
                Finding::Withdrawn(position) => {
                    self.contradictions.retain(|found| found.position != position)
                }
            }
        }
        self.save_contradictions()
    }

    pub(super) fn add_contradiction(&mut self, found: Contradiction) {
        if self.is_accepted(found.position) {
            return;
        }
        if self.contradictions.len() < MAX_CONTRADICTIONS {
            self.contradictions.push(found);
        } else if let Some(last) =
            self.contradictions.last_mut().filter(|last| last.position < found.position)
        {
            *last = found;
        }
    }

    /// Stores the contradictions, and keeps the agent from becoming ready while there is one.
    pub(super) fn save_contradictions(&self) -> Result<(), Halt> {
        self.board.store.save_contradictions(&self.contradictions)?;
        self.board.set_contradiction(self.contradiction());
        Ok(())
    }

    /// Describes the first contradiction that has not been accepted.
    pub(in super::super) fn contradiction(&self) -> Option<Trouble> {
        let first = self.contradictions.iter().find(|found| !self.is_accepted(found.position))?;
        let positions = self.contradictions.iter().map(|found| found.position);
        // Up to the head, so that one action also covers the digests.
        let accept = positions.chain(self.board.known_start_head()).max()?;
        let cause = self.compacted_snapshot.as_ref().map(|snapshot| snapshot.manifest.id.position);
        Some(diagnosis::history_mismatch(&first.what, cause, (&self.config.engine, accept)))
    }

    /// Reports how the replay differed from the history, once it has reached its head.
    pub(super) async fn check_replay(&mut self) -> Result<(), Halt> {
        if !self.board.reached() {
            return Ok(());
        }
        self.report_digest_mismatch()?;
        if self.contradictions.is_empty() {
            return Ok(());
        }
        let Some(trouble) = self.contradiction() else {
            self.contradictions.clear();
            return self.save_contradictions();
        };
        if let Some((snapshot, access)) = self.compacted_snapshot.as_ref().zip(self.snapshots.as_ref()) {
            Box::pin(access.snapshots.reject(snapshot, &self.contradictions[0].what)).await;
        }
        Err(Halt::Contradicted(trouble))
    }

    fn report_digest_mismatch(&mut self) -> Result<(), Halt> {
        let found = self.board.history().mismatch().filter(|position| !self.is_accepted(*position));
        let is_accepted = self.reported_mismatch.is_some_and(|reported| self.is_accepted(reported.position));
        let is_withdrawn = found.is_none() && self.reported_mismatch.is_some_and(|reported| reported.in_log);
        if is_accepted || is_withdrawn {
            self.clear_mismatch()?;
        }
        if let Some(position) = found.filter(|_| self.reported_mismatch.is_none()) {
            self.board.store.save_mismatch(DigestMismatch { position })?;
            self.report_mismatch(DigestMismatch { position });
            self.reported_mismatch = Some(ReportedMismatch { position, in_log: true });
        }
        Ok(())
    }

    pub(in super::super) fn report_mismatch(&mut self, DigestMismatch { position }: DigestMismatch) {
        let cause = self.compacted_snapshot.as_ref().map(|snapshot| snapshot.manifest.id.position);
        self.board.suspect(diagnosis::not_deterministic(position, cause));
        self.reported_mismatch = Some(ReportedMismatch { position, in_log: false });
    }

    pub(super) fn clear_mismatch(&mut self) -> Result<(), Halt> {
        self.board.store.clear_mismatch()?;
        self.board.clear_suspicion();
        self.reported_mismatch = None;
        Ok(())
    }

    /// Halts until the difference is accepted or something else changes. Returns whether the loop can be retried with
    /// the current application instance.
    pub(super) async fn wait_for_acceptance(
        &mut self,
        trouble: Trouble,
        stop: &CancellationToken,
    ) -> Result<bool, Halt> {
        self.board.halt(trouble, false);
        while self.contradiction().is_some()
            && self.check_instance().is_ok()
            && !self.skips_changed()
            && !self.log_replaced()
        {
            sleep_or_stop(stop, POLL_INTERVAL).await?;
        }
        // The contradiction itself keeps the replica halted for as long as it lasts.
        self.board.clear_halt();
        Ok(self.check_instance().is_ok())
    }
}
