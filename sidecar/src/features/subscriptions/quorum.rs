//! Which agents of the class are present, how far a majority of them agrees with this one, and who sends. No I/O.
//!
//! Time is counted in rounds: this agent's own ballots, read back about a second of log time apart. Neither an idle nor an
//! unavailable log can therefore make another agent look absent.
//!
//! No event may come from a replica that has diverged. A ballot is a note with an agent's position and digest. Once a
//! majority has the same digest at position 100, the events up to there may be appended. An idle class casts no
//! ballots.
//!
//! A majority and one spare agent vote at once. In a larger class, the others stand by: they vote only if an event is not
//! appended soon, and to show that they are present.
//!
//! Another agent is absent after five rounds without its ballot. If two agents still send at once, they can repeat an
//! event, but not omit one.

use std::collections::{BTreeMap, VecDeque};

use decree_wire::position::Position;

use super::pending::Pending;
use crate::protocol::note::{Ballot, DigestVote};

const ROUND_MS: u64 = 900;
/// The rounds in which an agent that has just joined finds the others.
const JOIN_ROUNDS: u64 = 3;
/// An agent is absent after this many rounds without a ballot.
const ABSENT_ROUNDS: u64 = 5;
/// The most votes of one agent that wait for this replica.
const MAX_VOTES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Quorum {
    agent: String,
    session: u32,
    pub(super) round: u64,
    round_time: i64,
    peers: BTreeMap<String, Peer>,
    term: u64,
    /// The round in which this agent first saw the term.
    pub(super) term_round: u64,
    sender: Option<String>,
    /// A ballot before this position has another digest. The replica records the dispute once it reads that ballot.
    differed_before: Position,
    /// Another agent has asked for a ballot.
    pub(super) is_asked: bool,
    /// An agent has appeared since this one's last ballot. It must find all others before it counts a majority.
    has_newcomer: bool,
    /// The session can read the log. Ballots that it cannot read back would never end.
    pub(super) is_reading: bool,
}

#[derive(Debug, Default)]
struct Peer {
    round: u64,
    is_voter: bool,
    /// The position of its last ballot.
    voted_at: Position,
    /// It has this replica's digest for the entries before this position.
    agreed: Position,
    ahead: VecDeque<DigestVote>,
}

impl Quorum {
    pub(super) fn new(agent: &str, session: u32) -> Self {
        Self { agent: agent.to_owned(), session, ..Self::default() }
    }

    /// Takes the log's next ballot. Those before this agent's first are history.
    pub(super) fn observe(&mut self, agent: String, ballot: Ballot, position: Position, log_time: i64) {
        let is_own = agent == self.agent;
        if is_own && ballot.session != self.session || !is_own && self.round == 0 {
            return;
        }
        self.elect(&agent, ballot);
        self.has_newcomer = !is_own && (self.has_newcomer || !self.peers.contains_key(&agent));
        if !is_own {
            let peer = self.peers.entry(agent).or_default();
            peer.round = self.round;
            peer.is_voter = ballot.vote.is_some();
            peer.voted_at = position;
            peer.ahead.retain(|earlier| ballot.vote.is_some_and(|vote| earlier.next < vote.next));
            peer.ahead.truncate(MAX_VOTES - 1);
            peer.ahead.extend(ballot.vote);
            peer.agreed = peer.agreed.min(ballot.vote.unwrap_or_default().next);
            self.is_asked |= ballot.asks;
        } else if self.round == 0 || log_time.abs_diff(self.round_time) >= ROUND_MS {
            self.round += 1;
            self.round_time = log_time;
            self.peers.retain(|_, peer| self.round - peer.round < ABSENT_ROUNDS);
            self.sender.take_if(|sender| *sender != self.agent && !self.peers.contains_key(sender));
        }
    }

    /// The first claim to a term wins.
    fn elect(&mut self, agent: &str, Ballot { term, sends, .. }: Ballot) {
        // The winner may have appended further ballots of the earlier term before it read its claim.
        if term > self.term || term == self.term && !sends && self.sender.as_deref() == Some(agent) {
            self.term = term;
            self.term_round = self.round;
            self.sender = None;
        }
        if sends && term == self.term {
            // A rival this late joined while the sender was cut off, and never read its claim.
            if self.is_sender() && self.round >= self.term_round + ABSENT_ROUNDS {
                self.sender = None;
            }
            self.sender.get_or_insert_with(|| agent.to_owned());
        }
    }

