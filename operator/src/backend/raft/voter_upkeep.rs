//! Chooses the next dedicated voter to replace, after a change of its template or the loss of its volume. No I/O.

use decree_wire::member::Role;

use super::facts::Facts;
use super::view::View;

/// What Kubernetes reports about a dedicated voter's pod.
#[derive(Clone, Debug, Default)]
pub struct VoterPod {
    /// The pod's name.
    pub name: String,
    /// The pod has the `Ready` condition.
    pub is_ready: bool,
    /// The pod was created from an earlier template.
    pub is_outdated: bool,
    /// The pod's claim is being deleted, which completes only once the pod is gone.
    pub loses_claim: bool,
}

/// The pod to evict now. `view` is `None` without a leader.
///
/// A pod that does not vote anyway goes first, because its replacement may be what repairs it. A working voter goes only
/// while all voters work and the others could lead, and the leader last. A bad template therefore costs one voter at most.
pub fn next_eviction<'a>(facts: &Facts, view: Option<&View<'_>>, pods: &'a [VoterPod]) -> Option<&'a str> {
    if facts.pods.iter().any(|pod| pod.ending && facts.voter_set.contains(&pod.name)) {
        return None;
    }
    let has_other_copy = view.is_some_and(|view| view.voters().len() > 1);
    let is_due = |pod: &&VoterPod| if pod.loses_claim { has_other_copy } else { pod.is_outdated };
    let due = || pods.iter().filter(is_due);
    if let Some(idle) = due().find(|pod| is_idle(facts, pod)) {
        return Some(&idle.name);
    }
    let view = view.filter(|view| is_complete(view))?;
    let cannot_lead = |name: &String| facts.pods.iter().any(|pod| pod.name == *name && !pod.can_lead());
    let are_all_able = !pods.iter().any(|pod| cannot_lead(&pod.name));
    due()
        .filter(|pod| are_all_able || cannot_lead(&pod.name))
        .min_by_key(|pod| pod.name == view.pod.name)
        .map(|pod| pod.name.as_str())
}

fn is_idle(facts: &Facts, pod: &VoterPod) -> bool {
    let response =
        facts.pods.iter().find(|other| other.name == pod.name).and_then(|other| other.answer.as_ref());
    match response {
        Some(response) => response.role == Role::Learner || response.last.is_none(),
        None => !pod.is_ready,
    }
}

fn is_complete(view: &View<'_>) -> bool {
    let voters = view.voters();
    view.membership.committed
        && view.membership.voters.len() == 1
        && voters.len() >= view.facts.voters
        && voters.iter().all(|id| view.is_promotable(*id))
}
