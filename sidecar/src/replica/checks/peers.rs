//! Compares the application with every vote of another agent in the log, and keeps its [dispute](crate::replica::dispute).
//!
//! History records, ballots, snapshot rounds and handovers all carry votes. They leave gaps: an idle class appends none,
//! and few have the state. Agents fill those with [`Comparison`] notes.
//!
//! Heartbeats reach only the operator, so an agent also appends each new state hash for the other agents to compare.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::control::Control;
use decree_wire::document::skips::Skips;
use decree_wire::entry::Body;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::sync::watch;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::check::{Checked, Transition};
use crate::protocol::note::{Comparison, Content, HandoverNote, Note};
use crate::protocol::vote::{CheckContext, Standing, Vote};
use crate::replica::core::applied::Applied;
use crate::replica::diagnosis;
use crate::replica::dispute::timeline::{Span, Timeline};
use crate::replica::dispute::witnesses::{Confirmation, Witnesses};
use crate::replica::dispute::{Aspect, Dispute, MAX_PEERS, Peers, Point};
use crate::replica::history::SharedHistory;
use crate::replica::journal::{Error, FindingStore};
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::schema::ApplyResult;
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;

/// Bounds of the pause between a disputed agent's requests for votes.
const MIN_ASK_INTERVAL: Duration = Duration::from_secs(5);
const MAX_ASK_INTERVAL: Duration = Duration::from_secs(300);
/// The agents of a majority are disputed too, until they have read each other's votes.
const REPORT_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct PeerCheck {
    /// The pod's name.
    agent: String,
    skips: watch::Receiver<Skips>,
    history: Arc<SharedHistory>,
    store: Arc<dyn FindingStore>,
    findings: Writer<Findings>,
    instance: Instance,
    /// Whether replayed votes can dispute the instance. They do if it was running when they were cast, or if its
    /// predecessor was disputed. Otherwise they may be from an earlier version, and only lead to a request for new ones.
    counts_replayed_votes: bool,
}

/// What a rebuild, a resync or a reset of the digests discards.
#[derive(Debug, Default)]
struct Instance {
    timeline: Timeline,
    peers: Peers,
    witnesses: Witnesses,
    /// What the instance's own checks have found, and the schemas at the last one.
    standing: Standing,
    schema: u32,
    /// The votes with a state that this agent may yet hash, by the start of their span and by agent.
    state_votes: BTreeMap<(Position, String), PeerVote>,
    /// The digest with which the sidecar restarted. It cannot compare votes on earlier positions.
    resumed_digest: Option<u32>,
    /// Where the previous sidecar process left this instance. Its state hashes up to there survive only as votes in the log.
    resumed_at: Option<Position>,
    /// From each skipped command to the log's end at that skip. A vote in one of them may be from an agent that had
    /// applied that command, and has been deleted since. Merged, they would hide every vote while skips keep coming.
    before_skips: Vec<Range<Position>>,
    /// The dispute in the journal, and since when this process has known of one.
    dispute: Option<Dispute>,
    disputed_since: Option<Instant>,
    must_ask: bool,
    must_reply: bool,
    /// When this agent last asked because of a dispute or a warning, and how long it pauses from then.
    backoff: Option<(Instant, Duration)>,
    had_support: bool,
}

#[derive(Clone, Debug)]
struct PeerVote {
    vote: Vote,
    standing: Option<Standing>,
    /// Otherwise a difference only leads to a request for new votes.
    can_dispute: bool,
}

