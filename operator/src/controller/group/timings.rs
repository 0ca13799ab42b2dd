//! Detects members whose Raft timings differ from the spec. Raft reads them only once, when a member starts.

use decree_crds::ConsensusGroupSpec;
use kube::ResourceExt;

use crate::backend::raft::pod::QueriedPod;
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::resources;

/// Returns a warning that names the pods to restart.
pub fn outdated(spec: &ConsensusGroupSpec, all: &[QueriedPod]) -> Option<Alert> {
    let wanted = resources::group::timings(spec);
    let differs = |queried: &&QueriedPod| {
        let actual = queried.answer.as_ref().and_then(|member| member.timings);
        actual.is_some_and(|actual| actual != wanted) && !pods::is_terminating(&queried.pod)
    };
    let outdated: Vec<String> = all.iter().filter(differs).map(|queried| queried.pod.name_any()).collect();
    (!outdated.is_empty()).then(|| Alert {
        reason: "PodsOutdated",
        message: format!(
            "Some pods still use the previous electionTimeout or heartbeatInterval: {}. Restart these pods \
             to apply the change.",
            pods::format_names(outdated.iter().map(String::as_str))
        ),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::backend::raft::plan::tests::group;

    #[test]
    fn members_that_started_with_other_timings_are_listed() {
        let before = ConsensusGroupSpec::default();
        let mut all: Vec<QueriedPod> = group(&[1, 2, 3], &[])
            .pods
            .into_iter()
            .map(|pod| QueriedPod {
                pod: Arc::new(pods::example(&pod.name, true)),
                agent: None,
                answer: pod.answer,
            })
            .collect();
        for queried in &mut all[..2] {
            queried.answer.as_mut().unwrap().timings = Some(resources::group::timings(&before));
        }
        assert_eq!(outdated(&before, &all), None);
        let after = ConsensusGroupSpec { election_timeout: Duration::from_secs(3).into(), ..before };
        all[0].answer.as_mut().unwrap().timings = Some(resources::group::timings(&after));
        let message = outdated(&after, &all).unwrap().message;
        assert!(message.contains("opa-2.") && !message.contains("opa-1"), "{message}");
    }
}
