//! What one agent knows about its class's revisions, and what follows from that for the agent. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::code::{Code, CodeGate};
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::resync::{Resync, ResyncFailure};
use decree_wire::rollout::{Role, Rollout, RolloutReport, StateSharing};
use tokio::time::Instant;

use super::resync_state::{Attempt, ResyncState};
use crate::protocol::note::{HandoverNote, Note, Offer, Presence};
use crate::protocol::revisions::{OpenHandover, Phase, Revisions, StoredRevisions};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::snapshot::manifest::{Lineage, Manifest};

mod preparation;

use preparation::PreparationState;

/// How long an agent that a handover depends on may stay silent.
const LEASE: Duration = Duration::from_secs(10);
/// The wait after the first aborted handover, which doubles up to the maximum.
const MIN_BACKOFF_MS: i64 = 10_000;
const MAX_BACKOFF_MS: i64 = 600_000;
/// Limit on the active agents that are remembered.
const MAX_PEERS: usize = 256;

/// Who this agent is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Participant {
    /// The pod's name.
    pub(crate) agent: String,
    pub(crate) uid: String,
    pub(crate) class: String,
    pub(crate) revision: String,
    pub(crate) code: Code,
    /// Where it accepts forwarded requests.
    pub(crate) address: Option<String>,
    /// Where the engine's own log starts. The revisions of imported entries are another engine's.
    pub(crate) first_position: Position,
}

/// Whose state the agent's application holds, or is about to get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Holding {
    #[default]
    Nothing,
    /// That of the handover with this `Begin` entry, or of the time before the first.
    StateOf(Option<Position>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Shutdown {
    #[default]
    Running,
    Leaving,
    /// The class has saved its final snapshot, so this agent must apply nothing more.
    Left,
}

/// The configuration of the [gate](super::gate) for other code, and whether this agent has passed it.
#[derive(Debug, Default)]
pub(super) struct Gate {
    pub(super) configuration: Option<CodeGate>,
    pub(super) is_waiting: bool,
    pub(super) has_passed: bool,
    /// The agent has been waiting for a handover, and may have passed only because the class hands over.
    pub(super) was_standby: bool,
}

#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) own: Participant,
    pub(crate) rollout: Option<Rollout>,
    pub(crate) sharing: Option<StateSharing>,
    pub(super) gate: Gate,
    pub(crate) revisions: Revisions,
    /// The first entry that `revisions` does not cover. It is never behind the replica.
    pub(crate) next: Position,
    pub(crate) holding: Holding,
    /// A snapshot or an offer shows that the class has used handovers.
    pub(crate) has_history: bool,
    /// The agent has retired, and has not caught up as an active one since. It forwards requests even while it is reset.
    pub(crate) was_retired: bool,
    /// `revisions` cover the log's first settings.
    has_settings: bool,
    /// The `Begin` entry of a resync from this very application, which keeps its state because it has no peer.
    pub(super) provided_for: Option<Position>,
    /// The snapshot of the last prefetch that ran to its end, even if it failed.
    pub(super) prefetched: Option<SnapshotKey>,
    /// The agent is past its prefetch, and is asking for the class.
    pub(super) is_prepared: bool,
    pub(super) preparation: PreparationState,
    pub(super) resync: ResyncState,
    /// The chosen agent of a resync waits for this agent's fitness.
    pub(super) owes_fitness: bool,
    /// The command at which the replica was blocked during the open handover.
    pub(super) blocked_at: Option<Position>,
    /// The last command whose status a history record has. Clients may have seen its outcome.
    last_recorded: Option<Position>,
    pub(super) shutdown: Shutdown,
    /// What each active agent last said about itself, and where.
    pub(super) peers: BTreeMap<String, (Position, Presence)>,
    pub(super) roll_call: Option<Position>,
    /// When this agent learned of the open handover, and last heard from each agent about it.
    opened: Option<(Position, Instant)>,
    heard: BTreeMap<String, Instant>,
}

/// Whether another attempt may follow `count` aborted ones, of which the last ended at `aborted_ms`.
fn has_backed_off(count: u32, aborted_ms: i64, now_ms: i64) -> bool {
    let backoff = (MIN_BACKOFF_MS << (count.clamp(1, 16) - 1)).min(MAX_BACKOFF_MS);
    now_ms.saturating_sub(aborted_ms) >= backoff
}

