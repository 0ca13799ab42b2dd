//! Finds labeled pods without a sidecar, and checks whether a replacement would get one.
//!
//! A pod is uninjected if it was created while the webhook was unavailable, or was labeled after creation.

use std::sync::Arc;

use decree_crds::DecisionEngine;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::history::EvictionHistory;
use crate::admission::inject::rejection::Refusal;
use crate::admission::inject::select::Skip;
use crate::admission::inject::sidecar::Sidecar;
use crate::admission::inject::{self, Admission};
use crate::kubernetes::pods;

/// Live pods that carry the engine label but have no sidecar.
pub(crate) fn without_sidecar(all_pods: &[Arc<Pod>]) -> impl Iterator<Item = &Pod> {
    all_pods
        .iter()
        .map(AsRef::as_ref)
        .filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod) && !pods::is_injected(pod))
}

/// Uninjected pods that may be evicted once injection is known to work.
///
/// Each owner gets one eviction. It gets another only after a pod it has created since then is ready with a
/// sidecar, so an owner whose pods are never injected is tried just once.
pub(crate) fn replaceable<'a>(all_pods: &'a [Arc<Pod>], history: &EvictionHistory) -> Vec<&'a Pod> {
    let is_worth_evicting = |pod: &&Pod| {
        let Some(owner) = pods::owner(pod) else { return false };
        let Some(before) = history.pods_at_uninjected_eviction(&owner.uid) else { return true };
        all_pods.iter().any(|other| {
            let of_owner = pods::owner(other).is_some_and(|other_owner| other_owner.uid == owner.uid);
            let is_newer = other.uid().is_some_and(|uid| !before.contains(&uid));
            of_owner && is_newer && pods::is_ready(other)
        })
    };
    without_sidecar(all_pods).filter(is_worth_evicting).collect()
}

/// Checks that the webhook would admit a replacement for this pod. An already injected pod passes.
///
/// # Errors
/// Returns a user-facing reason if the replacement would be rejected or left uninjected.
pub(crate) fn would_be_injected(
    pod: &Pod,
    engine: &DecisionEngine,
    defaults: &Sidecar,
) -> Result<(), String> {
    let namespace = pod.namespace().unwrap_or_default();
    match inject::admit(&as_submitted(pod), &namespace, &[engine], defaults) {
        Admission::Injected { .. }
        | Admission::Amended { .. }
        | Admission::Unchanged(Skip::AlreadyInjected) => Ok(()),
        // The pod's annotation was overwritten. Its replacement comes from a template without the sidecar.
        Admission::Refused(Refusal::ContainerTaken) if pods::is_injected(pod) => Ok(()),
        Admission::Refused(refusal) => {
            Err(format!("eviction is blocked because the replacement pod would be rejected: {refusal}"))
        }
        Admission::Unchanged(skip) => {
            Err(format!("eviction is blocked because injection skips this pod: {}", skip.reason()))
        }
    }
}

/// The pod as its owner would submit it, without the fields that are set at run time.
fn as_submitted(pod: &Pod) -> Pod {
    let mut stripped = Pod { status: None, ..pod.clone() };
    stripped.metadata.uid = None;
    stripped.metadata.resource_version = None;
    if let Some(spec) = &mut stripped.spec {
        spec.node_name = None;
    }
    stripped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::pods::example;

    fn pod(name: &str, injected: bool) -> Arc<Pod> {
        let mut pod = example(name, true);
        if !injected {
            pod.spec.as_mut().unwrap().init_containers = None;
        }
        Arc::new(pod)
    }

    fn names(pods: &[&Pod]) -> Vec<String> {
        pods.iter().map(|pod| pod.name_any()).collect()
    }

    #[test]
    fn an_owner_gets_another_eviction_only_after_a_replacement_was_injected() {
        let mut history = EvictionHistory::default();
        let all_pods = [pod("a", false), pod("b", false), pod("c", true)];
        assert_eq!(without_sidecar(&all_pods).count(), 2);
        assert_eq!(names(&replaceable(&all_pods, &history)), ["a", "b"]);
        history.record_uninjected_eviction("owner", all_pods.iter().filter_map(|pod| pod.uid()).collect());
        assert!(replaceable(&all_pods[1..], &history).is_empty(), "c had its sidecar before");
        let still_uninjected = [pod("d", false), pod("b", false), pod("c", true)];
        assert!(replaceable(&still_uninjected, &history).is_empty());
        let injected = [pod("d", true), pod("b", false)];
        assert_eq!(names(&replaceable(&injected, &history)), ["b"]);
    }

    fn engine() -> DecisionEngine {
        serde_json::from_value(serde_json::json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": "policy", "namespace": "shop"},
            "spec": {
                "kafka": {"bootstrapServers": ["k:9092"]},
                "agents": [{"class": "opa", "app": {"port": 8181}, "apply": {"path": "/"}}],
            },
        }))
        .unwrap()
    }

    #[test]
    fn a_pod_whose_replacement_would_be_rejected_or_skipped_is_kept_with_the_reason() {
        let check = |change: &dyn Fn(&mut Pod)| {
            let mut pod = pod("a", false).as_ref().clone();
            pod.spec.as_mut().unwrap().containers[0].ports = None;
            change(&mut pod);
            would_be_injected(&pod, &engine(), &Sidecar::new("sidecar:1"))
        };
        assert_eq!(check(&|_| {}), Ok(()));
        let ran = check(&|pod| pod.spec.as_mut().unwrap().node_name = Some("node1".into()));
        assert_eq!(ran, Ok(()), "the assigned node is not part of the template");
        let host = check(&|pod| pod.spec.as_mut().unwrap().host_network = Some(true)).unwrap_err();
        assert!(host.contains("would be rejected") && host.contains("hostNetwork"), "{host}");
        let unlabelled = check(&|pod| pod.metadata.labels = None).unwrap_err();
        assert!(unlabelled.contains("injection skips this pod"), "{unlabelled}");

        let named = |pod: &mut Pod| pod.spec.as_mut().unwrap().containers[0].name = "decree".into();
        assert!(check(&named).unwrap_err().contains("would be rejected"));
        let agent = pod("a", true);
        let lost_its_annotation = would_be_injected(&agent, &engine(), &Sidecar::new("sidecar:1"));
        assert_eq!(lost_its_annotation, Ok(()), "its template has no sidecar");
    }

    #[test]
    fn an_ownerless_pod_is_not_replaceable() {
        let mut ownerless = pod("a", false).as_ref().clone();
        ownerless.metadata.owner_references = None;
        assert!(replaceable(&[Arc::new(ownerless)], &EvictionHistory::default()).is_empty());
    }
}
