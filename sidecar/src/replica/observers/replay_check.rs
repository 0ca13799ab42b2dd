//! Feeds the history, and finds out whether a replay or a snapshot contradicts it.
//!
//! The replay continues to the head that was known at its start, because a later record can withdraw a finding. The
//! agent is not ready until then anyway.

use std::sync::Arc;

use decree_wire::heartbeat::Trouble;
use decree_wire::position::{EngineName, Position};
use decree_wire::settings::DigestOf;
use tokio::sync::watch;

use crate::log::note::{Content, HistoryRecord, Note};
use crate::replica::config::Config;
use crate::replica::core::applied::Applied;
use crate::replica::core::restore::CommandCheck;
use crate::replica::diagnosis;
use crate::replica::history::{Finding, ReportedMismatch, UNCHECKED};
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};
use crate::replica::schema::{ApplyResult, Contradiction, DigestMismatch};
use crate::replica::state::ReplicaState;
use crate::snapshot::candidate::Candidate;

/// Beyond this, only the newest is kept, which shows how far an administrator must accept.
const MAX_CONTRADICTIONS: usize = 64;

#[derive(Debug)]
pub(crate) struct ReplayCheck {
    state: Arc<ReplicaState>,
    engine: EngineName,
    class: String,
    /// The pod's name.
    pub(crate) agent: String,
    /// Differences from the history are accepted up to this position.
    pub(crate) accepted: watch::Receiver<Option<Position>>,
    /// The snapshot that the application was restored from, if it may lack commands because of `compact`.
    pub(crate) compacted_snapshot: Option<Candidate>,
    contradictions: Vec<Contradiction>,
    /// The first of a snapshot's commands to which this instance responded differently.
    restore_mismatch: Option<Position>,
    reported_mismatch: Option<ReportedMismatch>,
}

impl Observer for ReplayCheck {
    fn applied(&mut self, applied: &Applied) -> Result<(), Error> {
        let (entry, position) = (&applied.entry, applied.entry.position());
        if let Some((delivery, outcome)) = applied.exchange() {
            let request = || diagnosis::describe(delivery.command);
            applied
                .response
                .into_iter()
                .for_each(|response| self.state.recent().push(position, response, request()));
            if entry.settings.class.treatment(delivery.command).digest != DigestOf::None {
                self.add_to_history(
                    applied,
                    if applied.is_redelivery { UNCHECKED } else { outcome.status },
                    request,
                );
            } else if !entry.settings.class.extensions.recorded.is_empty() {
                // Its history record keeps a replay from making new calls.
                self.add_to_history(applied, UNCHECKED, String::new);
            }
        } else if applied.result == Some(ApplyResult::Skipped) {
            self.add_to_history(applied, UNCHECKED, String::new);
        } else if entry.resets_digest() {
            self.withdraw_mismatch();
            self.restore_mismatch = None;
            self.state.history().reset_digests();
        } else if let Some(Note { agent, content: Content::History(record), .. }) =
            Note::read(entry.body(), &self.class)
        {
            self.compare(&record, &agent)?;
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        if let Reset::Empty = reset {
            (self.contradictions, self.compacted_snapshot) = (Vec::new(), None);
            self.restore_mismatch = None;
            self.state.set_contradiction(None);
        }
    }
}

impl ReplayCheck {
    pub(super) fn new(config: &Config, state: Arc<ReplicaState>) -> Self {
        Self {
            state,
            engine: config.engine.clone(),
            class: config.class.clone(),
            agent: String::new(),
            accepted: watch::channel(None).1,
            compacted_snapshot: None,
            contradictions: Vec::new(),
            restore_mismatch: None,
            reported_mismatch: None,
        }
    }

    /// Reports what the previous sidecar process found.
    pub(crate) fn resume(&mut self, contradictions: Vec<Contradiction>, mismatch: Option<DigestMismatch>) {
        self.contradictions = contradictions;
        self.state.set_contradiction(self.contradiction());
        mismatch.into_iter().for_each(|mismatch| self.report_mismatch(mismatch));
    }

    /// Whether an administrator has accepted any difference at `position`.
    pub(crate) fn is_accepted(&self, position: Position) -> bool {
        let imported = self.state.with_origin(|origin| origin.accepted_replay).flatten();
        Some(position) <= imported.max(*self.accepted.borrow())
    }

    fn add_to_history(&self, applied: &Applied, status: u16, request: impl FnOnce() -> String) {
        let position = applied.entry.position();
        let is_live = self.state.is_live(position);
        self.state.history().push((position, status, applied.chain.prefix()), is_live, request);
        self.state.history_changed.notify_one();
    }

