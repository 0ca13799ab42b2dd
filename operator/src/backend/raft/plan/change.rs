//! Selects the next change to a committed membership. In priority order: lost members, new members, leaving
//! members, the number of voters, the move to dedicated voters, and the spread across nodes.

use std::collections::BTreeSet;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::level::LogCapability;
use decree_wire::member::Member;

use crate::backend::raft::facts::{Pod, Voting};
use crate::backend::raft::step::{LeaderRequest, Step};
use crate::backend::raft::view::{Health, View, quorum};

/// A voter that has been silent for this many milliseconds is not just restarting.
const LONG_SILENCE_MS: u64 = 10_000;

/// The next step, or `None` if the membership is as desired or the change must wait.
pub(super) fn next(view: &View<'_>, genesis: &Genesis) -> Option<Step> {
    let request = retire_learner(view, |id| view.health(id) == Health::Lost)
        .or_else(|| replace_lost(view))
        .or_else(|| admit(view, genesis))
        .or_else(|| transfer_leadership(view))
        .or_else(|| replace_leaving(view, genesis))
        .or_else(|| retire_learner(view, |id| has_left(view, id)))
        .or_else(|| shrink(view))
        .or_else(|| grow(view))
        .or_else(|| replace_ineligible(view))
        .or_else(|| replace_unavailable(view))
        .or_else(|| spread(view));
    request.map(|request| to_leader(view, request))
}

