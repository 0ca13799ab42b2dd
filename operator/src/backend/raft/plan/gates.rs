//! Decides which readiness gates open. A gate opens once the group can tolerate the pod deletion that a
//! rollout performs next.
//!
//! A Deployment's rollout ignores disruption budgets. Without the gates, it could replace pods faster than the group
//! can replace voters.

use std::collections::BTreeMap;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::Member;

use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::step::GateReason;
use crate::backend::raft::view::{Health, MAX_CAUGHT_UP_LAG, View, quorum};

/// Pods whose gate opens now. An open gate never closes, so a group-wide problem does not make every pod
/// unready.
///
/// A rollout deletes an old pod as soon as a new one is ready. No gate therefore opens while an eligible
/// learner still has to be promoted in place of a lost, leaving or missing voter.
pub(super) fn open(view: &View<'_>) -> Vec<String> {
    let members = || view.membership.members.keys().copied();
    let candidates = members().filter(|id| view.is_candidate(*id)).count();
    let is_healthy = |id: &&MemberId| view.health(**id) == Health::Well || view.counts_toward_quorum(**id);
    let voters = view.voters().iter().filter(is_healthy).count();
    if voters < candidates.min(view.facts.voters) {
        return vec![];
    }
    let is_member = |id: MemberId| members().any(|member| member == id);
    let opens = |pod: &&Pod| {
        let id = pod.answer.as_ref().map(|response| response.id);
        !pod.open && !pod.ending && id.is_some_and(|id| is_member(id) && view.is_promotable(id))
    };
    view.facts.pods.iter().filter(opens).map(|pod| pod.name.clone()).collect()
}

/// Pods whose gate stays closed, with the reason. Unresponsive pods are omitted, because nothing new is known
/// about them.
pub(super) fn closed(facts: &Facts, view: Option<&View<'_>>, opens: &[String]) -> Vec<(String, GateReason)> {
    let still_closed = facts.pods.iter().filter(|pod| !pod.open && !pod.ending && !opens.contains(&pod.name));
    still_closed
        .filter_map(|pod| Some((pod.name.clone(), closed_reason(view, pod.answer.as_ref()?.id))))
        .collect()
}

fn closed_reason(view: Option<&View<'_>>, id: MemberId) -> GateReason {
    let Some(view) = view else {
        return ("NoLeader", "The group has no leader. Check the conditions of its ConsensusGroup.");
    };
    match view.place(id) {
        None => ("Joining", "The member has not joined the group yet."),
        Some(_) if !view.is_promotable(id) => (
            "CatchingUp",
            "The member is catching up with the log. If this persists, check that the pods can reach each \
             other on port 7073.",
        ),
        Some(_) => ("Promoting", "The member has caught up and is waiting for a change of voters."),
    }
}

/// Pods whose gate opens although the group has no leader. A StatefulSet may create the next pod only once
/// this one is ready, and no leader can be elected without the next pods.
///
/// This applies only if a quorum is impossible without voters whose volumes are waiting for their pods. The
/// pod must have a persistent volume, so that no disk is lost whichever pod its controller deletes next. It
/// must also have most of the log: a voter had it when it was promoted, and a learner is checked by its
/// position. In a group of two, a returning member may lack what the other has ordered alone since.
pub(super) fn open_without_leader(
    facts: &Facts,
    genesis: &Genesis,
    voters: &[BTreeMap<MemberId, String>],
) -> Vec<String> {
    let is_present =
        |(id, pod): &(&MemberId, &String)| !matches!(facts.health(**id, pod), Health::Away | Health::Lost);
    if voters.iter().all(|set| set.iter().filter(is_present).count() >= quorum(set.len())) {
        return vec![];
    }
    let is_voter = |response: &Member| voters.iter().any(|set| set.contains_key(&response.id));
    let is_caught_up_learner = |response: &Member| {
        let last = response.last.map(|last| genesis.position(last).0.saturating_add(MAX_CAUGHT_UP_LAG));
        response.membership.as_ref().is_some_and(|known| known.members.contains_key(&response.id))
            && last >= Some(facts.last_known_position().0)
    };
    let opens = |(pod, response): &(&Pod, &Member)| {
        !pod.open
            && !pod.ending
            && pod.claim.is_some()
            && !response.held
            && (is_voter(response) || is_caught_up_learner(response))
    };
    facts.responses(genesis).filter(opens).map(|(pod, _)| pod.name.clone()).collect()
}
