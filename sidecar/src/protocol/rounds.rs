//! Follows the snapshot entries of one class in the log, to elect the agent that takes a snapshot and to check its
//! vote against the others. No I/O.
//!
//! ```text
//!   Start (first one wins) ─▶ Digest from every live agent ─▶ Working … ─▶ End
//! ```
//!
//! Once the log is trimmed, a snapshot is the only copy of the earlier commands' effect, so it must come from a correct
//! replica. Every agent therefore appends its digest and state hash at the start entry, and the winner stores its
//! snapshot only if a majority agrees. This needs no operator and works on every backend.
//!
//! Agents that stay silent for 15 seconds are not counted. A lagging agent therefore says regularly that it is behind,
//! or the winner could take its own vote for a majority. An agent that is still hashing its state says so with `Working`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::position::Position;
use decree_wire::snapshot::Step;
use tokio::time::Instant;

use super::vote::{NO_MAJORITY_REMEDY, Vote, blocking_check_error};

/// How long agents wait for a round whose agent has gone silent.
pub(crate) const LEASE: Duration = Duration::from_secs(15);
/// How long to wait for the digests of agents that took part in earlier rounds.
const VOTE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an agent without any other vote waits for agents that say that they are behind.
const BEHIND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for agents that say that they are still hashing.
const HASH_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long to wait for digests if no other agent is known.
const DISCOVERY_TIME: Duration = Duration::from_secs(2);
/// Bounds of the pause between requests that keep losing although no round begins.
const MIN_COLLISION_BACKOFF: Duration = Duration::from_secs(1);
const MAX_COLLISION_BACKOFF: Duration = Duration::from_secs(120);
/// The number of rounds whose digests are kept.
const KEPT_ROUNDS: usize = 3;

/// Commands, their payload bytes, and how long their delivery took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) commands: u64,
    pub(crate) bytes: u64,
    pub(crate) delivery_time: Duration,
}

/// What this agent must do at an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    Nothing,
    /// Append its digest.
    Vote,
    /// Append its digest and capture its state.
    Capture,
    /// Abandon its request, because another agent asked first.
    Abandon,
}

#[derive(Debug, Default)]
pub(crate) struct Rounds {
    /// What the replica has processed since the last stored snapshot, or since it started.
    pub(crate) unsaved: Usage,
    /// The snapshot from which `unsaved` counts, if this process has seen one.
    pub(crate) anchor: Option<Position>,
    /// The token of this process's last request.
    pub(crate) token: Option<String>,
    /// When this process read that the anchor was stored.
    saved_at: Option<Instant>,
    last_start: Option<Position>,
    /// When this agent's last request lost, and how long it pauses from then. `None` once a round begins.
    backoff: Option<(Instant, Duration)>,
    open: Option<Open>,
    /// Votes by round and agent.
    votes: BTreeMap<Position, BTreeMap<String, Vote>>,
    /// The agents that have said that they are behind since shortly before the last round, with the log time at which
    /// they last did, and when that was read.
    behind: BTreeMap<String, (i64, Instant)>,
    /// When each agent last said that it is working on a round, by round.
    working: BTreeMap<Position, BTreeMap<String, Instant>>,
}

#[derive(Debug)]
struct Open {
    round: Position,
    renewed: Instant,
    unsaved: Usage,
}

impl Rounds {
    pub(crate) fn anchored_at(anchor: Option<Position>) -> Self {
        Self { anchor, ..Self::default() }
    }

    pub(crate) fn has_saved_within(&self, period: Duration) -> bool {
        self.saved_at.is_some_and(|time| time.elapsed() < period)
    }

    pub(crate) fn has_voted(&self, round: Position, agent: &str) -> bool {
        self.votes.get(&round).is_some_and(|votes| votes.contains_key(agent))
    }

    /// The round that has started and not ended, even if its lease has expired.
    pub(crate) fn unfinished(&self) -> Option<Position> {
        self.open.as_ref().map(|open| open.round)
    }

    /// Notes that another agent is alive but behind.
    pub(crate) fn observe_behind(&mut self, agent: String, log_time: i64, now: Instant) {
        if self.open.is_none() {
            self.forget_silent_agents(log_time);
        }
        self.behind.insert(agent, (log_time, now));
    }

    /// Forgets the agents that were last behind a while before `log_time`.
    pub(crate) fn forget_silent_agents(&mut self, log_time: i64) {
        self.behind
            .retain(|_, (announced, _)| log_time.saturating_sub(*announced) <= LEASE.as_millis() as i64);
    }

