//! Releases terminating voters whose replacement pods reuse their disks. They exit without losing their vote,
//! one at a time if the quorum requires it.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::group::MemberId;

use crate::backend::raft::facts::{Facts, Pod};
use crate::backend::raft::view::{Health, quorum};

/// Pods whose sidecars may exit now, given the group's voter sets.
///
/// A voter that is not needed for the quorum is released immediately, so that it returns sooner. A needed
/// voter keeps running until another returns, it is demoted, or its grace period ends. If no voter stays to
/// order entries, all are released.
///
/// `is_reachable` is false for a member known to be unreachable, for example because its node is gone while its
/// pod still exists.
pub(super) fn pods_to_release(
    facts: &Facts,
    voters: &[BTreeMap<MemberId, String>],
    is_reachable: impl Fn(MemberId) -> bool,
) -> Vec<String> {
    let all: BTreeMap<MemberId, &str> =
        voters.iter().flatten().map(|(id, pod)| (*id, pod.as_str())).collect();
    let has_health = |id: MemberId, health: &[Health]| health.contains(&facts.health(id, all[&id]));
    let any_stays = all
        .iter()
        .any(|(id, pod)| has_health(*id, &[Health::Well, Health::Silent]) && facts.wanted.contains(*pod));
    let is_released = |id: &MemberId| {
        let responses = facts.pods.iter().filter_map(|pod| pod.answer.as_ref());
        responses.filter(|response| response.id == *id).any(|response| response.let_go)
    };
    let running =
        all.keys().copied().filter(|id| has_health(*id, &[Health::Well, Health::Silent, Health::Leaving]));
    // A voter that leaves permanently does not count, because this same round may demote it.
    let leaves_permanently =
        |id: &MemberId| has_health(*id, &[Health::Leaving]) && !facts.will_return(*id, all[id]);
    let mut running: BTreeSet<MemberId> =
        running.filter(|id| !is_released(id) && !leaves_permanently(id)).collect();
    let mut try_release = |pod: &&Pod| {
        let awaiting_release = pod.answer.as_ref().filter(|response| pod.ending && !response.let_go);
        let Some(id) = awaiting_release.map(|response| response.id).filter(|id| running.contains(id)) else {
            return false;
        };
        let is_needed = voters.iter().any(|set| {
            let is_available =
                |other: &&MemberId| **other != id && running.contains(other) && is_reachable(**other);
            set.keys().filter(is_available).count() < quorum(set.len())
        });
        (!is_needed || !any_stays) && facts.will_return(id, &pod.name) && running.remove(&id)
    };
    facts.pods.iter().filter(|pod| try_release(pod)).map(|pod| pod.name.clone()).collect()
}