impl View {
    pub(super) fn new(own: Participant) -> Self {
        Self { next: own.first_position, own, ..Self::default() }
    }

    pub(crate) fn is_used(&self) -> bool {
        self.rollout.is_some()
            || self.sharing.is_some()
            || self.has_history
            || self.gate.is_waiting
            || self.revisions != Revisions::default()
    }

    /// Whether this agent's revision may apply commands.
    pub(crate) fn is_admitted(&self) -> bool {
        self.revisions.admits(&self.own.revision, &self.own.code)
    }

    /// Whether this agent's code may pass the gate.
    pub(super) fn is_code_admitted(&self) -> bool {
        self.gate.has_passed
            || self.gate.configuration.as_ref().is_none_or(|gate| gate.admits(&self.own.code))
    }

    /// The note with which this active agent would name the active revision, if that has no name or an outdated one.
    pub(super) fn claim(&self) -> Option<HandoverNote> {
        let Revisions { is_enabled, active, code, .. } = &self.revisions;
        let revision = self.own.revision.clone();
        if !self.revisions.follows_code() {
            return (*is_enabled && active.revision.is_none()).then_some(HandoverNote::Claim { revision });
        }
        let is_renamed = self.wanted().is_some() && active.revision.as_ref() != Some(&revision);
        let generation = self.wanted().unwrap_or(0);
        (active.revision.is_none() || code.is_none() || is_renamed).then(|| HandoverNote::ClaimCode {
            revision,
            generation,
            code: self.own.code.clone(),
        })
    }

    /// Whether an empty application may get the class's current state now.
    pub(super) fn may_join(&self) -> bool {
        let shares_first_start = self.sharing.as_ref().is_some_and(|sharing| sharing.first_start);
        (self.has_settings || !shares_first_start)
            && self.is_admitted()
            && !self.awaits_resync()
            && !self.must_pass_gate_again()
    }

    /// Whether the class has lost its handovers while this agent was waiting for one, and nothing else admits its code. The
    /// log shows that before the configuration does.
    pub(super) fn must_pass_gate_again(&self) -> bool {
        let Some(gate) = self.gate.configuration.as_ref() else { return false };
        self.gate.was_standby
            && !self.revisions.is_enabled
            && (gate.hands_over || !gate.admits(&self.own.code))
    }

    pub(crate) fn role(&self) -> Role {
        let (Holding::StateOf(began), false) = (self.holding, self.gate.is_waiting) else {
            return Role::Standby;
        };
        let Revisions { began: active, open, .. } = &self.revisions;
        if began == *active && self.is_admitted() && self.shutdown != Shutdown::Left {
            Role::Active
        } else if began <= *active {
            Role::Retired
        } else if open.as_ref().is_some_and(|open| Some(open.begin) == began) {
            Role::Incoming
        } else {
            Role::Standby
        }
    }

    /// The first position that the replica must not process now.
    pub(crate) fn limit(&self) -> Option<Position> {
        match (self.role(), &self.revisions.open) {
            (Role::Active, None) => None,
            (Role::Active, Some(open)) => {
                // An agent that missed the roll call must not pass the position that the others have agreed on.
                let promised = open.stop_of(&self.own.agent).unwrap_or(open.last_position()).next();
                Some(self.blocked_at.map_or(promised, |blocked| blocked.min(promised)))
            }
            (Role::Incoming, Some(open)) if matches!(open.phase, Phase::Replaying | Phase::Starting(_)) => {
                Some(open.last_position().next())
            }
            _ => Some(Position(0)),
        }
    }

    /// Whether a replica that waits at a command must stop waiting, to vote or to retire.
    pub(crate) fn is_interrupted(&self) -> bool {
        match self.role() {
            Role::Active => self.blocked_at.is_some(),
            role => role != Role::Incoming,
        }
    }

    /// The handover with this `Begin` entry, until it ends.
    pub(crate) fn open(&self, begin: Position) -> Option<&OpenHandover> {
        self.revisions.open.as_ref().filter(|open| open.begin == begin)
    }