/// Why no step is possible although the membership is not yet as desired.
pub(super) fn waiting_reason(view: &View<'_>) -> Option<&'static str> {
    let members = view.membership.members.keys();
    let voters = view.voters();
    let is_departing = |id: &MemberId| match view.health(*id) {
        Health::Lost => true,
        Health::Leaving => voters.contains(id),
        Health::Well | Health::Silent | Health::Away => false,
    };
    if members.clone().any(is_departing) {
        return Some("Keeping departing members until others have caught up.");
    }
    let behind = |id: &MemberId| view.health(*id) != Health::Away && !view.is_promotable(*id);
    let is_awaited = |id: &MemberId| !voters.contains(id) && view.is_eligible(*id) && behind(id);
    if members.clone().any(is_awaited) && voters.len() < view.facts.voters {
        return Some("Waiting for learners to catch up.");
    }
    // The pod's controller is waiting for it to become ready.
    let is_returning = |pod: &Pod| {
        let id = pod.answer.as_ref().map(|response| response.id);
        !pod.open && !pod.ending && id.is_some_and(|id| voters.contains(&id) && behind(&id))
    };
    view.facts.pods.iter().any(is_returning).then_some("Waiting for a returning voter to catch up.")
}

/// Wraps `request` in a step addressed to the leader.
pub(super) fn to_leader(view: &View<'_>, request: LeaderRequest) -> Step {
    Step::Lead { pod: view.pod.name.clone(), order: request }
}

/// Pods that have no genesis yet and should be sent this group's.
///
/// A pod applies the log as soon as it has joined, so its configuration must list every skip first. During a move, the
/// dedicated voters join together: a learner that outlived the application's pods would keep them from sealing the log.
pub(super) fn joins(view: &View<'_>, genesis: &Genesis) -> Vec<String> {
    let facts = view.facts;
    let skipped = facts.skips(genesis).skipped;
    let knows_skips = |response: &Member| {
        // An earlier sidecar does not report them.
        !LogCapability::DedicatedVoters.is_in(response.level)
            || skipped.iter().all(|place| response.skips.skipped.contains(place))
    };
    let are_voters_welcome = match facts.voting {
        Voting::Pods => false,
        Voting::Moving => facts.are_voters_started(),
        Voting::Dedicated => true,
    };
    let is_welcome =
        |pod: &&Pod| can_join(pod) && (are_voters_welcome || !facts.voter_set.contains(&pod.name));
    let is_due = |pod: &&Pod| {
        pod.answer.as_ref().is_some_and(|response| response.genesis.is_none() && knows_skips(response))
    };
    facts.pods.iter().filter(is_welcome).filter(is_due).map(|pod| pod.name.clone()).collect()
}

fn can_join(pod: &Pod) -> bool {
    !pod.ending && pod.place.is_some() && pod.answer.is_some()
}

/// Adds a new member as a learner, or updates the address of a member that has moved.
fn admit(view: &View<'_>, genesis: &Genesis) -> Option<LeaderRequest> {
    if !view.can_change_to(&view.voters()) {
        return None;
    }
    let seen = view.membership.at;
    let has_genesis =
        |pod: &&Pod| pod.answer.as_ref().is_some_and(|response| response.genesis.as_ref() == Some(genesis));
    let mut pods: Vec<&Pod> =
        view.facts.pods.iter().filter(|pod| can_join(pod)).filter(has_genesis).collect();
    pods.sort_by_key(|pod| (!view.may_vote(&pod.name), pod.name.as_str()));
    pods.into_iter().find_map(|pod| {
        let id = pod.answer.as_ref()?.id;
        let place = pod.place.clone()?;
        let settled = view.place(id).is_some_and(|known| *known == place);
        (!settled).then_some(LeaderRequest::Learner { seen, id, place })
    })
}

/// Whether a leaving member has stopped, meaning that neither the leader nor the operator can reach it. The
/// leader's view is not enough, because a new leader has not heard from anyone yet.
fn has_left(view: &View<'_>, id: MemberId) -> bool {
    let responds = |pod: &Pod| pod.answer.as_ref().is_some_and(|response| response.id == id);
    view.health(id) == Health::Leaving && !view.is_reachable(id) && !view.facts.pods.iter().any(responds)
}

/// Removes a learner that is gone. A terminating learner stays until its sidecar exits, because it needs the
/// log to serve its last clients.
fn retire_learner(view: &View<'_>, is_gone: impl Fn(MemberId) -> bool) -> Option<LeaderRequest> {
    let voters = view.voters();
    let mut learners = view.membership.members.keys().filter(|id| !voters.contains(id));
    let id = *learners.find(|id| is_gone(**id))?;
    view.can_change_to(&voters).then_some(LeaderRequest::Remove {
        seen: view.membership.at,
        id,
        stays: false,
    })
}

/// Replaces a lost voter with a learner, or else removes it so that it no longer counts toward the quorum.
fn replace_lost(view: &View<'_>) -> Option<LeaderRequest> {
    let wanted = view.voters().len() <= view.facts.voters;
    let successor = |id| if wanted { promote(view, Some(id)) } else { None };
    voters_with_health(view, Health::Lost).find_map(|id| successor(id).or_else(|| remove(view, id, false)))
}

/// Replaces a leaving voter, which keeps voting until a learner can take over.
///
/// It is demoted without a replacement if none is expected, or if the others would have no quorum after it
/// exits. If that demotion is blocked by a long-silent voter that may have lost its disk, the silent voter is
/// demoted first.
fn replace_leaving(view: &View<'_>, genesis: &Genesis) -> Option<LeaderRequest> {
    let voters = view.voters();
    if voters.len() > view.facts.voters {
        return removable_voters(view, Health::Leaving).find_map(|id| remove(view, id, true));
    }
    let staying =
        voters.iter().filter(|id| view.health(**id) != Health::Leaving && view.is_reachable(**id)).count();
    let can_wait = staying >= quorum(voters.len()) && expects_candidate(view, genesis);
    // A voter that this leader has never heard from was already gone before the election.
    let is_long_silent =
        |id| !view.is_reachable(id) && view.seen_ms(id).is_none_or(|ago| ago >= LONG_SILENCE_MS);
    let silent = || {
        voters_with_health(view, Health::Silent)
            .filter(|id| is_long_silent(*id) && has_ephemeral_disk(view, *id))
    };
    let demote = |id| {
        let demote_silent = || silent().find_map(|other| remove(view, other, true));
        if can_wait { None } else { remove(view, id, true).or_else(demote_silent) }
    };
    removable_voters(view, Health::Leaving).find_map(|id| promote(view, Some(id)).or_else(|| demote(id)))
}

/// Whether the member's disk is ephemeral.
fn has_ephemeral_disk(view: &View<'_>, id: MemberId) -> bool {
    let pod = view.place(id).and_then(|place| view.facts.pods.iter().find(|pod| pod.name == place.pod));
    pod.is_some_and(|pod| pod.claim.is_none())
}

/// Voters with the given health. The leader is excluded if a healthy voter remains, because it transfers
/// leadership first.
fn removable_voters(view: &View<'_>, health: Health) -> impl Iterator<Item = MemberId> {
    let has_healthy_voter = view.voters().iter().any(|id| view.health(*id) == Health::Well);
    let leader = view.leader.id;
    voters_with_health(view, health).filter(move |id| *id != leader || !has_healthy_voter)
}

/// Promotes a learner in place of an unavailable voter. Without a suitable learner, the voter keeps its vote.
///
/// This covers a voter whose next pod reuses its disk, so that any majority of the voters' disks can
/// continue. It also covers a voter on an unreachable node, which the cluster may take minutes to declare
/// lost.
fn replace_unavailable(view: &View<'_>) -> Option<LeaderRequest> {
    let silent = voters_with_health(view, Health::Silent).filter(|id| !view.is_reachable(*id));
    removable_voters(view, Health::Away).chain(silent).find_map(|id| promote(view, Some(id)))
}

/// Whether any pod could eventually become a voter.
fn expects_candidate(view: &View<'_>, genesis: &Genesis) -> bool {
    let belongs = |response: &Member| response.genesis.as_ref().is_none_or(|known| known == genesis);
    let is_voter = |response: &Member| view.voters().contains(&response.id);
    view.facts.pods.iter().any(|pod| {
        !pod.ending
            && view.may_vote(&pod.name)
            && pod.answer.as_ref().is_none_or(|response| belongs(response) && !is_voter(response))
    })
}

/// Transfers leadership away from a leader that is terminating or should not vote. That takes milliseconds, whereas an
/// election after its exit takes an election timeout.
fn transfer_leadership(view: &View<'_>) -> Option<LeaderRequest> {
    let voters = view.voters();
    let to = voters.into_iter().filter(|id| *id != view.leader.id && view.is_promotable(*id));
    // The most up-to-date voter can take over soonest.
    let to = to.max_by_key(|id| (view.is_candidate(*id), view.matched(*id)))?;
    let is_due = view.pod.ending || !view.is_eligible(view.leader.id) && view.is_candidate(to);
    is_due.then_some(LeaderRequest::HandOver { to })
}

/// Gives the vote of a member that should not have one to a dedicated voter. A leader without any eligible voter to
/// transfer its leadership to first gets one more voter.
fn replace_ineligible(view: &View<'_>) -> Option<LeaderRequest> {
    let voters = view.voters();
    let follower = voters.iter().copied().find(|id| *id != view.leader.id && !view.is_eligible(*id));
    match follower {
        Some(id) => promote(view, Some(id)),
        None if voters.iter().all(|id| !view.is_eligible(*id)) => promote(view, None),
        None => None,
    }
}

/// Demotes one voter to learner if there are too many.
fn shrink(view: &View<'_>) -> Option<LeaderRequest> {
    let voters = view.voters();
    if voters.len() <= view.facts.voters {
        return None;
    }
    let others = voters.iter().filter(|id| **id != view.leader.id);
    let is_leaving = |id| view.health(id) == Health::Leaving;
    let demotion_rank = |id| {
        (
            is_leaving(id),
            !view.is_eligible(id),
            !view.is_promotable(id),
            colocated_count(view, &voters, id),
            id,
        )
    };
    let id = *others.max_by_key(|id| demotion_rank(**id))?;
    remove(view, id, true)
}

/// Promotes a caught-up learner if there are too few voters.
fn grow(view: &View<'_>) -> Option<LeaderRequest> {
    if view.voters().len() < view.facts.voters { promote(view, None) } else { None }
}

/// Replaces a voter that shares a node with another voter by a learner on a node without any.
fn spread(view: &View<'_>) -> Option<LeaderRequest> {
    let voters = view.voters();
    let colocated =
        voters.iter().filter(|id| **id != view.leader.id && colocated_count(view, &voters, **id) > 0);
    let colocated = *colocated.max_by_key(|id| (colocated_count(view, &voters, **id), **id))?;
    let candidate = candidate(view, Some(colocated))?;
    let rest: BTreeSet<MemberId> = voters.into_iter().filter(|id| *id != colocated).collect();
    if colocated_count(view, &rest, candidate) > 0 { None } else { promote(view, Some(colocated)) }
}

/// Promotes the best learner, if that is safe now.
fn promote(view: &View<'_>, instead_of: Option<MemberId>) -> Option<LeaderRequest> {
    let id = candidate(view, instead_of)?;
    let mut after = view.voters();
    after.retain(|id| Some(*id) != instead_of);
    after.insert(id);
    view.can_change_to(&after).then_some(LeaderRequest::Promote { seen: view.membership.at, id, instead_of })
}

/// The promotable learner on the node with the fewest voters.
fn candidate(view: &View<'_>, instead_of: Option<MemberId>) -> Option<MemberId> {
    let voters = view.voters();
    let rest: BTreeSet<MemberId> = voters.iter().copied().filter(|id| Some(*id) != instead_of).collect();
    let learners = view.membership.members.keys().copied().filter(|id| !voters.contains(id));
    learners.filter(|id| view.is_candidate(*id)).min_by_key(|id| (colocated_count(view, &rest, *id), *id))
}

/// Demotes or removes a voter, if the others keep a quorum without it.
fn remove(view: &View<'_>, id: MemberId, as_learner: bool) -> Option<LeaderRequest> {
    let mut after = view.voters();
    after.remove(&id);
    let is_safe = !after.is_empty() && view.can_change_to(&after);
    is_safe.then_some(LeaderRequest::Remove { seen: view.membership.at, id, stays: as_learner })
}

fn voters_with_health(view: &View<'_>, health: Health) -> impl Iterator<Item = MemberId> {
    view.voters().into_iter().filter(move |id| view.health(*id) == health)
}

/// How many other `members` are on the same node as `id`.
fn colocated_count(view: &View<'_>, members: &BTreeSet<MemberId>, id: MemberId) -> usize {
    let zone = |id: MemberId| view.place(id).map(|place| place.zone.as_str());
    members.iter().filter(|other| **other != id && zone(**other) == zone(id)).count()
}
