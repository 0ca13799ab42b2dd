//! Computes pod deletion costs, so that a ReplicaSet scales down learners first and the leader last.

use decree_crds::labels;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::pod::QueriedPod;
use super::view::View;
use crate::kubernetes::pods;

const LEARNER: &str = "0";
const VOTER: &str = "100";
const LEADER: &str = "101";

/// The annotations to write, as pod name and value. A user-defined value is never overwritten.
pub fn costs(view: &View<'_>, queried_pods: &[QueriedPod]) -> Vec<(String, &'static str)> {
    let voters = view.voters();
    let wanted = queried_pods
        .iter()
        .filter(|queried| !pods::is_terminating(&queried.pod) && !pods::is_voter(&queried.pod))
        .filter_map(|queried| {
            let id = queried.answer.as_ref()?.id;
            let other = || if voters.contains(&id) { VOTER } else { LEARNER };
            let cost = if id == view.leader.id { LEADER } else { other() };
            differs(&queried.pod, cost).then(|| (queried.pod.name_any(), cost))
        });
    wanted.collect()
}

fn differs(pod: &Pod, cost: &str) -> bool {
    match pod.annotations().get(labels::POD_DELETION_COST).map(String::as_str) {
        None => cost != LEARNER,
        Some(current @ (LEARNER | VOTER | LEADER)) => current != cost,
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_defined_deletion_cost_is_never_overwritten() {
        let mut pod = pods::example("a", true);
        assert!(differs(&pod, VOTER) && !differs(&pod, LEARNER));
        pod.annotations_mut().insert(labels::POD_DELETION_COST.into(), VOTER.into());
        assert!(differs(&pod, LEARNER) && differs(&pod, LEADER) && !differs(&pod, VOTER));
        pod.annotations_mut().insert(labels::POD_DELETION_COST.into(), "-7".into());
        assert!(!differs(&pod, VOTER));
    }
}