    /// The open handover, if it is to this agent.
    pub(crate) fn incoming(&self) -> Option<&OpenHandover> {
        if self.role() == Role::Incoming { self.revisions.open.as_ref() } else { None }
    }

    /// The generation under which this agent's revision is wanted, if it is.
    pub(crate) fn wanted(&self) -> Option<u64> {
        let rollout =
            self.rollout.as_ref().filter(|rollout| rollout.wanted.as_ref() == Some(&self.own.revision))?;
        let is_newer = rollout.generation > self.revisions.generation;
        (is_newer && !self.is_leaving()).then_some(rollout.generation)
    }

    /// Whether this agent may be the one that starts a new class. That needs no wanted revision.
    pub(super) fn may_start_class(&self) -> bool {
        let wanted = self.rollout.as_ref().and_then(|rollout| rollout.wanted.as_ref());
        self.revisions.awaited_origin.is_some()
            && wanted.is_none_or(|wanted| *wanted == self.own.revision)
            && !self.is_leaving()
    }

    pub(super) fn set_sharing(&mut self, sharing: Option<StateSharing>) {
        let request = |sharing: &Option<StateSharing>| sharing.as_ref()?.resync.clone();
        if request(&sharing) != request(&self.sharing) {
            self.resync.attempt = Attempt::after(self.revisions.resync_failure.clone());
        }
        self.sharing = sharing;
    }

    /// The pending offer of another agent, if this one could take it.
    pub(super) fn offer(&self) -> Option<&Offer> {
        self.resync.offer().filter(|offer| {
            offer.after == self.revisions.changed
                && Some(&offer.request) == self.requested_resync()
                && self.could_verify(&offer.request)
                && !self.is_leaving()
        })
    }

    fn could_verify(&self, request: &Resync) -> bool {
        request.pod != self.own.agent && self.is_admitted()
    }

    /// Whether an empty application should wait for a resync's snapshot, and not for a state that is about to be replaced.
    pub(super) fn awaits_resync(&self) -> bool {
        let open = self.revisions.tentative_resync().and_then(|open| open.request.plain_resync());
        self.offer().is_some() || open.is_some_and(|request| self.could_verify(request))
    }

    /// Gives up this agent's state if an offer names it as the verifier. Returns whether it did.
    pub(super) fn become_verifier(&mut self) -> bool {
        let is_named = self.offer().is_some_and(|offer| offer.verifier.as_ref() == Some(&self.own.agent));
        let is_due = is_named && self.role() == Role::Active;
        if is_due {
            self.holding = Holding::Nothing;
            self.was_retired = true;
        }
        is_due
    }

    /// The resync that was the latest activation, if one was.
    pub(super) fn last_resync(&self) -> Option<&Resync> {
        let resynced = self.revisions.resynced.as_ref()?;
        (Some(resynced.position) == self.revisions.began).then_some(&resynced.request)
    }

    /// Whether this agent has provided a resync's state, and must not restart until another one serves.
    pub(super) fn restarts_last(&self) -> bool {
        self.role() == Role::Retired
            && self.resync.relieved != self.revisions.began
            && self.last_resync().is_some_and(|request| request.uid == self.own.uid && !request.with_release)
    }

    /// The configured request for a resync, until that or a handover has completed.
    pub(super) fn requested_resync(&self) -> Option<&Resync> {
        let request = self.sharing.as_ref()?.resync.as_ref()?;
        (request.activation == self.revisions.active.number).then_some(request)
    }

    /// That request, if the next handover must carry it out.
    pub(super) fn resync_for_release(&self) -> Option<&Resync> {
        self.requested_resync().filter(|request| request.with_release)
    }

    /// The request that the open handover carries out.
    pub(super) fn open_resync(&self) -> Option<&Resync> {
        self.revisions.open.as_ref()?.request.resync.as_ref()
    }

    /// The aborted attempts at `request`, if there has been one since it was made.
    pub(super) fn failure_of(&self, request: &Resync) -> Option<&ResyncFailure> {
        let is_new = self.revisions.resync_failure != self.resync.attempt.earlier_failure;
        self.revisions.resync_failure.as_ref().filter(|failure| is_new && failure.request == *request)
    }