impl Instance {
    fn compare(&mut self, agent: &str, position: Position, cast: &PeerVote) {
        let vote = &cast.vote;
        let Some(digest) = vote.digest_prefix() else { return };
        let Some(span) = self.timeline.span_of(position) else {
            self.must_ask |= self.resumed_digest.take_if(|resumed| *resumed != digest).is_some();
            return;
        };
        let own = self.timeline.vote(span);
        let (aspect, difference) = match own.states(vote) {
            _ if digest != span.digest => (Aspect::Digest, Some(digest.into())),
            Some((own, other)) => (Aspect::State, (own != other).then(|| xxh3_64(other.as_bytes()))),
            None => (Aspect::Digest, None),
        };
        let point = Point { position: span.start, aspect };
        if difference.is_some() {
            self.witnesses.differ(agent);
        } else if aspect == Aspect::State {
            self.witnesses.agree(agent, span.start, cast.standing);
        }
        match difference {
            None => self.peers.agree(agent, point),
            Some(value) if cast.can_dispute => self.peers.differ(agent, point, value),
            Some(_) => self.must_ask = true,
        }
    }

    fn keep_state_vote(&mut self, agent: &str, position: Position, vote: PeerVote) {
        let start = self.timeline.span_of(position).map_or(position, |span| span.start);
        self.state_votes.insert((start, agent.to_owned()), vote);
        self.state_votes
            .retain(|(start, _), _| self.timeline.may_get_state(*start) || Some(*start) <= self.resumed_at);
        if self.state_votes.len() > 2 * MAX_PEERS {
            self.state_votes.pop_last();
        }
    }

    /// Compares the votes that have waited for the state of the span that begins at `start`.
    fn compare_waiting(&mut self, start: Position) {
        for ((position, agent), cast) in self.state_votes.clone() {
            if position == start {
                self.compare(&agent, start, &cast);
            }
        }
    }

    /// Takes this agent's own vote from the log, if the previous sidecar process cast it.
    fn recall(&mut self, position: Position, vote: &Vote) {
        if Some(position) <= self.resumed_at && self.timeline.recall(position, vote) {
            self.compare_waiting(position);
        }
    }

    /// Whether to ask the other agents for their votes now.
    fn take_request(&mut self) -> bool {
        let has_support = self.peers.has_support();
        let has_new_support = !std::mem::replace(&mut self.had_support, has_support) && has_support;
        let needs_votes = self.dispute.is_some() || self.standing.has_warning();
        if !needs_votes || has_new_support {
            self.backoff = None;
        }
        if needs_votes && self.backoff.is_none_or(|(since, pause)| since.elapsed() >= pause) {
            let pause = self.backoff.map_or(MIN_ASK_INTERVAL, |(_, pause)| MAX_ASK_INTERVAL.min(pause * 2));
            self.backoff = Some((Instant::now(), pause));
            self.must_ask = true;
        }
        std::mem::take(&mut self.must_ask)
    }
}

/// The agent, the position and the vote, if the entry has one for this class.
pub(super) fn vote_in(applied: &Applied) -> Option<(&str, Position, Vote)> {
    if let Body::Control(Control::Snapshot(SnapshotEntry { class, agent, step })) = applied.entry.body()
        && let Step::Digest { round, hash } = step
        && *class == applied.entry.role.class
    {
        return Some((agent, *round, Vote(hash.clone())));
    }
    let Note { agent, content, .. } = applied.note.as_ref()?;
    let (position, vote) = match content {
        Content::History(record) => (record.last, Vote::of_prefix(record.digest?)),
        Content::Ballot(ballot) => {
            let vote = ballot.vote?;
            (Position(vote.next.0.checked_sub(1)?), Vote::of_prefix(vote.digest))
        }
        Content::Handover(HandoverNote::Stopped { position, vote, .. })
        | Content::Comparison(Comparison { position, vote, .. }) => (*position, Vote(vote.clone())),
        _ => return None,
    };
    Some((agent, position, vote))
}

impl Observer for PeerCheck {
    fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        let entry = &applied.entry;
        if entry.resets_digest() {
            self.start_over();
        }
        // Replayed votes may be from agents that applied the command.
        self.counts_replayed_votes &= applied.result != Some(ApplyResult::Skipped);
        // Settings can change what a state's hash covers.
        let may_change_state =
            matches!(applied.result, Some(ApplyResult::Applied(_))) || entry.new_settings.is_some();
        let instance = &mut self.instance;
        instance.timeline.advance(entry.position(), applied.chain.prefix(), may_change_state);

