//! How the model's members handle recovery requests that end one epoch and start the next.

use decree_wire::ancestor;
use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{LogId, Membership, Surveyed};
use decree_wire::position::{Incarnation, Position};

use super::world::{Agent, World, place};
use crate::backend::raft::view::quorum;

impl Agent {
    pub(super) fn is_of(&self, life: Option<&Incarnation>) -> bool {
        self.genesis.as_ref().map(|genesis| &genesis.incarnation) == life
    }
}

fn index(of: &Genesis, at: Position) -> u64 {
    ancestor::index(of.base, &of.ancestors, at)
}

impl World {
    /// Starts an epoch, and asserts that it descends from the most recently started one.
    pub(super) fn begins(&mut self, genesis: &Genesis) {
        if let Some(last) = self.begun.last() {
            assert!(genesis.descends_from(&last.incarnation), "no two lives begin in the place of one");
        }
        if let Some((life, last)) = &self.topic {
            let at = life.position(*last);
            assert_eq!(genesis.position(index(genesis, at)), at, "what was acknowledged lives on");
        }
        self.begun.push(genesis.clone());
        self.life = Some(genesis.incarnation.clone());
        (self.before, self.leader) = (None, None);
    }

    /// Whether the most recently started epoch has permanently lost its quorum.
    pub(super) fn is_over(&self) -> bool {
        let Some(membership) = &self.membership else { return true };
        let disks = || self.pods.values().chain(self.disks.values());
        let may = |id: MemberId| disks().any(|agent| agent.id == id && self.takes_part(agent));
        membership.voters.iter().any(|set| set.iter().filter(|id| may(**id)).count() < quorum(set.len()))
    }

    pub(super) fn hold(&mut self, name: &str, life: &Incarnation) {
        let Some(agent) = self.pods.get_mut(name).filter(|agent| agent.is_of(Some(life))) else { return };
        agent.held = true;
        let id = agent.id;
        self.leader = self.leader.filter(|leader| *leader != id);
    }

    pub(super) fn recover(&mut self, name: &str, genesis: &Genesis) {
        let Some(agent) = self.pods.get(name).cloned() else { return };
        let Some(own) = agent.genesis.clone().filter(|own| own != genesis) else { return };
        let last = agent.last.map(|last| (last, own.position(last)));
        let goes_on = genesis.descends_from(&own.incarnation) && ancestor::last(&genesis.ancestors) == last;
        if agent.id != genesis.first || !agent.held || !goes_on {
            return;
        }
        let others = self.pods.values().filter(|other| other.is_of(Some(&own.incarnation)));
        let greatest = others.map(|other| other.last).max() <= Some(agent.last);
        assert!(greatest || self.published, "the greatest log goes on");
        assert!(self.is_over() || self.is_fenced(&own.incarnation), "the life before can't go on");
        let Some(last) = agent.last else {
            let agent = self.pods.get_mut(name).unwrap();
            (agent.genesis, agent.held, agent.knows) = (Some(genesis.clone()), false, None);
            return;
        };
        assert!(genesis.position(last + 1) > own.position(last + 1), "no position is given twice");
        self.alone(name, genesis, last);
    }

    /// Starts an epoch with a single member whose log ends at `last`.
    fn alone(&mut self, name: &str, genesis: &Genesis, last: u64) {
        self.begins(genesis);
        let agent = self.pods.get(name).unwrap();
        let members = [(agent.id, place(name, agent))].into();
        let at = LogId { term: self.term + 1, index: last + 1 };
        self.membership = Some(Membership { at, committed: true, voters: vec![vec![agent.id]], members });
        (self.head, self.certain, self.term) = (last + 1, last + 1, self.term + 1);
        let knows = self.membership.clone();
        let agent = self.pods.get_mut(name).unwrap();
        (agent.genesis, agent.held) = (Some(genesis.clone()), false);
        (agent.last, agent.knows) = (Some(last + 1), knows);
        self.publish();
    }

    pub(super) fn is_fenced(&self, life: &Incarnation) -> bool {
        self.fenced.as_ref() == Some(life)
    }

    /// Fences an epoch on its topic and records where the topic ends.
    pub(super) fn survey(&mut self, of: &Genesis) {
        self.fenced = Some(of.incarnation.clone());
        let last = self.topic.as_ref().map(|(life, last)| index(of, life.position(*last)));
        let last = last.map(|index| LogId { term: 1, index });
        self.surveyed = Some((of.incarnation.clone(), Surveyed { last, whole: true }));
    }

    /// The first member starts an epoch from the published entries.
    pub(super) fn restore(&mut self, name: &str, genesis: &Genesis) {
        let Some(agent) = self.pods.get(name) else { return };
        let may = |own: &Genesis| agent.held && genesis.descends_from(&own.incarnation);
        if agent.id != genesis.first || !agent.genesis.as_ref().is_none_or(may) {
            return;
        }
        let last = genesis.ancestors.iter().filter_map(|life| life.fork).max().unwrap();
        self.alone(name, genesis, index(genesis, last));
    }

    /// Resets a member, which rejoins this epoch under a new id.
    pub(super) fn renew(&mut self, name: &str, genesis: &Genesis) {
        self.drawn += 1;
        let id = MemberId(self.drawn);
        let Some(agent) = self.pods.get_mut(name) else { return };
        let before = agent.genesis.as_ref().is_some_and(|own| genesis.descends_from(&own.incarnation));
        if before && agent.id != genesis.first {
            (agent.id, agent.genesis, agent.held) = (id, Some(genesis.clone()), false);
            (agent.last, agent.knows) = (None, None);
        }
    }
}
