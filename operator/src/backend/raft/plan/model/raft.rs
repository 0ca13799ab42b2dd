//! The model's simplified Raft: elections, commits and membership changes.

use std::collections::BTreeSet;

use decree_wire::group::{Genesis, LogId, MemberId};
use decree_wire::member::{Membership, Place};

use super::world::{Agent, World};
use crate::backend::raft::step::LeaderRequest;

impl World {
    pub(super) fn propose(&mut self, count: u64) {
        let Some(leader) = self.leader else { return };
        self.head += count;
        self.append(leader);
    }

    pub(super) fn append(&mut self, to: MemberId) {
        if !self.agent(to).is_some_and(|(_, agent)| self.participates(agent)) {
            return;
        }
        let head = self.head;
        let membership = self.membership.clone();
        if let Some(agent) = self.pods.values_mut().find(|agent| agent.id == to) {
            agent.last = Some(head);
            agent.membership = membership;
        }
        self.commit();
    }

    pub(super) fn advance(&mut self, choice: u8) {
        let Some(id) = self.name(choice).and_then(|name| self.pods.get(&name)).map(|agent| agent.id) else {
            return;
        };
        let member = self.membership.as_ref().is_some_and(|membership| membership.members.contains_key(&id));
        if member
            && self.leader.is_some()
            && self.is_reachable(id)
            && self.agent(id).unwrap().1.genesis.is_some()
        {
            self.append(id);
        }
    }

    /// Commits the entries, including membership changes, that a quorum of every voter set has.
    pub(super) fn commit(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let voter_sets = self.voter_sets();
        let all = self.pods.values().filter(|agent| self.participates(agent));
        let held: BTreeSet<u64> = all.filter_map(|agent| agent.last).collect();
        let quorum_index = held
            .into_iter()
            .rev()
            .find(|at| self.has_joint_quorum(&voter_sets, |id| self.last_index(id) >= *at));
        self.commit_index = self.commit_index.max(quorum_index.unwrap_or(0));
        let commit_index = self.commit_index;
        if let Some(membership) = &mut self.membership {
            membership.committed |= membership.at.index <= commit_index;
        }
        self.publish();
    }

    /// Publishes the committed entries, unless the epoch is fenced on the topic.
    pub(super) fn publish(&mut self) {
        if let Some(epoch) = self.epochs.last()
            && self.published
            && self.fenced != self.epoch
        {
            self.topic = Some((epoch.clone(), self.commit_index));
        }
    }

    pub(super) fn elect(&mut self, choice: u8) {
        if self.leader.is_some() || self.membership.is_none() {
            return;
        }
        if !self.try_elect(choice) && self.revert_membership() {
            self.try_elect(choice);
        }
    }

    /// Elects a candidate whose log is at least as up to date as a quorum's. Returns whether there was one.
    pub(super) fn try_elect(&mut self, choice: u8) -> bool {
        let voter_sets = self.voter_sets();
        let at = self.membership.as_ref().unwrap().at.index;
        let grants_vote = |voter: MemberId, id: MemberId| {
            self.is_reachable(voter) && self.last_index(voter) <= self.last_index(id)
        };
        let can_win = |id: &MemberId| {
            self.is_reachable(*id)
                && self.last_index(*id) >= at
                && self.has_joint_quorum(&voter_sets, |voter| grants_vote(voter, *id))
        };
        let candidates: Vec<MemberId> = voter_sets.iter().flatten().copied().filter(can_win).collect();
        if candidates.is_empty() {
            return false;
        }
        let leader = candidates[usize::from(choice) % candidates.len()];
        let head = self.last_index(leader);
        assert!(head >= self.commit_index, "an elected leader has every committed entry");
        let epoch = self.epoch.clone();
        let in_epoch = |agent: &&mut Agent| agent.is_in_epoch(epoch.as_ref()) && !agent.held;
        for agent in self
            .pods
            .values_mut()
            .chain(self.disks.values_mut())
            .filter(in_epoch)
            .filter(|agent| agent.last > Some(head))
        {
            agent.last = Some(head);
        }
        self.head = head + 1;
        self.leader = Some(leader);
        self.term += 1;
        self.append(leader);
        true
    }

    /// Reverts an uncommitted membership change that no electable member has.
    pub(super) fn revert_membership(&mut self) -> bool {
        let Some(undone) = self.membership.clone().filter(|membership| !membership.committed) else {
            return false;
        };
        let before = self.previous_membership.clone();
        let epoch = self.epoch.clone();
        let in_epoch = |agent: &&mut Agent| agent.is_in_epoch(epoch.as_ref()) && !agent.held;
        for agent in self
            .pods
            .values_mut()
            .chain(self.disks.values_mut())
            .filter(in_epoch)
            .filter(|agent| agent.last >= Some(undone.at.index))
        {
            agent.last = Some(undone.at.index - 1);
            agent.membership = before.clone();
        }
        self.membership = before;
        true
    }

