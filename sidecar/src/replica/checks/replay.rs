//! Feeds the history, and finds out whether a replay or a snapshot contradicts it.
//!
//! The replay continues to the head that was known at its start, because a later record can withdraw a finding. The
//! agent is not ready until then anyway.

use std::collections::BTreeSet;
use std::sync::Arc;

use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::Trouble;
use decree_wire::level::LogCapability;
use decree_wire::position::{EngineName, Position};
use decree_wire::settings::DigestOf;
use http::StatusCode;
use tokio::sync::watch;

use super::peers::vote_in;
use crate::app::Outcome;
use crate::protocol::note::{Agreement, Content, HandoverNote, HistoryRecord, Note};
use crate::replica::config::Config;
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::{ActiveSettings, Decided};
use crate::replica::core::restore::CommandCheck;
use crate::replica::diagnosis::{self, Restored};
use crate::replica::differences::{Candidates, Difference, Differences, Kind, StoredResponse};
use crate::replica::history::agreements::Verdict;
use crate::replica::history::recent::RecentResponses;
use crate::replica::history::{Finding, History, ReportedMismatch, SharedHistory, UNCHECKED, succeeded};
use crate::replica::journal::{Error, FindingStore};
use crate::replica::ports::admission::Admission;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::schema::{ApplyResult, Contradiction, DigestMismatch};
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;
use crate::snapshot::candidate::Candidate;

/// Beyond this, only the newest is kept, which shows how far an administrator must accept.
const MAX_CONTRADICTIONS: usize = 64;

#[derive(Debug)]
pub(crate) struct ReplayCheck {
    history: Arc<SharedHistory>,
    store: Arc<dyn FindingStore>,
    findings: Writer<Findings>,
    engine: EngineName,
    skips: watch::Receiver<Skips>,
    settings: Option<Arc<ActiveSettings>>,
    pub(crate) start_head: Option<Position>,
    /// The pod's name.
    agent: String,
    admission: Arc<dyn Admission>,
    /// Differences from the history are accepted up to this position.
    accepted: watch::Receiver<Option<Position>>,
    /// Whether [`Differences`] are only reported.
    pub(crate) reports_only: Option<watch::Receiver<bool>>,
    differences: Differences,
    candidates: Candidates,
    /// The position and the digest of the restored snapshot.
    restored_digest: Option<(Position, u32)>,
    /// Otherwise only the sidecar has restarted, and the application gets its commands for the first time.
    is_replaying: bool,
    /// The snapshot that the application was restored from, if it may lack commands because of `compact`.
    pub(crate) compacted_snapshot: Option<Candidate>,
    /// The position of that snapshot, if it has the application's files or what the application saved.
    pub(crate) saved_snapshot: Option<Position>,
    contradictions: Vec<Contradiction>,
    /// The commands among them that had status 429.
    rate_limited: BTreeSet<Position>,
    /// The first of a snapshot's commands to which this instance responded differently.
    restore_mismatch: Option<Position>,
    reported_mismatch: Option<ReportedMismatch>,
    /// The last command that this process has delivered from the log, and the last whose response no digest covers.
    last_delivered: Option<Position>,
    last_uncompared: Option<Position>,
    /// The first handover that found no active agent, unless one has appended a note since.
    absent_since: Option<Position>,
}

impl Observer for ReplayCheck {
    fn finished_early(&mut self, entry: &Decided, outcome: &Outcome, is_live: bool) {
        let Some(command) = entry.command() else { return };
        if !is_live {
            return;
        }
        let is_compared = entry.settings.class.treatment(command).digest != DigestOf::None;
        self.history
            .write()
            .push_early(entry.position(), if is_compared { outcome.status } else { UNCHECKED });
    }

    fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        let entry = &applied.entry;
        let position = applied.entry.position();
        if let Some(settings) = &entry.new_settings {
            self.settings = Some(Arc::clone(settings));
        }
        if let Some(note) = &applied.note {
            self.track_absence(position, &note.content);
        }
        self.count_snapshot_vote(applied)?;
        let add = |status, request: &dyn Fn() -> String| {
            let mut history = self.history.write();
            if entry.settings.log.has(LogCapability::StrictReplays) {
                history.strict_from.get_or_insert(position);
            }
            history.push(position, status, applied.chain.prefix(), is_live, request);
        };
        if let Some((delivery, outcome)) = applied.exchange() {
            self.last_delivered = Some(position);
            if applied.response.is_none() || outcome.is_aborted() {
                self.last_uncompared = Some(position);
            }
            let request = || diagnosis::describe(delivery.command);
            if let Some(response) = applied.response {
                self.history.recent.lock().push(position, response, request());
            }
            if entry.settings.class.treatment(delivery.command).digest != DigestOf::None {
                add(if applied.is_redelivery { UNCHECKED } else { outcome.status }, &request);
                self.history.write().set_response(position, applied.response);
            } else if entry.settings.class.extensions.records_calls() {
                // Its history record keeps a replay from making new calls.
                add(UNCHECKED, &String::new);
            }
            if entry.key.is_some() {
                self.history.write().pass(position);
            }
        } else if applied.result == Some(ApplyResult::Skipped) {
            add(UNCHECKED, &String::new);
        } else if entry.resets_digest() {
            self.withdraw_mismatch();
            self.restore_mismatch = None;
            *self.history.recent.lock() = RecentResponses::default();
            self.history.write().reset_digests();
            self.forget_candidates();
            self.change_differences(|differences| *differences = Differences::default())?;
        } else if let Some(Note { agent, content: Content::Agreement(agreement), .. }) = &applied.note {
            let skips = entry.settings.skips_up_to(&self.skips.borrow(), agreement.last);
            self.compare_agreement(agreement, agent, skips)?;
        } else if let Some(Note { content: Content::UnrecordedCalls(commands), .. }) = &applied.note {
            self.history.write().remove_unrecorded_calls(commands);
            self.candidates.add_reports(commands);
            self.change_differences(|found| {
                found.withdraw(Kind::Call, |command| commands.contains(&command))
            })?;
        } else if let Some(Note { agent, content: Content::History(record), .. }) = &applied.note {
            let skips = entry.settings.skips_up_to(&self.skips.borrow(), record.last);
            // Without a command, later ones can get other responses.
            let checks_refusals =
                entry.settings.log.has(LogCapability::RefusalChecks) && skips == record.skips;
            self.history.write().refusals_from =
                if checks_refusals { self.admission.applied_from() } else { None };
            self.compare(record, agent, skips)?;
            self.check_calls()?;
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        if let Some(current) = reset.current() {
            self.settings = Some(Arc::clone(&current.settings));
            let checkpoint = &current.checkpoint;
            self.is_replaying = !checkpoint.reached || checkpoint.rebuilding;
            if let (Reset::Restored(_), Some(position)) = (reset, checkpoint.position()) {
                self.restored_digest = Some((position, checkpoint.chain.prefix()));
                self.history.write().agreements.restored = Some(position);
            }
            return;
        }
        self.is_replaying = true;
        self.start_head = None;
        self.forget_history();
    }
}

impl ReplayCheck {
    pub(crate) fn new(
        config: &Config,
        agent: String,
        admission: Arc<dyn Admission>,
        accepted: watch::Receiver<Option<Position>>,
        history: Arc<SharedHistory>,
        store: Arc<dyn FindingStore>,
        findings: Writer<Findings>,
    ) -> Self {
        Self {
            history,
            store,
            findings,
            engine: config.engine.clone(),
            skips: config.skips.clone(),
            settings: None,
            start_head: None,
            agent,
            admission,
            accepted,
            reports_only: None,
            differences: Differences::default(),
            candidates: Candidates::default(),
            restored_digest: None,
            is_replaying: true,
            compacted_snapshot: None,
            saved_snapshot: None,
            contradictions: Vec::new(),
            rate_limited: BTreeSet::new(),
            restore_mismatch: None,
            reported_mismatch: None,
            last_delivered: None,
            last_uncompared: None,
            absent_since: None,
        }
    }

