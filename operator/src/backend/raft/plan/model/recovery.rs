//! How the model's members handle recovery requests that end one epoch and start the next.

use decree_wire::ancestor;
use decree_wire::group::{Genesis, LogId, MemberId};
use decree_wire::member::{Membership, Surveyed};
use decree_wire::position::{Incarnation, Position};

use super::world::{Agent, World, place};
use crate::backend::raft::view::quorum;

impl Agent {
    pub(super) fn is_in_epoch(&self, epoch: Option<&Incarnation>) -> bool {
        self.genesis.as_ref().map(|genesis| &genesis.incarnation) == epoch
    }
}

fn index(epoch: &Genesis, at: Position) -> u64 {
    ancestor::index(epoch.base, &epoch.ancestors, at)
}

impl World {
    /// Starts an epoch, and asserts that it descends from the most recently started one.
    pub(super) fn start_epoch(&mut self, genesis: &Genesis) {
        if let Some(last) = self.epochs.last() {
            assert!(genesis.descends_from(&last.incarnation), "an epoch has at most one successor");
        }
        if let Some((epoch, last)) = &self.topic {
            let at = epoch.position(*last);
            assert_eq!(genesis.position(index(genesis, at)), at, "acknowledged entries survive recovery");
        }
        self.epochs.push(genesis.clone());
        self.epoch = Some(genesis.incarnation.clone());
        self.previous_membership = None;
        self.leader = None;
    }

    /// Whether the most recently started epoch has permanently lost its quorum.
    pub(super) fn has_lost_quorum(&self) -> bool {
        let Some(membership) = &self.membership else { return true };
        let disks = || self.pods.values().chain(self.disks.values());
        let can_vote = |id: MemberId| disks().any(|agent| agent.id == id && self.participates(agent));
        membership.voters.iter().any(|set| set.iter().filter(|id| can_vote(**id)).count() < quorum(set.len()))
    }

    pub(super) fn hold(&mut self, name: &str, epoch: &Incarnation) {
        let Some(agent) = self.pods.get_mut(name).filter(|agent| agent.is_in_epoch(Some(epoch))) else {
            return;
        };
        agent.held = true;
        let id = agent.id;
        self.leader = self.leader.filter(|leader| *leader != id);
    }

    pub(super) fn recover(&mut self, name: &str, genesis: &Genesis) {
        let Some(agent) = self.pods.get(name).cloned() else { return };
        let Some(stored) = agent.genesis.clone().filter(|stored| stored != genesis) else { return };
        let last = agent.last.map(|last| (last, stored.position(last)));
        let continues_log =
            genesis.descends_from(&stored.incarnation) && ancestor::last(&genesis.ancestors) == last;
        if agent.id != genesis.first || !agent.held || !continues_log {
            return;
        }
        let others = self.pods.values().filter(|other| other.is_in_epoch(Some(&stored.incarnation)));
        let is_most_up_to_date = others.map(|other| other.last).max() <= Some(agent.last);
        assert!(is_most_up_to_date || self.published, "recovery uses the most up-to-date log");
        assert!(
            self.has_lost_quorum() || self.is_fenced(&stored.incarnation),
            "the previous epoch must be unable to continue"
        );
        let Some(last) = agent.last else {
            let agent = self.pods.get_mut(name).unwrap();
            agent.genesis = Some(genesis.clone());
            agent.held = false;
            agent.membership = None;
            return;
        };
        assert!(genesis.position(last + 1) > stored.position(last + 1), "no position is assigned twice");
        self.start_single_member(name, genesis, last);
    }

    /// Starts an epoch with a single member whose log ends at `last`.
    fn start_single_member(&mut self, name: &str, genesis: &Genesis, last: u64) {
        self.start_epoch(genesis);
        let agent = self.pods.get(name).unwrap();
        let members = [(agent.id, place(name, agent))].into();
        let at = LogId { term: self.term + 1, index: last + 1 };
        self.membership = Some(Membership { at, committed: true, voters: vec![vec![agent.id]], members });
        self.head = last + 1;
        self.commit_index = last + 1;
        self.term += 1;
        let membership = self.membership.clone();
        let agent = self.pods.get_mut(name).unwrap();
        agent.genesis = Some(genesis.clone());
        agent.held = false;
        agent.last = Some(last + 1);
        agent.membership = membership;
        self.publish();
    }

    pub(super) fn is_fenced(&self, epoch: &Incarnation) -> bool {
        self.fenced.as_ref() == Some(epoch)
    }

    /// Fences an epoch on its topic and records where the topic ends.
    pub(super) fn survey(&mut self, epoch: &Genesis) {
        self.fenced = Some(epoch.incarnation.clone());
        let last = self.topic.as_ref().map(|(writer, last)| index(epoch, writer.position(*last)));
        let last = last.map(|index| LogId { term: 1, index });
        self.surveyed = Some((epoch.incarnation.clone(), Surveyed { last, whole: true }));
    }

    /// The first member starts an epoch from the published entries.
    pub(super) fn restore(&mut self, name: &str, genesis: &Genesis) {
        let Some(agent) = self.pods.get(name) else { return };
        let can_restore = |stored: &Genesis| agent.held && genesis.descends_from(&stored.incarnation);
        if agent.id != genesis.first || !agent.genesis.as_ref().is_none_or(can_restore) {
            return;
        }
        let last = genesis.ancestors.iter().filter_map(|epoch| epoch.fork).max().unwrap();
        self.start_single_member(name, genesis, index(genesis, last));
    }

    /// Resets a member, which rejoins this epoch under a new id.
    pub(super) fn reset_member(&mut self, name: &str, genesis: &Genesis) {
        self.last_id += 1;
        let id = MemberId(self.last_id);
        let Some(agent) = self.pods.get_mut(name) else { return };
        let before = agent.genesis.as_ref().is_some_and(|stored| genesis.descends_from(&stored.incarnation));
        if before && agent.id != genesis.first {
            agent.id = id;
            agent.genesis = Some(genesis.clone());
            agent.held = false;
            agent.last = None;
            agent.membership = None;
        }
    }
}