    /// Whether this agent must be reset if it is retired, because its revision is wanted or active again.
    pub(crate) fn is_needed(&self) -> bool {
        let forwarder = self.rollout.as_ref().and_then(|rollout| rollout.forwarder.as_ref());
        let is_active = self.is_admitted() && !self.is_leaving();
        forwarder != Some(&self.own.agent) && (self.wanted().is_some() || is_active) && !self.restarts_last()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.shutdown != Shutdown::Running
    }

    /// Whether this agent should ask for the class now.
    pub(crate) fn is_due(&self, now_ms: i64) -> bool {
        if self.offer().is_some() {
            return true;
        }
        let failure = self.revisions.failure.as_ref().filter(|last| last.revision == self.own.revision);
        // Without an active agent, a longer wait would only prolong the outage.
        let count = |count: u32| if self.revisions.failed_in_replay { 1 } else { count };
        let has_waited = failure.is_none_or(|last| has_backed_off(count(last.count), last.time, now_ms));
        // It may remove the cause of the earlier aborts.
        let has_new_resync =
            self.resync_for_release().is_some_and(|request| self.failure_of(request).is_none());
        (self.wanted().is_some() || self.may_start_class())
            && !self.is_admitted()
            && self.revisions.open.is_none()
            && (has_waited || has_new_resync)
    }

    /// The oldest snapshot that the replica may start from. `None` if it may replay the whole log.
    pub(crate) fn origin(&self) -> Option<Position> {
        match self.incoming() {
            Some(OpenHandover { phase: Phase::Loading(position), .. }) => Some(*position),
            _ => self.revisions.active.origin,
        }
    }

    /// The snapshot that this agent needs to take its class over.
    pub(crate) fn awaited_snapshot(&self) -> Option<SnapshotKey> {
        let position = match self.incoming()?.phase {
            Phase::Loading(position) => position,
            _ => self.revisions.final_snapshot?,
        };
        Some(self.revisions.outgoing_snapshot(position))
    }

    pub(crate) fn may_restore(&self, manifest: &Manifest) -> bool {
        if self.incoming().is_some_and(|open| open.request.is_tentative) {
            return Some(manifest.key()) == self.awaited_snapshot();
        }
        let position = Some(manifest.id.position);
        let began = self.stored_in(manifest).and_then(|stored| stored.began);
        let is_descendant = position > self.origin() && began == self.revisions.began;
        manifest.key() == self.revisions.snapshot_at(manifest.id.position)
            && (position == self.origin() || is_descendant)
    }