    /// Reports what the previous sidecar process found.
    pub(crate) fn resume(
        &mut self,
        contradictions: Vec<Contradiction>,
        differences: Differences,
        mismatch: Option<DigestMismatch>,
    ) {
        self.contradictions = contradictions;
        self.differences = differences;
        self.publish();
        if let Some(mismatch) = mismatch {
            self.report_mismatch(mismatch);
        }
    }

    /// Notes a live server error that no digest covers. Call it before any observer can pass the outcome on.
    pub(crate) fn note_server_error(&self, applied: &Applied) {
        if let Some((delivery, outcome)) = applied.exchange()
            && outcome.status >= 500
            && applied.response.is_none()
            && !applied.is_redelivery
            && applied.entry.settings.class.treatment(delivery.command).digest != DigestOf::None
        {
            self.history.write().unsettled.push(applied.entry.position());
        }
    }

    /// Whether an administrator has accepted any difference at `position`.
    pub(crate) fn is_accepted(&self, position: Position) -> bool {
        let imported =
            self.settings.as_ref().and_then(|settings| settings.engine.origin.as_ref()?.accepted_replay);
        Some(position) <= imported.max(*self.accepted.borrow())
    }

    /// Whether the records among the entries `ahead` of the checkpoint allow the replica to serve before it has applied
    /// every command before `head`. None may have the status of such a command, or a success for one that failed here.
    pub(crate) fn agrees_ahead<'a>(
        &self,
        ahead: impl Iterator<Item = (&'a Decided, Option<&'a Outcome>)> + Clone,
        head: Position,
    ) -> bool {
        let mut lacking = BTreeSet::new();
        let mut failed: BTreeSet<Position> = self.history.read().failed().collect();
        for (entry, outcome) in ahead.clone().take_while(|(entry, _)| entry.position() < head) {
            let Some(command) = entry.command() else { continue };
            let class = &entry.settings.class;
            let is_compared = class.treatment(command).digest != DigestOf::None;
            match outcome {
                Some(outcome) if is_compared && !succeeded(outcome.status) => {
                    _ = failed.insert(entry.position())
                }
                Some(_) => {}
                // The history would not show that another agent has applied it.
                None if !is_compared && !class.extensions.records_calls() => return false,
                None => _ = lacking.insert(entry.position()),
            }
        }
        failed.retain(|position| !self.is_accepted(*position));
        let disagrees = |record: &HistoryRecord| {
            let corrections = record.corrections.iter().map(|(at, status)| (*at, at.next(), *status));
            record.runs().chain(corrections).any(|(first, end, status)| {
                let has_any = |positions: &BTreeSet<Position>| {
                    positions.range(first..).next().is_some_and(|at| *at < end)
                };
                has_any(&lacking) || succeeded(status) && has_any(&failed)
            })
        };
        let mut notes = ahead.filter_map(|(entry, _)| Note::read(entry.body(), &entry.role.class));
        !notes.any(|note| matches!(&note.content, Content::History(record) if disagrees(record)))
    }

    /// Compares a history record with this replica's results.
    fn compare(&mut self, record: &HistoryRecord, agent: &str, skips: usize) -> Result<(), Error> {
        let other = (agent != self.agent).then_some(agent);
        let findings = self.history.write().observe(record, other, skips);
        if findings.is_empty() {
            return Ok(());
        }
        for finding in findings {
            match finding {
                Finding::Failed { position, request, recorded, replayed } => {
                    let what = diagnosis::failed_in_replay(position, request.as_deref(), recorded, replayed);
                    self.push_contradiction(Contradiction { position, what });
                    if recorded == StatusCode::TOO_MANY_REQUESTS.as_u16() {
                        self.rate_limited.insert(position);
                    }
                }
                Finding::Withdrawn(position) => {
                    self.contradictions.retain(|found| found.position != position)
                }
            }
        }
        self.rate_limited
            .retain(|position| self.contradictions.iter().any(|found| found.position == *position));
        self.save_contradictions()
    }

    fn compare_agreement(&mut self, agreement: &Agreement, agent: &str, skips: usize) -> Result<(), Error> {
        let Agreement { first, last, .. } = *agreement;
        let verdict = self.history.write().agreements.observe(agreement, agent == self.agent, skips);
        match verdict {
            Some(Verdict::Confirmed) => {
                // While agents with the original responses are running, they dispute this one.
                let is_live = self.start_head.is_some_and(|head| first >= head);
                let has_replaced_them = is_live && !self.findings.lock().is_disputed;
                self.change_differences(|differences| {
                    differences.withdraw(Kind::Response, |position| position <= last);
                    differences.has_accepted_response &= !has_replaced_them;
                })
            }
            Some(Verdict::Differs) if self.is_replaying => {
                let what = diagnosis::response_differs(first, last);
                self.add_differences([Difference { position: first, kind: Kind::Response, what }])
            }
            Some(Verdict::Differs) | None => Ok(()),
        }
    }

    /// The votes on a snapshot follow it in the log, and show whether two agents agreed on its responses.
    fn count_snapshot_vote(&mut self, applied: &Applied) -> Result<(), Error> {
        if self.candidates.stored_response.is_some()
            && let Some((agent, position, vote)) = vote_in(applied)
            && vote.digest_prefix().is_some_and(|digest| self.restored_digest == Some((position, digest)))
            && let Some(difference) = self.candidates.add_vote(agent)
        {
            self.add_differences([difference])?;
        }
        Ok(())
    }

    /// Takes the application's calls without a record. Those of a replay may be differences, and the log gets the others.
    pub(crate) fn check_calls(&mut self) -> Result<(), Error> {
        let calls = self.findings.lock().take_unrecorded_calls();
        for (command, what) in calls {
            if self.is_replaying && self.start_head.is_none_or(|head| command < head) {
                self.candidates.add_call(command, what);
            } else {
                self.history.write().add_unrecorded_call(command);
            }
        }
        let counted = self.candidates.take_calls(|command| self.history.read().agreements.covers(command));
        if counted.is_empty() { Ok(()) } else { self.add_differences(counted) }
    }

    fn add_differences(&mut self, found: impl IntoIterator<Item = Difference>) -> Result<(), Error> {
        let mut differences = self.differences.clone();
        for difference in found {
            differences.add(difference);
        }
        differences.accept(|position| self.tolerates(position));
        self.change_differences(|current| *current = differences)
    }

    fn change_differences(&mut self, change: impl FnOnce(&mut Differences)) -> Result<(), Error> {
        let before = self.differences.clone();
        change(&mut self.differences);
        if self.differences != before {
            self.store.save_differences(&self.differences)?;
            self.publish();
        }
        Ok(())
    }

    /// Whether a [`Difference`] at `position` leaves the agent ready.
    fn tolerates(&self, position: Position) -> bool {
        self.is_accepted(position)
            || self.reports_only.as_ref().is_some_and(|reports_only| *reports_only.borrow())
    }

    fn first_difference(&self) -> Option<&Difference> {
        self.differences.found.iter().find(|found| !self.tolerates(found.position))
    }

    fn track_absence(&mut self, position: Position, note: &Content) {
        match note {
            Content::Handover(HandoverNote::Begin { request, .. }) if request.voters == 0 => {
                self.absent_since.get_or_insert(position);
            }
            Content::History(_)
            | Content::Handover(
                HandoverNote::Present(_) | HandoverNote::Stopped { .. } | HandoverNote::Activate { .. },
            ) => {
                self.absent_since = None;
            }
            _ => {}
        }
    }

    /// Takes the first difference in a snapshot's commands as a contradiction.
    pub(crate) fn check_restored_commands(&mut self, check: CommandCheck) -> Result<(), Error> {
        let CommandCheck {
            first_difference, first_tolerated, strict_commands, first_strict_difference, ..
        } = check;
        self.candidates.stored_commands = strict_commands;
        self.candidates.stored_response = first_strict_difference.map(|position| {
            let what = diagnosis::response_differs(position, position);
            StoredResponse {
                difference: Difference { position, kind: Kind::StoredResponse, what },
                first_voter: None,
            }
        });
        // It is reported at the head, because an entry before that may reset the digests.
        self.restore_mismatch = first_tolerated;
        if first_difference.is_none() && self.reported_mismatch.is_none() {
            self.store.save_mismatch(first_tolerated.map(|position| DigestMismatch { position }))?;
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
        self.store.save_contradictions(&self.contradictions)?;
        self.publish();
        Ok(())
    }

    fn publish(&self) {
        let contradiction = self.contradiction();
        self.findings.update(|findings| {
            findings.contradiction = contradiction;
            findings.has_accepted_difference = self.differences.has_accepted_response;
        });
    }

    /// A clause that describes the first contradiction, accepted or not.
    pub(crate) fn first_contradiction(&self) -> Option<&str> {
        self.contradictions.first().map(|found| found.what.as_str())
    }

    /// A clause that describes the first contradiction that has not been accepted, or else the first such difference.
    pub(crate) fn first_unaccepted(&self) -> Option<&str> {
        let failed = self.contradictions.iter().find(|found| !self.is_accepted(found.position));
        failed.map(|found| found.what.as_str()).or_else(|| Some(&self.first_difference()?.what))
    }

    /// The report about that.
    pub(crate) fn contradiction(&self) -> Option<Trouble> {
        let first = self.first_unaccepted()?;
        let positions = self.contradictions.iter().map(|found| found.position);
        let positions = positions.chain(self.differences.found.iter().map(|found| found.position));
        // Up to the head, so that one action also covers the digests.
        let accept = positions.chain(self.start_head).max()?;
        if let Some(snapshot) = self.saved_snapshot
            && self.first_rate_limited().is_some()
        {
            return Some(diagnosis::limiter_mismatch(first, snapshot, &self.engine, accept));
        }
        Some(diagnosis::history_mismatch(first, self.restored(), &self.engine, accept))
    }

    /// The first contradiction, if a rate limiter whose counters a snapshot lacks would explain all of them.
    pub(crate) fn first_rate_limited(&self) -> Option<Position> {
        let is_explained = self.saved_snapshot.is_some()
            && self.contradictions.iter().all(|found| self.rate_limited.contains(&found.position));
        let lifted = || self.first_difference().and(self.history.read().first_lifted_limit);
        if is_explained { self.rate_limited.first().copied().or_else(lifted) } else { None }
    }

    /// A clause that describes how the replay up to `last` differed from the history, or could not be compared with it,
    /// unless that is accepted. With `is_strict`, equal responses are not enough either.
    pub(crate) fn difference_up_to(&self, last: Position, is_strict: bool) -> Option<String> {
        let mismatches = [self.restore_mismatch, self.history.read().mismatch()];
        let differs = mismatches.into_iter().flatten().find(|position| !self.is_accepted(*position));
        // An acceptance also holds for a later attempt. The commands that have arrived since, for example from a
        // schedule, have no earlier response to differ from, because no agent was there to apply them.
        let is_accepted =
            |position| self.is_accepted(self.absent_since.map_or(position, |since| since.min(position)));
        let last = self.last_delivered.map_or(last, |delivered| delivered.min(last));
        let is_suspect = self.findings.lock().suspicion.is_some() && !is_accepted(last);
        let unconfirmed = self.last_delivered.filter(|last| Some(*last) > self.history.read().confirmed());
        let unknown = unconfirmed.or(self.last_uncompared).filter(|position| !is_accepted(*position));
        let is_unproven = is_strict && self.last_delivered.is_some() && !is_accepted(last);
        (self.first_unaccepted().map(str::to_owned))
            .or(differs.map(|position| format!("a response differs at or before position {position}")))
            .or(is_suspect.then(|| "a recorded call or a streamed response differs".into()))
            .or(unknown
                .map(|position| format!("the history has no digest of the response at position {position}")))
            .or(is_unproven.then(|| "their responses are equal, but the state may not be".into()))
    }

    fn restored(&self) -> Option<Restored> {
        match &self.compacted_snapshot {
            Some(snapshot) => Some(Restored::Compacted(snapshot.manifest.id.position)),
            None => self.saved_snapshot.map(Restored::Saved),
        }
    }

    /// Reports how the replay differed from the history, once it has reached its head. Returns a contradiction that
    /// must halt the replica.
    pub(crate) fn conclude(&mut self) -> Result<Option<Trouble>, Error> {
        self.compare_digests()?;
        self.check_calls()?;
        let contradiction = self.contradiction();
        if contradiction.is_none() && !self.contradictions.is_empty() {
            self.contradictions.clear();
            self.save_contradictions()?;
        }
        if contradiction.is_none() {
            // The agent stays ready even if the acceptance is removed.
            self.change_differences(|differences| differences.accept(|_| true))?;
        }
        Ok(contradiction)
    }

    fn compare_digests(&mut self) -> Result<(), Error> {
        let mismatches = [self.restore_mismatch, self.history.read().mismatch()];
        let found = mismatches.into_iter().flatten().find(|position| !self.is_accepted(*position));
        let is_accepted = self.reported_mismatch.is_some_and(|reported| self.is_accepted(reported.position));
        let is_withdrawn = found.is_none() && self.reported_mismatch.is_some_and(|reported| reported.in_log);
        if is_accepted || is_withdrawn {
            self.store.save_mismatch(None)?;
            self.withdraw_mismatch();
        }
        if let Some(position) = found
            && self.reported_mismatch.is_none()
        {
            self.store.save_mismatch(Some(DigestMismatch { position }))?;
            self.report_mismatch(DigestMismatch { position });
            self.reported_mismatch = Some(ReportedMismatch { position, in_log: true });
        }
        Ok(())
    }

    pub(crate) fn report_mismatch(&mut self, DigestMismatch { position }: DigestMismatch) {
        let suspicion = diagnosis::not_deterministic(position, self.restored());
        self.findings.update(|findings| findings.suspect(suspicion));
        self.reported_mismatch = Some(ReportedMismatch { position, in_log: false });
    }

    /// Forgets how a discarded state differed. It may come from a replay of another revision's commands.
    pub(crate) fn forget_mismatch(&mut self) -> Result<(), Error> {
        self.withdraw_mismatch();
        self.store.save_mismatch(None)
    }

    /// Forgets every difference so far, and the commands that a late history record could still contradict.
    pub(crate) fn forget_differences(&mut self) -> Result<(), Error> {
        self.forget_history();
        self.save_contradictions()?;
        self.store.save_differences(&self.differences)?;
        self.forget_mismatch()
    }

    fn forget_history(&mut self) {
        self.contradictions = Vec::new();
        self.rate_limited.clear();
        self.compacted_snapshot = None;
        self.saved_snapshot = None;
        self.restore_mismatch = None;
        self.last_delivered = None;
        self.last_uncompared = None;
        self.absent_since = None;
        *self.history.write() = History::default();
        *self.history.recent.lock() = RecentResponses::default();
        self.differences = Differences::default();
        self.forget_candidates();
        self.publish();
    }

    fn forget_candidates(&mut self) {
        self.findings.lock().take_unrecorded_calls();
        self.candidates = Candidates::default();
        self.restored_digest = None;
    }

    fn withdraw_mismatch(&mut self) {
        self.findings.update(|findings| findings.suspicion = None);
        self.reported_mismatch = None;
    }
}
