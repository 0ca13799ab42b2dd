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
/// `is_heard` is false for a member known to be unreachable, for example because its node is gone while its
/// pod still exists.
pub(super) fn let_go(
    facts: &Facts,
    voters: &[BTreeMap<MemberId, String>],
    is_heard: impl Fn(MemberId) -> bool,
) -> Vec<String> {
    let all: BTreeMap<MemberId, &str> =
        voters.iter().flatten().map(|(id, pod)| (*id, pod.as_str())).collect();
    let is = |id: MemberId, health: &[Health]| health.contains(&facts.health(id, all[&id]));
    let stays =
        all.iter().any(|(id, pod)| is(*id, &[Health::Well, Health::Silent]) && facts.wanted.contains(*pod));
    let goes = |id: &MemberId| {
        let answers = facts.pods.iter().filter_map(|pod| pod.answer.as_ref());
        answers.filter(|answer| answer.id == *id).any(|answer| answer.let_go == Some(true))
    };
    let there = all.keys().copied().filter(|id| is(*id, &[Health::Well, Health::Silent, Health::Leaving]));
    // A voter that leaves permanently does not count, because this same round may demote it.
    let ends = |id: &MemberId| is(*id, &[Health::Leaving]) && !facts.returns(*id, all[id]);
    let mut there: BTreeSet<MemberId> = there.filter(|id| !goes(id) && !ends(id)).collect();
    let mut may_go = |pod: &&Pod| {
        let waits = pod.answer.as_ref().filter(|answer| pod.ending && answer.let_go == Some(false));
        let Some(id) = waits.map(|answer| answer.id).filter(|id| there.contains(id)) else { return false };
        let is_needed = voters.iter().any(|set| {
            let serves = |other: &&MemberId| **other != id && there.contains(other) && is_heard(**other);
            set.keys().filter(serves).count() < quorum(set.len())
        });
        (!is_needed || !stays) && facts.returns(id, &pod.name) && there.remove(&id)
    };
    facts.pods.iter().filter(|pod| may_go(pod)).map(|pod| pod.name.clone()).collect()
}
