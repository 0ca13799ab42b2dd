//! Decides whether this agent leaves its Service because of its lag. No I/O.
//!
//! Agents cannot read each other's heartbeats, so they compare through notes in the log. An agent whose lag is above
//! `maxLag` says so, and those that keep up reply when their replicas reach that note. Only replies make an agent
//! unready, and there are none in a shared outage.
//!
//! On Kafka and Pulsar, an agent that lacks a write or has diverged appends the same note to find out whether another can
//! serve.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use tokio::time::Instant;

use crate::protocol::rank::{Rank, Ranked};

/// The shortest interval between an agent's notes.
pub(crate) const NOTE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while no agent keeps up. The log cannot be trimmed then, so it must grow slowly.
const OUTAGE_NOTE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a note counts.
const NOTE_TTL: Duration = Duration::from_secs(5);
/// How long half of the class must keep up. Every other lagging agent appends a note within this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Limit on the agents that are counted, well above the size of any class.
const MAX_PEERS: usize = 4096;

/// What an agent knows about the rest of its class. Empty unless it asks.
#[derive(Debug, Default)]
pub(crate) struct PeerLag {
    /// By pod, whether its last note said that it keeps up, and when that was read.
    peers: BTreeMap<String, (bool, Instant)>,
    /// By pod, the rank of an agent that has diverged but can serve, and when that was read.
    ranks: BTreeMap<String, (Rank, Instant)>,
    /// Since when at least half of the class has kept up.
    outpaced_since: Option<Instant>,
    /// Whether this agent asks although its own lag is within the limit.
    is_within_limit: bool,
}

impl PeerLag {
    /// Records another agent's note.
    pub(crate) fn observe(&mut self, pod: String, keeps_up: bool, now: Instant) {
        self.peers.retain(|_, (_, read)| now < *read + NOTE_TTL);
        let since = if self.half_keeps_up(now) { self.outpaced_since } else { None };
        if self.peers.len() < MAX_PEERS || self.peers.contains_key(&pod) {
            self.peers.insert(pod, (keeps_up, now));
        }
        self.outpaced_since = self.half_keeps_up(now).then_some(since.unwrap_or(now));
    }

    /// Records that another agent has diverged, but can serve.
    pub(crate) fn observe_rank(&mut self, pod: String, rank: Rank, now: Instant) {
        self.ranks.retain(|_, (_, read)| now < *read + NOTE_TTL);
        if self.ranks.len() < MAX_PEERS {
            self.ranks.insert(pod, (rank, now));
        }
    }

    /// Whether an agent that ranks before the `own` one has recently said that it can serve.
    pub(crate) fn has_substitute(&self, own: Ranked<'_>, now: Instant) -> bool {
        self.any_keeps_up(now) || self.ranked(now).any(|other| other < own)
    }

    fn ranked(&self, now: Instant) -> impl Iterator<Item = Ranked<'_>> {
        let recent = self.ranks.iter().filter(move |(_, (_, read))| now < *read + NOTE_TTL);
        recent.map(|(pod, (rank, _))| Ranked { rank: *rank, pod })
    }

    pub(crate) fn set_within_limit(&mut self, is_within_limit: bool) {
        self.is_within_limit = is_within_limit;
    }

    /// Whether another agent has recently said that it keeps up.
    fn any_keeps_up(&self, now: Instant) -> bool {
        self.count(true, now) > 0
    }

    /// The interval at which this agent repeats its notes. One that `offers` to serve does so for as long as others ask.
    pub(crate) fn note_interval(&self, offers: bool, now: Instant) -> Duration {
        let is_asked = offers && self.count(false, now) > 0;
        if is_asked || self.any_keeps_up(now) || self.ranked(now).next().is_some() {
            NOTE_INTERVAL
        } else {
            OUTAGE_NOTE_INTERVAL
        }
    }

    /// Why this agent is not ready, if its lag is a reason.
    pub(crate) fn trouble(&self, now: Instant) -> Option<Trouble> {
        let is_outpaced = now >= self.outpaced_since? + SETTLE_TIME && self.half_keeps_up(now);
        (is_outpaced && !self.is_within_limit).then(|| Trouble {
            reason: reason::LAGGING.into(),
            message: "This agent's lag is above spec.failureDetection.maxLag while at least half of its class keeps \
                      up. It is not ready until it catches up. Check whether its application is frozen or short of CPU."
                .into(),
        })
    }

    fn half_keeps_up(&self, now: Instant) -> bool {
        // Strictly more, because this agent lags too.
        self.count(true, now) > self.count(false, now)
    }

    fn count(&self, keeps_up: bool, now: Instant) -> usize {
        self.peers.values().filter(|(said, read)| *said == keeps_up && now < *read + NOTE_TTL).count()
    }
}

/// Whether an agent that keeps up should say so, `elapsed` after its replica last passed a lagging agent's note. The
/// replica reaches the next such note only after its own `lag`, so the replies must continue for that long.
pub(crate) fn owes_reply(elapsed: Duration, lag: Duration) -> bool {
    elapsed.saturating_sub(lag) < 2 * NOTE_INTERVAL
}

#[cfg(test)]
mod tests {
    use super::*;

    fn among(others: &[bool], now: Instant) -> PeerLag {
        let mut peers = PeerLag::default();
        for (pod, keeps_up) in others.iter().enumerate() {
            peers.observe(pod.to_string(), *keeps_up, now);
        }
        peers
    }

    #[test]
    fn a_lagging_agent_is_unready_only_while_half_of_its_class_keeps_up() {
        let now = Instant::now();
        let is_unready = |others: &[bool]| among(others, now).trouble(now + SETTLE_TIME).is_some();
        assert!(is_unready(&[true]) && is_unready(&[true, true]) && is_unready(&[true, false, true]));
        assert!(!is_unready(&[]) && !is_unready(&[false, false]) && !is_unready(&[true, false]));
    }

    #[test]
    fn other_lagging_agents_have_time_to_be_counted() {
        let now = Instant::now();
        let mut peers = among(&[true], now);
        assert_eq!(peers.trouble(now + NOTE_INTERVAL), None);
        peers.observe("late".into(), false, now + NOTE_INTERVAL);
        assert_eq!(peers.trouble(now + SETTLE_TIME), None);
    }

    #[test]
    fn only_the_last_note_of_each_agent_counts() {
        let now = Instant::now();
        let mut peers = among(&[true], now);
        let later = now + SETTLE_TIME;
        peers.observe("0".into(), true, later);
        assert_eq!(peers.trouble(later).unwrap().reason, "Lagging");
        peers.observe("0".into(), false, later);
        assert_eq!(peers.trouble(later), None);
    }

    #[test]
    fn without_replies_the_agent_is_ready_again_and_appends_fewer_notes() {
        let now = Instant::now();
        let mut peers = among(&[true, true], now);
        let later = now + NOTE_TTL;
        assert_eq!((peers.trouble(later), peers.note_interval(false, later)), (None, OUTAGE_NOTE_INTERVAL));
        peers.observe("0".into(), true, later);
        assert_eq!((peers.trouble(later), peers.note_interval(false, later)), (None, NOTE_INTERVAL));
        assert!(peers.trouble(later + SETTLE_TIME).is_some());
    }

    #[test]
    fn replies_continue_until_the_replica_can_have_reached_the_next_note() {
        let owes = |elapsed, lag| owes_reply(Duration::from_secs(elapsed), Duration::from_secs(lag));
        assert!(owes(1, 0) && owes(31, 30));
        assert!(!owes(2, 0) && !owes(32, 30));
    }
}
