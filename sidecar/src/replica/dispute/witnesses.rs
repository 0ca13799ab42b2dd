//! Decides whether the other agents confirm a state about which this instance has [doubts](super::doubts). No I/O.
//!
//! An agent with doubts keeps asking for votes. That shows which agents are running, and whether they have doubts too.

use std::collections::BTreeMap;

use decree_wire::position::Position;

use super::{MAX_PEERS, MAX_UNANSWERED};
use crate::protocol::vote::Standing;

/// Who shares the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// A majority of the class, which may all have suffered the same fault. A class of one agent is such a majority.
    Majority,
    /// Most of the other agents, counting only those that have no doubts.
    SoundMajority,
}

#[derive(Debug, Default)]
struct Witness {
    unanswered: u8,
    agrees: bool,
    /// It had no doubts when it agreed.
    is_sound: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    agents: BTreeMap<String, Witness>,
    /// Agreements on earlier positions were on another state.
    since: Position,
    /// This agent's requests for votes since its doubts began.
    requests: u8,
}

impl Witnesses {
    /// Notes any vote of `agent`.
    pub(crate) fn heard(&mut self, agent: &str) {
        if let Some(witness) = self.agents.get_mut(agent) {
            witness.unanswered = 0;
            return;
        }
        // Most are pods that were replaced. A running one returns with its next vote.
        if self.agents.len() == MAX_PEERS {
            self.agents.pop_first();
        }
        self.agents.insert(agent.to_owned(), Witness::default());
    }

    /// `agent` has this instance's state at `position`. Only some votes have a `standing`.
    pub(crate) fn agree(&mut self, agent: &str, position: Position, standing: Option<Standing>) {
        if position >= self.since
            && let Some(witness) = self.agents.get_mut(agent)
        {
            witness.agrees = true;
            witness.is_sound = standing.map_or(witness.is_sound, |standing| !standing.has_warning());
        }
    }

    pub(crate) fn differ(&mut self, agent: &str) {
        if let Some(witness) = self.agents.get_mut(agent) {
            *witness = Witness { unanswered: witness.unanswered, ..Witness::default() };
        }
    }

    /// Forgets all agreements, because this instance has another state at `position` than before.
    pub(crate) fn state_changed(&mut self, position: Position) {
        self.since = position;
        for witness in self.agents.values_mut() {
            *witness = Witness { unanswered: witness.unanswered, ..Witness::default() };
        }
    }

    /// This agent's request for votes is in the log.
    pub(crate) fn asked(&mut self) {
        self.requests = self.requests.saturating_add(1);
        self.agents.retain(|_, witness| witness.unanswered < MAX_UNANSWERED);
        for witness in self.agents.values_mut() {
            witness.unanswered += 1;
        }
    }

    /// Notes that this instance has no doubts.
    pub(crate) fn rest(&mut self) {
        self.requests = 0;
    }

    pub(crate) fn confirmation(&self) -> Option<Confirmation> {
        let others = self.agents.len();
        let agreeing = self.agents.values().filter(|witness| witness.agrees).count();
        let sound = self.agents.values().filter(|witness| witness.is_sound).count();
        // Until the second request, further agents may be about to answer the first.
        if agreeing < 2 && self.requests < 2 {
            None
        } else if sound * 2 > others {
            Some(Confirmation::SoundMajority)
        } else {
            ((agreeing + 1) * 2 > others + 1).then_some(Confirmation::Majority)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_alone_only_once_the_others_have_ignored_several_requests() {
        for (others, needed) in [(None, 2), (Some("gone"), MAX_UNANSWERED + 1)] {
            let mut witnesses = Witnesses::default();
            if let Some(agent) = others {
                witnesses.heard(agent);
            }
            for _ in 0..needed {
                assert_eq!(witnesses.confirmation(), None);
                witnesses.asked();
            }
            assert_eq!(witnesses.confirmation(), Some(Confirmation::Majority));
        }
    }

    #[test]
    fn a_late_vote_on_the_state_before_a_change_confirms_nothing() {
        for (position, expected) in [(4, None), (5, Some(Confirmation::SoundMajority))] {
            let mut witnesses = Witnesses::default();
            witnesses.state_changed(Position(5));
            for agent in ["b", "c"] {
                witnesses.heard(agent);
                witnesses.agree(agent, Position(position), Some(Standing::Sound));
            }
            assert_eq!(witnesses.confirmation(), expected);
        }
    }
}