    /// Processes an entry of this agent's class.
    pub(crate) fn observe(&mut self, position: Position, agent: &str, step: &Step, now: Instant) -> Duty {
        match step {
            Step::Start { after, token } => {
                let is_own = self.token.take_if(|own_token| own_token == token).is_some();
                if self.last_start.replace(position) > Some(*after) {
                    return if is_own { self.abandon(now) } else { Duty::Nothing };
                }
                self.backoff = None;
                self.open = Some(Open { round: position, renewed: now, unsaved: self.unsaved });
                return if is_own { Duty::Capture } else { Duty::Vote };
            }
            Step::Digest { round, hash } => {
                self.votes.entry(*round).or_default().insert(agent.to_owned(), Vote(hash.clone()));
                if self.votes.len() > KEPT_ROUNDS {
                    self.votes.pop_first();
                }
            }
            Step::Working { round } => {
                self.working.entry(*round).or_default().insert(agent.to_owned(), now);
                if self.working.len() > KEPT_ROUNDS {
                    self.working.pop_first();
                }
                for open in self.open.iter_mut().filter(|open| open.round == *round) {
                    open.renewed = now;
                }
            }
            Step::End { round, saved } => {
                if let Some(open) = self.open.take_if(|open| open.round == *round)
                    && *saved
                {
                    self.unsaved.commands -= open.unsaved.commands;
                    self.unsaved.bytes -= open.unsaved.bytes;
                    self.unsaved.delivery_time -= open.unsaved.delivery_time;
                    self.anchor = Some(*round);
                    self.saved_at = Some(now);
                }
            }
            Step::Purged => {}
        }
        Duty::Nothing
    }

    /// A request loses to any that its agent had not read, even to one that lost itself. Agents that lag behind the log
    /// would therefore defeat each other forever, unless they pause for longer than their lag.
    fn abandon(&mut self, now: Instant) -> Duty {
        let pause =
            self.backoff.map(|(_, pause)| (pause * 2).clamp(MIN_COLLISION_BACKOFF, MAX_COLLISION_BACKOFF));
        self.backoff = Some((now, pause.unwrap_or_default()));
        Duty::Abandon
    }

    /// Whether this agent may ask to take a snapshot.
    pub(crate) fn may_request(&self, now: Instant) -> bool {
        !self.is_open(now) && self.backoff.is_none_or(|(since, pause)| now >= since + pause)
    }

    /// Whether an agent is working on a snapshot.
    fn is_open(&self, now: Instant) -> bool {
        self.open.as_ref().is_some_and(|open| now < open.renewed + LEASE)
    }

    /// Whether a majority of the class agrees with `agent`'s vote in `round`. Returns `None` to keep waiting.
    ///
    /// The size of the class is estimated from earlier rounds and from the agents that are behind. After the timeout,
    /// only the votes that arrived count, but the agent's own is not enough while another is known to be alive.
    /// An agent that is still hashing extends the timeout.
    pub(crate) fn confirms(
        &self,
        round: Position,
        agent: &str,
        vote: &Vote,
        waited: Duration,
    ) -> Option<Result<(), Unconfirmed>> {
        let others = self.votes.get(&round).into_iter().flatten().filter(|(voter, _)| *voter != agent);
        let received = others.clone().count() + 1;
        let agreeing = others.filter(|(_, other)| other.agrees_with(vote)).count() + 1;
        let is_missing = |other: &str| other != agent && !self.has_voted(round, other);
        let hashing = self.working.get(&round).into_iter().flatten().filter(|(other, _)| is_missing(other));
        let behind = self.behind.iter().map(|(other, (_, read))| (other, read));
        let late = behind.filter(|(other, _)| is_missing(other)).chain(hashing.clone());
        let earlier = self.votes.range(..round).map(|(_, votes)| votes.len()).max().unwrap_or(0);
        if earlier <= 1 && waited < DISCOVERY_TIME {
            return None;
        }
        let late_agents: BTreeSet<_> = late.clone().map(|(other, _)| other).collect();
        let expected = earlier.max(received + late_agents.len());
        if agreeing * 2 > expected {
            return Some(Ok(()));
        }
        if (received - agreeing) * 2 > expected {
            return Some(Err(self.disagreement(round)));
        }
        if waited < VOTE_TIMEOUT {
            return None;
        }
        if hashing.clone().any(|(_, read)| read.elapsed() < LEASE) {
            return (waited >= HASH_TIMEOUT).then_some(Err(Unconfirmed::Alone));
        }
        let last_late_read = if received == 1 { late.map(|(_, read)| *read).max() } else { None };
        match last_late_read {
            Some(read) if read.elapsed() < LEASE && waited < BEHIND_TIMEOUT => None,
            Some(_) => Some(Err(Unconfirmed::Alone)),
            None if agreeing * 2 > received => Some(Ok(())),
            None => Some(Err(self.disagreement(round))),
        }
    }

