//! Derives the leader, the membership and each member's health from the facts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Leads, Member, Membership, Place, Role};

use super::facts::{Facts, Pod, Voting};

/// A member at most this many entries behind the commit index counts as caught up, because replication
/// outpaces new entries.
pub(crate) const MAX_CAUGHT_UP_LAG: u64 = 1000;
/// A leader that has not heard from a quorum for this many election timeouts may have been deposed.
const DEPOSED_AFTER_TIMEOUTS: u32 = 2;
/// A member that has not responded to the leader for this many election timeouts counts as unreachable.
const SILENT_AFTER_TIMEOUTS: u32 = 3;

/// A member's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Its sidecar responds.
    Well,
    /// Its pod exists but its sidecar does not respond, so its state is unknown.
    Silent,
    /// Its pod is terminating, and its disk may be deleted with it.
    Leaving,
    /// Its pod is missing or has not started, but its disk persists. In a [`View`], this means that a
    /// replacement pod will reuse the disk, even if the old pod is still terminating.
    Away,
    /// Its disk is gone.
    Lost,
}

impl Facts {
    /// The health of a member that the group last recorded in `pod`.
    pub fn health(&self, id: MemberId, pod: &str) -> Health {
        let is_member = |pod: &&Pod| pod.answer.as_ref().is_some_and(|response| response.id == id);
        if let Some(pod) = self.pods.iter().find(is_member) {
            return if pod.ending { Health::Leaving } else { Health::Well };
        }
        match self.pods.iter().find(|other| other.name == pod) {
            Some(Pod { answer: None, begun: true, ending: true, .. }) => Health::Leaving,
            Some(Pod { answer: None, begun: true, ending: false, .. }) => Health::Silent,
            // The pod now has a different disk and member.
            Some(Pod { answer: Some(_), .. }) => Health::Lost,
            // Without a claim, a replacement pod has a new disk, which is empty until its sidecar starts.
            Some(Pod { answer: None, begun: false, .. }) | None => {
                if self.has_persistent_disk(id) {
                    Health::Away
                } else {
                    Health::Lost
                }
            }
        }
    }

    /// Whether the member's disk is persistent and still exists.
    fn has_persistent_disk(&self, id: MemberId) -> bool {
        match self.remembered.iter().find(|member| member.id == id) {
            Some(member) => member.claim.as_ref().is_some_and(|claim| self.claims.contains(claim)),
            // The member is not in the status yet. Assume that it has a claim if any other member does.
            None => {
                let remembered = self.remembered.iter().map(|member| &member.claim);
                remembered.chain(self.pods.iter().map(|pod| &pod.claim)).any(Option::is_some)
            }
        }
    }

    /// Whether a member whose pod is gone or terminating will return with its disk, and so keeps its vote.
    /// This also holds if the workload is scaled to zero, since no members continue without it.
    pub(crate) fn will_return(&self, id: MemberId, pod: &str) -> bool {
        let claim_exists = |claim: &String| self.claims.contains(claim);
        let member = self.remembered.iter().find(|member| member.id == id);
        let has_volume = member.is_some_and(|member| member.claim.as_ref().is_some_and(claim_exists));
        has_volume && (self.wanted.is_empty() || self.wanted.contains(pod))
    }

    /// The pods and reported states of the members that have this genesis, including those still joining.
    pub fn responses<'a>(&'a self, genesis: &'a Genesis) -> impl Iterator<Item = (&'a Pod, &'a Member)> {
        let responding = self.pods.iter().filter_map(|pod| Some((pod, pod.answer.as_ref()?)));
        responding.filter(move |(_, response)| response.genesis.as_ref() == Some(genesis))
    }
}

/// The group as its leader sees it.
#[derive(Debug)]
pub struct View<'a> {
    /// The underlying facts.
    pub facts: &'a Facts,
    /// The leader's pod.
    pub pod: &'a Pod,
    /// The leader.
    pub leader: &'a Member,
    /// The leader's current membership.
    pub membership: &'a Membership,
    progress: &'a Leads,
    health: BTreeMap<MemberId, Health>,
}

impl<'a> View<'a> {
    /// The view of the epoch with this genesis, or `None` if it has no confirmed leader.
    pub fn of(facts: &'a Facts, genesis: &'a Genesis) -> Option<Self> {
        let leaders = facts.responses(genesis).filter(|(_, response)| response.role == Role::Leader);
        // A partitioned member may still believe that it is the leader of an earlier term.
        let (pod, leader) = leaders.max_by_key(|(_, response)| response.term)?;
        let progress = leader.leads.as_ref()?;
        let membership = leader.membership.as_ref()?;
        let fresh = within(progress.quorum_seen_ms, facts.election_timeout * DEPOSED_AFTER_TIMEOUTS);
        let members = membership.members.iter();
        let needed = voters_needing_demotion(facts, membership);
        let health = |id, pod: &str| match facts.health(id, pod) {
            Health::Leaving if needed.contains(&id) => Health::Leaving,
            Health::Away | Health::Leaving if facts.will_return(id, pod) => Health::Away,
            // The disk exists, but no pod will use it.
            Health::Away => Health::Lost,
            health => health,
        };
        let health = members.map(|(id, place)| (*id, health(*id, &place.pod))).collect();
        fresh.then_some(Self { facts, pod, leader, membership, progress, health })
    }