        let Some((agent, position, vote)) = vote_in(applied) else { return Ok(()) };
        let (asks, check) = match applied.note.as_ref().map(|note| &note.content) {
            Some(Content::Comparison(Comparison { asks, check, .. })) => (*asks, *check),
            _ => (false, None),
        };
        if agent != self.agent {
            instance.must_reply |= asks;
            instance.witnesses.heard(agent);
            instance.before_skips.retain(|range| entry.position() < range.end);
            let predates_skip = instance.before_skips.iter().any(|range| range.contains(&position));
            let can_dispute = (is_live || self.counts_replayed_votes) && !predates_skip;
            let cast = PeerVote { vote, standing: check.map(|check| check.standing), can_dispute };
            instance.compare(agent, position, &cast);
            if cast.vote.has_state() {
                instance.keep_state_vote(agent, position, cast);
            }
        } else {
            instance.recall(position, &vote);
            if asks && is_live {
                instance.peers.asked();
                instance.witnesses.asked();
            }
        }
        self.save()
    }

    fn reset(&mut self, reset: Reset<'_>) {
        match reset {
            Reset::Empty => {
                self.counts_replayed_votes = self.instance.dispute.is_some();
                self.start_over();
            }
            Reset::Restored(_) => self.ignore_earlier_votes(),
            Reset::Resumed(current) => {
                let Some(position) = current.checkpoint.position() else { return };
                let digest = current.checkpoint.chain.prefix();
                // The rest of an interrupted replay may have the votes of agents that applied a skipped command.
                let is_replaying = !current.checkpoint.reached || current.checkpoint.rebuilding;
                let has_skipped = current.settings.skips_up_to(&self.skips.borrow(), position) > 0;
                self.counts_replayed_votes = !(is_replaying && has_skipped);
                self.instance.resumed_digest = Some(digest);
                // In a replay, votes under this pod's name may be those of an earlier instance.
                self.instance.resumed_at = (!is_replaying).then_some(position);
                self.instance.timeline.advance(position, digest, true);
            }
        }
    }
}

impl PeerCheck {
    pub(crate) fn new(
        agent: String,
        skips: watch::Receiver<Skips>,
        history: Arc<SharedHistory>,
        store: Arc<dyn FindingStore>,
        findings: Writer<Findings>,
    ) -> Self {
        Self {
            agent,
            skips,
            history,
            store,
            findings,
            instance: Instance::default(),
            counts_replayed_votes: false,
        }
    }

    /// Continues the dispute that the previous sidecar process stored.
    pub(crate) fn resume(&mut self, dispute: Option<Dispute>) {
        self.instance.peers = Peers::new(dispute.clone());
        self.publish(dispute);
    }

    /// Compares only votes on later entries. Those on a snapshot's own position may be from another revision, or from agents
    /// that a resync replaced.
    pub(crate) fn ignore_earlier_votes(&mut self) {
        self.instance.timeline = Timeline::default();
        self.instance.resumed_at = None;
    }

    /// Notes that the replica skips `command` while the log ends before `end`.
    pub(crate) fn skip(&mut self, command: Position, end: Position) {
        self.instance.before_skips.push(command..end);
    }

    /// Notes that the state after the last entry is being hashed.
    pub(crate) fn begin_check(&mut self) {
        self.instance.timeline.begin_check();
    }

    /// Takes what the instance's own checks have found. The other agents learn when a warning ends.
    pub(super) fn set_standing(&mut self, standing: Standing) {
        let instance = &mut self.instance;
        let before = std::mem::replace(&mut instance.standing, standing);
        if !standing.has_warning() {
            instance.witnesses.rest();
            instance.must_reply |= before.has_warning();
        }
    }