    pub(crate) fn stored_in<'a>(&self, manifest: &'a Manifest) -> Option<&'a StoredRevisions> {
        if manifest.id.position >= self.own.first_position { manifest.revisions.as_deref() } else { None }
    }

    /// What a journal or a snapshot must keep, if anything.
    pub(crate) fn stored(&self, lineage: &Lineage) -> Option<StoredRevisions> {
        let Holding::StateOf(began) = self.holding else { return None };
        (self.revisions != Revisions::default()).then(|| StoredRevisions {
            format: self.revisions.format(),
            revisions: self.revisions.clone(),
            log: lineage.epoch_of(self.revisions.changed).clone(),
            revision: self.own.revision.clone(),
            began,
        })
    }

    /// Continues from a journal or a snapshot that ends before `next`, unless this view is further.
    pub(crate) fn adopt(&mut self, stored: Option<&StoredRevisions>, next: Position) {
        let next = stored.map_or(next, |stored| next.max(stored.revisions.changed.next()));
        if next > self.next {
            self.next = next;
            self.has_settings = true;
            self.revisions = stored.map(|stored| stored.revisions.clone()).unwrap_or_default();
            self.track_open();
        }
    }

    /// Forgets the log, which has lost entries.
    pub(crate) fn rewind(&mut self) {
        let has_history = self.has_history || self.is_used() && !self.gate.is_waiting;
        let rollout = self.rollout.take();
        *self = Self {
            rollout,
            sharing: self.sharing.take(),
            gate: std::mem::take(&mut self.gate),
            has_history,
            holding: self.holding,
            shutdown: self.shutdown,
            ..Self::new(self.own.clone())
        };
    }

    /// Takes an entry, unless it has had it. Returns whether it concerned the revisions.
    pub(super) fn observe(&mut self, entry: &Entry) -> bool {
        if entry.position < self.next {
            return false;
        }
        self.next = entry.position.next();
        self.has_settings |= matches!(entry.body, Body::Control(Control::Settings(_)));
        if let Some(record) = Note::history(&entry.body, &self.own.class)
            && record.first().is_some()
        {
            self.last_recorded = self.last_recorded.max(Some(record.last));
        }
        let note = self.revisions.observe(entry, &self.own.class);
        let is_change = self.revisions.changed == entry.position;
        self.track_open();
        self.resync.expire_offer(entry.log_time);
        if is_change && self.revisions.open.is_none() {
            self.preparation = PreparationState::default();
        }
        let Some((agent, note)) = note else { return is_change };
        let activation = self.revisions.active.number;
        match note {
            HandoverNote::RollCall {} => self.roll_call = Some(entry.position),
            HandoverNote::Prepare { from } if from > self.revisions.changed => {
                self.preparation.observe_request(from, entry.position);
            }
            HandoverNote::Preparing { from, readiness } => {
                self.preparation.observe_reply(agent, from, readiness)
            }
            HandoverNote::Offer(offer) => {
                // The agent must reply even if its configuration does not have the request yet.
                self.has_history = true;
                self.owes_fitness = offer.verifier.is_none() && self.could_verify(&offer.request);
                self.resync.observe_offer(offer, entry.log_time);
            }
            HandoverNote::Fitness(_) if agent == self.own.agent => self.owes_fitness = false,
            HandoverNote::Fitness(fitness) => self.resync.attempt.observe_reply(agent, fitness),
            HandoverNote::Present(presence) if presence.activation == activation => {
                self.peers.insert(agent, (entry.position, presence));
                if self.peers.len() > MAX_PEERS {
                    let oldest = self.peers.values().map(|(at, _)| *at).min();
                    self.peers.retain(|_, (at, _)| Some(*at) > oldest);
                }
            }
            HandoverNote::Activate { begin, address, .. } if is_change => {
                if self.provided_for.take() == Some(begin) {
                    self.holding = Holding::StateOf(Some(begin));
                }
                let presence = Presence {
                    activation,
                    can_vote: true,
                    is_contradicted: false,
                    is_leaving: false,
                    has_long_command: false,
                    address,
                };
                self.peers = [(agent, (entry.position, presence))].into();
                self.roll_call = None;
            }
            HandoverNote::Saved { .. } if is_change && self.revisions.open.is_none() && self.is_leaving() => {
                self.shutdown = Shutdown::Left;
            }
            HandoverNote::Alive { begin } | HandoverNote::Stopped { begin, .. }
                if self.open(begin).is_some() =>
            {
                self.heard.insert(agent, Instant::now());
            }
            _ => {}
        }
        true
    }

    fn track_open(&mut self) {
        let begin = self.revisions.open.as_ref().map(|open| open.begin);
        if self.opened.map(|(known, _)| known) != begin {
            self.opened = begin.map(|begin| (begin, Instant::now()));
            self.blocked_at = None;
            self.heard.clear();
        }
    }

    /// The answers to the roll call at `call`.
    pub(super) fn replies(&self, call: Position) -> Vec<Presence> {
        self.peers.values().filter(|(at, _)| *at > call).map(|(_, presence)| presence.clone()).collect()
    }

    /// Why this agent should abort the open handover, if it should.
    pub(super) fn objection(&self) -> Option<String> {
        let (open, (_, opened)) = self.revisions.open.as_ref().zip(self.opened)?;
        let is_silent = |agent: &String| self.heard.get(agent).unwrap_or(&opened).elapsed() >= LEASE;
        let is_voter = |agent: &&String| **agent != open.agent || open.request.revision.is_none();
        let voters = self.heard.keys().filter(is_voter).filter(|agent| !is_silent(agent)).count();
        let chosen =
            open.request.resync.as_ref().map(|resync| &resync.pod).or(open.request.provider.as_ref());
        let plain_resync = open.request.plain_resync();
        let is_wanted = self.wanted().is_some() || self.may_start_class() || plain_resync.is_some();
        let is_withdrawn =
            plain_resync.is_some() && (plain_resync != self.requested_resync() || self.is_leaving());
        let timeout = self.timeout();
        Some(match &open.phase {
            _ if is_silent(&open.agent) => format!("pod {} stopped responding", open.agent),
            _ if self.role() == Role::Incoming && !is_wanted => {
                format!("pod {} is stopping, or its revision is no longer wanted", open.agent)
            }
            _ if self.role() == Role::Incoming && is_withdrawn => {
                format!("pod {} is stopping, or the request was withdrawn", open.agent)
            }
            Phase::Replaying if self.role() == Role::Active => {
                "a pod of the active revision is running".into()
            }
            // Nothing waits for it that could otherwise continue.
            Phase::Replaying => return None,
            Phase::Saving(agent, _) if is_silent(agent) => format!("pod {agent} stopped responding"),
            Phase::Stopping if let Some(pod) = chosen.filter(|pod| is_silent(pod)) => {
                format!("pod {pod} does not respond, or is not active")
            }
            Phase::Stopping if opened.elapsed() >= LEASE && voters * 2 <= open.request.voters => {
                "the active pods stopped responding".into()
            }
            _ if opened.elapsed() >= timeout => {
                format!("it was still in step {:?} after the rollout.timeout of {timeout:?}", open.step())
            }
            _ => return None,
        })
    }

    /// Why this handover must not take effect, if it would give the new revision a command that the old one has applied.
    ///
    /// Blocked agents stop before their command. In a replay, that command and later ones may already be acknowledged.
    pub(super) fn objection_to_position(&self, begin: Position) -> Option<String> {
        let open = self.open(begin).filter(|open| open.request.revision.is_some())?;
        let (Phase::Saving(_, position) | Phase::Loading(position)) = open.phase else { return None };
        (self.last_recorded > Some(position)).then(|| {
            format!(
                "the class is blocked at position {}, which a pod has applied before. Delete the halted pods, or \
                 release the fix with rollout.strategy: Replay",
                position.next()
            )
        })
    }

    /// The class's `rollout.timeout`.
    pub(super) fn timeout(&self) -> Duration {
        let of_rollout = self.rollout.as_ref().map(|rollout| rollout.timeout_ms);
        let of_sharing = self.sharing.as_ref().map(|sharing| sharing.timeout_ms);
        Duration::from_millis(of_rollout.or(of_sharing).unwrap_or_else(|| Rollout::default().timeout_ms))
    }

    pub(super) fn report(&self) -> RolloutReport {
        let Revisions { changed, active, open, failure, resynced, .. } = self.revisions.clone();
        RolloutReport {
            revision: self.own.revision.clone(),
            role: self.role(),
            prepared: self.is_prepared,
            changed,
            active,
            failure,
            chosen: self.open_resync().map(|resync| resync.pod.clone()),
            resynced,
            resync_failure: self
                .requested_resync()
                .and_then(|request| self.resync.attempt.refusal.as_ref().or(self.failure_of(request)))
                .cloned(),
            step: open.as_ref().map(OpenHandover::step),
            incoming: open.and_then(|open| open.request.revision),
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::code::CodeSettings;

    use super::*;

    #[test]
    fn a_standby_agent_meets_the_gate_once_its_class_has_no_handovers() {
        let code = |image: &str| Code { parts: [("image".into(), image.into())].into(), template: None };
        let settings =
            CodeSettings { recorded: Some(code("old")), ignore: Vec::new(), every_revision: false };
        let gate = CodeGate { settings: Some(settings), hands_over: true, accepted: Vec::new() };
        let mut view = View::new(Participant { code: code("new"), ..Participant::default() });
        view.gate = Gate { configuration: Some(gate.clone()), was_standby: true, ..Gate::default() };
        assert!(!view.may_join(), "the configuration still says that the class hands over");
        let gate = CodeGate { hands_over: false, ..gate };
        view.gate.configuration = Some(gate.clone());
        assert!(!view.may_join());
        view.gate.configuration = Some(CodeGate { accepted: vec![code("new").name()], ..gate });
        assert!(view.may_join());
    }
}