    /// Whether another agent has cast `agent`'s vote in `round`.
    pub(crate) fn is_seconded(&self, round: Position, agent: &str, vote: &Vote) -> bool {
        self.votes.get(&round).into_iter().flatten().any(|(voter, other)| voter != agent && other == vote)
    }

    /// Why a vote in `round` that most agents do not share is not confirmed.
    fn disagreement(&self, round: Position) -> Unconfirmed {
        let cast = self.votes.get(&round).into_iter().flatten();
        let cast: Vec<_> = cast.map(|(agent, vote)| (agent.as_str(), vote.clone())).collect();
        if let Some(error) = blocking_check_error(&cast) {
            return Unconfirmed::CheckFailed(error);
        }
        let votes = || self.votes.get(&round).into_iter().flat_map(BTreeMap::values);
        let is_majority = |vote: &Vote| {
            votes().filter(|other| other.agrees_with(vote)).count() * 2 > votes().count().max(2)
        };
        if votes().any(is_majority) { Unconfirmed::Outvoted } else { Unconfirmed::Split }
    }
}

/// Why a snapshot must not be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    #[error(
        "this agent's digest or state is not that of a majority of its class; see the Diverged condition"
    )]
    Outvoted,
    #[error("no majority of the class has the same digest and state; {NO_MAJORITY_REMEDY}")]
    Split,
    #[error("the other agents of the class are too far behind to confirm this agent's state")]
    Alone,
    #[error(
        "this agent's state is disputed, and no other agent has confirmed it; see the Diverged condition"
    )]
    Disputed,
    #[error("{0}")]
    CheckFailed(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(after: u64, token: &str) -> Step {
        Step::Start { after: Position(after), token: token.into() }
    }

    #[test]
    fn the_first_of_concurrent_requests_wins_and_a_silent_round_expires() {
        let now = Instant::now();
        let mut rounds = Rounds { token: Some("mine".into()), ..Rounds::default() };
        assert_eq!(rounds.observe(Position(10), "b", &start(9, "theirs"), now), Duty::Vote);
        assert_eq!(rounds.observe(Position(11), "a", &start(8, "mine"), now), Duty::Abandon);
        rounds.token = Some("mine".into());
        rounds.observe(Position(12), "b", &Step::Working { round: Position(10) }, now + LEASE / 2);
        assert!(rounds.is_open(now + LEASE) && !rounds.is_open(now + LEASE * 2));
        assert_eq!(rounds.observe(Position(13), "a", &start(12, "mine"), now), Duty::Capture);
        assert_eq!(
            rounds.observe(Position(14), "a", &start(13, "mine"), now),
            Duty::Vote,
            "a token works once"
        );
    }

    /// The log grows by one entry per tick, and three agents read each entry `lag` ticks late. Two requests are on
    /// their way at first, and both have lost to one from an earlier round.
    fn lagging_agents_elect_one(lag: u64) -> bool {
        const TICK: Duration = Duration::from_millis(100);
        let mut log = BTreeMap::from([(2, start(0, "0")), (2 + lag / 2, start(0, "1"))]);
        let mut agents = [Some("0"), Some("1"), None].map(|token| Rounds {
            token: token.map(str::to_owned),
            last_start: Some(Position(1)),
            ..Rounds::default()
        });
        let mut now = Instant::now();
        for read in 2..3000 {
            now += TICK;
            for (number, rounds) in (0_u64..).zip(&mut agents) {
                let duty = log.get(&read).map(|step| rounds.observe(Position(read), "any", step, now));
                if duty == Some(Duty::Capture) {
                    return true;
                }
                if read % 3 == number && rounds.token.is_none() && rounds.may_request(now) {
                    let token = number.to_string();
                    log.insert(read + lag, start(read, &token));
                    rounds.token = Some(token);
                }
            }
        }
        false
    }

    #[test]
    fn agents_that_lag_behind_the_log_do_not_defeat_each_others_requests_forever() {
        assert_eq!([10, 30, 100].map(lagging_agents_elect_one), [true; 3]);
    }

    #[test]
    fn only_a_stored_snapshot_resets_the_count() {
        let now = Instant::now();
        let mut rounds = Rounds::default();
        for (round, saved, left) in [(10, false, 7), (20, true, 2)] {
            rounds.unsaved.commands += 5;
            rounds.observe(Position(round), "b", &start(round - 1, "t"), now);
            rounds.unsaved.commands += 2;
            rounds.observe(Position(round + 3), "b", &Step::End { round: Position(round), saved }, now);
            assert_eq!((rounds.unsaved.commands, rounds.is_open(now)), (left, false));
        }
    }

    #[test]
    fn a_snapshot_needs_a_majority_of_the_known_agents() {
        let verdict = |earlier: &[&str], current: &[&str], seconds| {
            let mut rounds = Rounds::default();
            for (round, hashes) in [(1, earlier), (2, current)] {
                for (n, hash) in hashes.iter().enumerate() {
                    let step = Step::Digest { round: Position(round), hash: (*hash).into() };
                    rounds.observe(Position(9), &n.to_string(), &step, Instant::now());
                }
            }
            let verdict = rounds.confirms(Position(2), "0", &Vote("x".into()), Duration::from_secs(seconds));
            verdict.map(|verdict| verdict.is_ok())
        };
        let three = ["p"; 3];
        assert_eq!(verdict(&three, &["x", "x"], 0), Some(true));
        assert_eq!(verdict(&three, &["x", "y", "y"], 0), Some(false));
        assert_eq!([verdict(&three, &["x", "y"], 14), verdict(&three, &["x", "y"], 15)], [None, Some(false)]);
        assert_eq!([verdict(&three, &["x"], 14), verdict(&three, &["x"], 15)], [None, Some(true)]);
        assert_eq!([verdict(&[], &["x"], 1), verdict(&[], &["x"], 2)], [None, Some(true)]);
        assert_eq!(verdict(&[], &["x", "y", "y"], 2), Some(false));
    }

    fn vote(rounds: &mut Rounds, agent: &str, hash: &str) {
        rounds.observe(
            Position(9),
            agent,
            &Step::Digest { round: Position(2), hash: hash.into() },
            Instant::now(),
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_vote_is_no_majority_while_another_agent_is_alive() {
        let mut rounds = Rounds::default();
        let verdict = |rounds: &Rounds, seconds| {
            rounds.confirms(Position(2), "a", &Vote("x".into()), Duration::from_secs(seconds))
        };
        vote(&mut rounds, "a", "x");
        rounds.observe_behind("a".into(), 1000, Instant::now());
        assert_eq!(verdict(&rounds, 2), Some(Ok(())), "an agent does not wait for itself");
        rounds.observe_behind("b".into(), 1000, Instant::now());
        assert_eq!(
            [2, 119, 120].map(|seconds| verdict(&rounds, seconds)),
            [None, None, Some(Err(Unconfirmed::Alone))]
        );
        tokio::time::advance(LEASE).await;
        assert_eq!(verdict(&rounds, 15), Some(Err(Unconfirmed::Alone)), "it restarted and missed the round");
        rounds.forget_silent_agents(60_000);
        assert_eq!(verdict(&rounds, 2), Some(Ok(())), "it is gone");
        rounds.observe_behind("b".into(), 60_000, Instant::now());
        vote(&mut rounds, "b", "x");
        assert_eq!(verdict(&rounds, 2), Some(Ok(())));
    }

    #[test]
    fn a_failed_state_check_counts_toward_the_class_but_is_no_divergence() {
        let mut rounds = Rounds::default();
        let own = Vote::with_state("d", "/state", "s");
        vote(&mut rounds, "a", &own.0);
        vote(&mut rounds, "b", &Vote::with_failed_check("d", "/state", "b", "status 500").0);
        let error = rounds.confirms(Position(2), "a", &own, VOTE_TIMEOUT).unwrap().unwrap_err();
        assert_eq!(error.to_string(), "the state check of pod b failed: status 500");
        assert!(!rounds.is_seconded(Position(2), "a", &own));
        vote(&mut rounds, "c", &own.0);
        assert_eq!(rounds.confirms(Position(2), "a", &own, VOTE_TIMEOUT), Some(Ok(())));
        assert!(rounds.is_seconded(Position(2), "a", &own));
    }

    #[tokio::test(start_paused = true)]
    async fn agents_that_are_still_hashing_are_awaited_and_can_outvote_the_quick_ones() {
        let mut rounds = Rounds::default();
        let verdict = |rounds: &Rounds, waited| rounds.confirms(Position(2), "a", &Vote("x".into()), waited);
        vote(&mut rounds, "a", "x");
        vote(&mut rounds, "b", "x");
        for agent in ["a", "c", "d", "e"] {
            rounds.observe(Position(9), agent, &Step::Working { round: Position(2) }, Instant::now());
        }
        assert_eq!(verdict(&rounds, BEHIND_TIMEOUT), None);
        assert_eq!(verdict(&rounds, HASH_TIMEOUT), Some(Err(Unconfirmed::Alone)));
        tokio::time::advance(LEASE).await;
        assert_eq!(verdict(&rounds, BEHIND_TIMEOUT), Some(Ok(())), "they have gone silent");
        for agent in ["c", "d", "e"] {
            vote(&mut rounds, agent, "y");
        }
        assert_eq!(verdict(&rounds, BEHIND_TIMEOUT), Some(Err(Unconfirmed::Outvoted)));
    }
}