    pub(super) fn initialize(&mut self, pod: &str, genesis: &Genesis, place: &Place) {
        let Some(agent) = self.pods.get_mut(pod) else { return };
        if agent.id != genesis.first
            || agent.last.is_some()
            || agent.genesis.as_ref().is_some_and(|known| known != genesis)
        {
            return;
        }
        let id = agent.id;
        let members = [(id, place.clone())].into();
        let at = LogId { term: 1, index: 1 };
        agent.genesis = Some(genesis.clone());
        agent.last = Some(1);
        self.start_epoch(genesis);
        self.membership = Some(Membership { at, committed: true, voters: vec![vec![id]], members });
        self.head = 1;
        self.commit_index = 1;
        self.term = 1;
        self.pods.get_mut(pod).unwrap().membership = self.membership.clone();
        self.leader = self.is_reachable(id).then_some(id);
        self.publish();
    }

    /// Executes a request as a leader would: only against the expected membership, and one change at a time.
    pub(super) fn execute_request(
        &mut self,
        pod: &str,
        request: &LeaderRequest,
        wanted: usize,
        joint: bool,
    ) -> bool {
        let Some(leader) = self.leader.filter(|id| self.agent(*id).is_some_and(|(name, _)| name == pod))
        else {
            return false;
        };
        let current = self.membership.clone().unwrap();
        let mut voter_sets = current.voters.clone();
        let mut members = current.members.clone();
        let last: BTreeSet<MemberId> = voter_sets.last().unwrap().iter().copied().collect();
        let mut after = last.clone();
        let seen = match request {
            LeaderRequest::HandOver { to } => {
                if !self.is_reachable(*to) || !last.contains(to) {
                    return false;
                }
                self.leader = None;
                self.append(*to);
                self.leader = Some(*to);
                self.term += 1;
                self.append(*to);
                return true;
            }
            LeaderRequest::Settle { seen } => {
                assert!(voter_sets.len() > 1 || *seen != current.at, "Settle needs a joint configuration");
                seen
            }
            LeaderRequest::Learner { seen, id, place } => {
                members.insert(*id, place.clone());
                seen
            }
            LeaderRequest::Promote { seen, id, instead_of } => {
                assert!(
                    current.at != *seen || members.contains_key(id) && !last.contains(id),
                    "only a learner can be promoted"
                );
                after.insert(*id);
                after.retain(|voter| Some(*voter) != *instead_of);
                seen
            }
            LeaderRequest::Remove { seen, id, stays: as_learner } => {
                after.remove(id);
                if !as_learner {
                    members.remove(id);
                }
                seen
            }
        };
        if *seen != current.at
            || !current.committed
            || (voter_sets.len() > 1 && !matches!(request, LeaderRequest::Settle { .. }))
        {
            return false;
        }
        let has_quorum = |world: &Self, voter_sets: &[Vec<MemberId>]| {
            world.has_joint_quorum(voter_sets, |id| world.is_reachable(id))
        };
        let changed = after != last;
        voter_sets = vec![after.iter().copied().collect()];
        let both = [current.voters.clone(), voter_sets.clone()].concat();
        if changed {
            assert!(after.difference(&last).count() <= 1 && last.difference(&after).count() <= 1);
            // A single voter hands its leadership to a dedicated one before it gives up its vote.
            let limit = if self.log_level.is_some() { wanted.max(2) } else { wanted };
            assert!(after.len() <= last.len().max(limit), "the voter count must not exceed the desired one");
            assert!(!after.is_empty());
        }
        let had_quorum = has_quorum(self, &both);
        if changed && (joint || !had_quorum) {
            // The leader crashed mid-change or has no quorum. The joint configuration remains until it is
            // settled.
            voter_sets = both;
            members.extend(current.members.clone());
        }
        let others: Vec<MemberId> =
            current.members.keys().copied().filter(|id| self.is_reachable(*id)).collect();
        self.previous_membership = Some(current);
        self.head += 1;
        let at = LogId { term: self.term, index: self.head };
        self.membership = Some(Membership { at, committed: false, voters: voter_sets, members });
        for id in others {
            self.append(id);
        }
        if !after.contains(&leader) && !joint {
            self.leader = None;
        }
        self.commit();
        had_quorum
    }
}