    /// Compares the votes that this replica has reached. Their ballots are before `read`.
    pub(super) fn compare(&mut self, pending: &Pending, read: Position) {
        for Peer { ahead, agreed, .. } in self.peers.values_mut() {
            let reached = ahead.drain(..ahead.partition_point(|vote| vote.next <= pending.next));
            for vote in reached {
                match pending.vote_at(vote.next) {
                    Some(own) if own == vote => *agreed = vote.next.max(*agreed),
                    Some(_) => self.differed_before = read,
                    None => {}
                }
            }
        }
    }

    /// Forgets every agreement, because the replica starts over.
    pub(super) fn reset(&mut self) {
        self.differed_before = Position(0);
        for peer in self.peers.values_mut() {
            peer.agreed = Position(0);
        }
    }

    /// The position before which a majority has the digest of this replica, whose next position is `next`.
    ///
    /// An agent that is catching up does not count, but only for the commands before its last ballot. It may have caught
    /// up since, and an idle class would not have asked it again.
    pub(super) fn confirmed(&self, next: Position, is_disputed: bool) -> Option<Position> {
        let of_all = self.majority(self.peers.values(), next, is_disputed);
        let catching_up = self.peers.values().filter(|peer| !peer.is_voter);
        let confirmed = match catching_up.map(|peer| peer.voted_at).min() {
            Some(known_until) => {
                let voters = self.peers.values().filter(|peer| peer.is_voter);
                of_all.max(self.majority(voters, next, is_disputed).min(known_until))
            }
            None => of_all,
        };
        self.has_joined().then_some(confirmed)
    }

    /// The position up to which a majority of this agent and `peers` agrees.
    fn majority<'a>(
        &self,
        peers: impl Iterator<Item = &'a Peer>,
        next: Position,
        is_disputed: bool,
    ) -> Position {
        let mut agreed: Vec<_> = peers.map(|peer| peer.agreed).chain([next]).collect();
        // The agent that differed still counts, although it is gone or catching up.
        if agreed.len() == 1 && (is_disputed || next < self.differed_before) {
            agreed.push(Position(0));
        }
        agreed.sort_unstable();
        agreed[(agreed.len() - 1) / 2]
    }

    pub(super) fn ballot(&self, vote: Option<DigestVote>, asks: bool) -> Ballot {
        let claims = self.has_joined() && !self.has_sender();
        Ballot {
            session: self.session,
            vote,
            asks,
            term: self.term.saturating_add(claims.into()),
            sends: claims || self.is_sender(),
            lacks: None,
        }
    }

    pub(super) fn has_joined(&self) -> bool {
        self.round >= JOIN_ROUNDS
    }

    /// Whether a majority and one more agent come before this one by name, and can vote.
    pub(super) fn stands_by(&self) -> bool {
        let earlier = self.peers.iter().filter(|(name, peer)| **name < self.agent && peer.is_voter).count();
        let majority = self.size() as usize / 2 + 1;
        earlier > majority
            && self.has_joined()
            && self.has_sender()
            && !self.is_sender()
            && !self.has_newcomer
    }

    pub(super) fn has_replaying_peer(&self) -> bool {
        self.peers.values().any(|peer| !peer.is_voter)
    }

    pub(super) fn has_sender(&self) -> bool {
        self.sender.is_some()
    }

    pub(super) fn is_sender(&self) -> bool {
        self.sender.as_ref() == Some(&self.agent)
    }

    /// Whether this agent appends without waiting for `last`, which appended before.
    pub(super) fn is_appender(&self, last: &str) -> bool {
        last == self.agent || self.is_sender() && !self.peers.contains_key(last)
    }

    pub(super) fn size(&self) -> u32 {
        u32::try_from(self.peers.len() + 1).unwrap_or(u32::MAX)
    }
}