    /// The voters. In a joint configuration, this is the new set.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.membership.voters.last().into_iter().flatten().copied().collect()
    }

    /// A member's health.
    pub fn health(&self, id: MemberId) -> Health {
        self.health.get(&id).copied().unwrap_or(Health::Lost)
    }

    /// Whether the leader has heard from the member recently.
    pub fn is_reachable(&self, id: MemberId) -> bool {
        let seen = || self.progress.others.get(&id).and_then(|other| other.seen_ms);
        id == self.leader.id || within(seen(), self.facts.election_timeout * SILENT_AFTER_TIMEOUTS)
    }

    /// Whether the member has nearly all committed entries.
    pub(crate) fn is_caught_up(&self, id: MemberId) -> bool {
        let committed = self.leader.committed.unwrap_or(0);
        let matched = || self.progress.others.get(&id).and_then(|other| other.matched);
        id == self.leader.id || matched().is_some_and(|matched| matched + MAX_CAUGHT_UP_LAG >= committed)
    }

    /// The highest index known to be replicated on the member.
    pub fn matched(&self, id: MemberId) -> Option<u64> {
        if id == self.leader.id { self.leader.last } else { self.progress.others.get(&id)?.matched }
    }

    /// Milliseconds since the leader last heard from the member.
    pub(crate) fn seen_ms(&self, id: MemberId) -> Option<u64> {
        if id == self.leader.id { Some(0) } else { self.progress.others.get(&id)?.seen_ms }
    }

    /// Whether the member can be promoted now: it is not terminating, responds to the operator and the
    /// leader, and has caught up.
    pub(crate) fn is_promotable(&self, id: MemberId) -> bool {
        self.health(id) == Health::Well && self.is_reachable(id) && self.is_caught_up(id)
    }

    /// Whether the dedicated voters should vote now. During a move, that waits until all of them can, so that a group whose
    /// new voters fail stays as it is.
    fn is_dedicated(&self) -> bool {
        let is_ready = |pod: &&Pod| {
            let id = pod.answer.as_ref().map(|response| response.id);
            self.facts.is_wanted_voter(&pod.name)
                && pod.can_lead()
                && id.is_some_and(|id| self.is_promotable(id))
        };
        match self.facts.voting {
            Voting::Pods => false,
            Voting::Moving => self.facts.pods.iter().filter(is_ready).count() >= self.facts.voters,
            Voting::Dedicated => true,
        }
    }

    /// Whether the pod is of the kind that should vote.
    pub(crate) fn may_vote(&self, pod: &str) -> bool {
        if self.is_dedicated() {
            self.facts.is_wanted_voter(pod)
        } else {
            !self.facts.voter_set.contains(pod)
        }
    }

    /// Like [`Self::may_vote`], for a member.
    pub(crate) fn is_eligible(&self, id: MemberId) -> bool {
        self.place(id).is_some_and(|place| self.may_vote(&place.pod))
    }

    /// Whether the member should vote, can be promoted now, and could lead.
    pub(crate) fn is_candidate(&self, id: MemberId) -> bool {
        let is_member = |pod: &&Pod| pod.answer.as_ref().is_some_and(|response| response.id == id);
        self.is_eligible(id)
            && self.is_promotable(id)
            && self.facts.pods.iter().find(is_member).is_some_and(Pod::can_lead)
    }

    /// Whether a voter contributes to the quorum: it is not terminating, responds to the leader and has
    /// caught up. It need not respond to the operator, since it may just be busy.
    pub(crate) fn counts_toward_quorum(&self, id: MemberId) -> bool {
        let is_staying = matches!(self.health(id), Health::Well | Health::Silent);
        is_staying && self.is_reachable(id) && self.is_caught_up(id)
    }

    /// Whether the voters can change to `after` without interrupting ordering. A quorum of the old set must
    /// be reachable, and a quorum of the new set must be reachable and caught up.
    pub(crate) fn can_change_to(&self, after: &BTreeSet<MemberId>) -> bool {
        // A released voter still looks reachable for a while after it exits.
        let is_staying = |id: MemberId| {
            let mut responses = self.facts.pods.iter().filter_map(|pod| pod.answer.as_ref());
            self.health(id) != Health::Away || responses.any(|response| response.id == id && !response.let_go)
        };
        let is_available = |id: MemberId| self.is_reachable(id) && is_staying(id);
        let available_before = self.voters().iter().filter(|id| is_available(**id)).count();
        let available_after = after.iter().filter(|id| is_available(**id) && self.is_caught_up(**id)).count();
        available_before >= quorum(self.voters().len()) && available_after >= quorum(after.len())
    }

    /// The member's location in the membership.
    pub fn place(&self, id: MemberId) -> Option<&'a Place> {
        self.membership.members.get(&id)
    }
}

/// All voters if the staying ones lack a quorum now but would have one after a single demotion, as in a group
/// of two. Otherwise empty.
fn voters_needing_demotion(facts: &Facts, membership: &Membership) -> BTreeSet<MemberId> {
    let voters: BTreeSet<MemberId> = membership.voters.last().into_iter().flatten().copied().collect();
    let is_staying = |id: &MemberId| {
        let place = membership.members.get(id);
        place.is_some_and(|at| facts.wanted.contains(&at.pod) && facts.health(*id, &at.pod) == Health::Well)
    };
    let staying = voters.iter().filter(|id| is_staying(id)).count();
    let is_one_too_many = staying < quorum(voters.len()) && staying >= quorum(voters.len().saturating_sub(1));
    if is_one_too_many { voters } else { BTreeSet::new() }
}

/// The size of a majority.
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn within(ms: Option<u64>, limit: Duration) -> bool {
    ms.is_some_and(|ms| u128::from(ms) <= limit.as_millis())
}