    /// Compares a history record with this replica's results.
    fn compare(&mut self, record: &HistoryRecord, agent: &str) -> Result<(), Error> {
        let other = Some(agent).filter(|agent| *agent != self.agent);
        let skips = self.state.skips_up_to(record.last);
        let findings = self.state.history().observe(record, other, skips);
        self.state.history_changed.notify_one();
        if findings.is_empty() {
            return Ok(());
        }
        for finding in findings {
            match finding {
                Finding::Failed { position, request, recorded, replayed } => {
                    let what = diagnosis::failed_in_replay(position, request.as_deref(), recorded, replayed);
                    self.push_contradiction(Contradiction { position, what });
                }
                Finding::Withdrawn(position) => {
                    self.contradictions.retain(|found| found.position != position)
                }
            }
        }
        self.save_contradictions()
    }

    /// Takes the first difference in a snapshot's commands as a contradiction. The snapshot's rows must have been
    /// imported.
    pub(crate) fn check_restored_commands(&mut self, check: CommandCheck) -> Result<(), Error> {
        let CommandCheck { mut first_difference, first_tolerated, unverified } = check;
        let journal = self.state.journal.freeze();
        for candidate in unverified {
            let original = journal.delivered(candidate.position)?.and_then(|delivery| delivery.succeeded);
            if first_difference.is_none() && original == Some(false) {
                first_difference = Some(candidate);
            }
        }
        // It is reported at the head, because an entry before that may reset the digests.
        self.restore_mismatch = first_tolerated;
        if first_difference.is_none() && self.reported_mismatch.is_none() {
            self.state.journal.save_mismatch(first_tolerated.map(|position| DigestMismatch { position }))?;
        }
        self.contradictions = first_difference.into_iter().collect();
        self.save_contradictions()
    }

    pub(crate) fn add_contradiction(&mut self, found: Contradiction) -> Result<(), Error> {
        self.push_contradiction(found);
        self.save_contradictions()
    }

    fn push_contradiction(&mut self, found: Contradiction) {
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
    fn save_contradictions(&self) -> Result<(), Error> {
        self.state.journal.save_contradictions(&self.contradictions)?;
        self.state.set_contradiction(self.contradiction());
        Ok(())
    }

    /// A clause that describes the first contradiction, accepted or not.
    pub(crate) fn first_contradiction(&self) -> Option<&str> {
        self.contradictions.first().map(|found| found.what.as_str())
    }

    /// Describes the first contradiction that has not been accepted.
    pub(crate) fn contradiction(&self) -> Option<Trouble> {
        let first = self.contradictions.iter().find(|found| !self.is_accepted(found.position))?;
        let positions = self.contradictions.iter().map(|found| found.position);
        // Up to the head, so that one action also covers the digests.
        let accept = positions.chain(self.state.start_head()).max()?;
        Some(diagnosis::history_mismatch(&first.what, self.compacted_position(), (&self.engine, accept)))
    }

    fn compacted_position(&self) -> Option<Position> {
        self.compacted_snapshot.as_ref().map(|snapshot| snapshot.manifest.id.position)
    }

    /// Reports how the replay differed from the history, once it has reached its head. Returns a contradiction that
    /// must halt the replica.
    pub(crate) fn conclude(&mut self) -> Result<Option<Trouble>, Error> {
        if !self.state.reached() {
            return Ok(None);
        }
        self.compare_digests()?;
        let contradiction = self.contradiction();
        if contradiction.is_none() && !self.contradictions.is_empty() {
            self.contradictions.clear();
            self.save_contradictions()?;
        }
        Ok(contradiction)
    }

    fn compare_digests(&mut self) -> Result<(), Error> {
        let mismatches = [self.restore_mismatch, self.state.history().mismatch()];
        let found = mismatches.into_iter().flatten().find(|position| !self.is_accepted(*position));
        let is_accepted = self.reported_mismatch.is_some_and(|reported| self.is_accepted(reported.position));
        let is_withdrawn = found.is_none() && self.reported_mismatch.is_some_and(|reported| reported.in_log);
        if is_accepted || is_withdrawn {
            self.state.journal.save_mismatch(None)?;
            self.withdraw_mismatch();
        }
        if let Some(position) = found.filter(|_| self.reported_mismatch.is_none()) {
            self.state.journal.save_mismatch(Some(DigestMismatch { position }))?;
            self.report_mismatch(DigestMismatch { position });
            self.reported_mismatch = Some(ReportedMismatch { position, in_log: true });
        }
        Ok(())
    }

    pub(crate) fn report_mismatch(&mut self, DigestMismatch { position }: DigestMismatch) {
        self.state.report_suspicion(diagnosis::not_deterministic(position, self.compacted_position()));
        self.reported_mismatch = Some(ReportedMismatch { position, in_log: false });
    }

    fn withdraw_mismatch(&mut self) {
        self.state.clear_suspicion();
        self.reported_mismatch = None;
    }
}