    /// Takes the result of a state check, and tells the other agents if it is new.
    pub(super) fn state_checked(&mut self, found: &StateHash, checked: &Checked) -> Result<(), Error> {
        let instance = &mut self.instance;
        instance.schema = checked.outline.schema_sum();
        let Some(span) = instance.timeline.span_of(found.position) else { return Ok(()) };
        if !instance.timeline.set_state(span, &found.path, &found.hash) {
            return Ok(());
        }
        let has_changed = matches!(checked.transition, Transition::Changed { .. });
        if has_changed {
            instance.peers.state_changed(&self.agent, span.start);
            instance.witnesses.state_changed(span.start);
        } else if checked.transition == Transition::Returned && instance.standing != Standing::Changed {
            instance.peers.change_ended(&self.agent);
        }
        instance.compare_waiting(span.start);
        self.save()?;
        // The requests for votes announce a change. They back off, so a state with a timestamp cannot fill the log.
        if !has_changed {
            self.announce(found.position, span, false);
        }
        Ok(())
    }

    /// Who shares this instance's state, unless it is in a dispute with another agent.
    pub(super) fn confirmation(&self) -> Option<Confirmation> {
        if self.instance.peers.differs_from_others(&self.agent) {
            return None;
        }
        self.instance.witnesses.confirmation()
    }

    /// Ends the instance's dispute with its own earlier state.
    pub(super) fn accept_change(&mut self) -> Result<(), Error> {
        self.instance.peers.change_ended(&self.agent);
        self.save()
    }

    fn announce(&self, position: Position, span: Span, asks: bool) {
        let instance = &self.instance;
        let vote = instance.timeline.vote(span);
        let standing = match instance.standing {
            Standing::Sound if instance.dispute.is_some() => Standing::Disputed,
            standing => standing,
        };
        let check =
            vote.has_state().then_some(CheckContext { since: span.start, standing, schema: instance.schema });
        self.history.announce(position, vote, check, asks);
    }

    /// Asks for votes, answers requests, and reports a lasting dispute. The replica has caught up, and is at `position`.
    pub(crate) fn poll(&mut self, position: Position, has_state_check: bool) {
        let instance = &mut self.instance;
        instance.peers.has_state_check = has_state_check;
        let Some(span) = instance.timeline.span_of(position) else { return };
        let asks = instance.take_request();
        if std::mem::take(&mut instance.must_reply) || asks {
            self.announce(position, span, asks);
        }
        if self.instance.disputed_since.is_some_and(|since| since.elapsed() >= REPORT_DELAY)
            && let Some(dispute) = &self.instance.dispute
        {
            self.findings.update(|findings| findings.warn(diagnosis::disputed(&self.agent, dispute)));
        }
    }

    /// A clause that says why this agent may not speak for its class alone, if it may not.
    pub(crate) fn objection(&self) -> Option<String> {
        self.instance.dispute.as_ref().map(|dispute| diagnosis::unconfirmed(&self.agent, dispute))
    }

    /// Ends the dispute, because the class continues from one chosen state.
    pub(crate) fn forget(&mut self) -> Result<(), Error> {
        if self.instance.dispute.is_some() {
            self.store.save_dispute(None)?;
        }
        self.start_over();
        Ok(())
    }

    /// The journal has already deleted the dispute.
    fn start_over(&mut self) {
        self.instance = Instance::default();
        *self.history.comparison.lock() = None;
        self.publish(None);
    }

    fn save(&mut self) -> Result<(), Error> {
        let dispute = self.instance.peers.dispute();
        if dispute != self.instance.dispute {
            self.store.save_dispute(dispute.as_ref())?;
            self.publish(dispute);
        }
        Ok(())
    }

    fn publish(&mut self, dispute: Option<Dispute>) {
        self.findings.update(|findings| {
            findings.is_disputed = dispute.is_some();
            findings.is_outvoted = dispute.as_ref().is_some_and(|dispute| dispute.is_outvoted);
            if dispute.is_none() {
                findings.clear_warning(reason::DISPUTED);
            }
        });
        let since = self.instance.disputed_since.unwrap_or_else(Instant::now);
        self.instance.disputed_since = dispute.is_some().then_some(since);
        self.instance.dispute = dispute;
    }
}
