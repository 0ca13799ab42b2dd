//! Keeps a `Parallel` StatefulSet from deleting all its unready pods at once.
//!
//! From Kubernetes 1.37, a rolling update deletes every unready pod of an old revision, whatever `maxUnavailable` says.
//! An unready agent is still needed: it votes in its group, may hold the only copy of the log, and saves the state for a
//! handover. All agents are unready at a poison command, and so are the retired ones of a class with `apply`.
//!
//! The webhook therefore refuses the deletion while the pods with higher ordinals are being replaced, which is the order
//! of earlier versions, and while any other pod terminates. The controller tries again whenever one of its pods changes.
//!
//! The alternatives are worse. If halted agents reported ready, clients would reach them. `OnDelete` would break
//! `kubectl rollout status`, and would not protect existing manifests.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::core::Selector;
use kube::{Api, Client, ResourceExt};

use crate::kubernetes::pods;
use crate::kubernetes::workloads::{StatefulPod, controller};

/// Reviews the deletions that the StatefulSet controller requests.
#[derive(Clone)]
pub(super) struct Pacer {
    client: Client,
}

impl Pacer {
    pub(super) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Why `pod` must not be deleted yet, if it must not. The caller applies the timeout.
    pub(super) async fn review(&self, namespace: &str, pod: &Pod) -> Option<String> {
        match self.read_set(namespace, pod).await {
            Ok(found) => found.and_then(|(set, all)| objection(&set, pod, &all)),
            // A lasting failure must not block every rollout.
            Err(error) => {
                tracing::warn!(%error, namespace, pod = pod.name_any(), "cannot read the StatefulSet; allowing the deletion");
                None
            }
        }
    }

    /// Reads the pod's StatefulSet and its pods. Deletions are milliseconds apart, so no cache would show the last one.
    async fn read_set(
        &self,
        namespace: &str,
        pod: &Pod,
    ) -> Result<Option<(StatefulSet, Vec<Pod>)>, kube::Error> {
        let Some(name) = controller(&pod.metadata, "StatefulSet") else { return Ok(None) };
        let api = Api::<StatefulSet>::namespaced(self.client.clone(), namespace);
        let Some(set) = api.get_opt(name).await? else { return Ok(None) };
        // Not the engine's label, which the new template may lack.
        let selector = set.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()).ok());
        let Some(selector) = selector else { return Ok(None) };
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let all = api.list(&ListParams::default().labels_from(&selector)).await?;
        Ok(Some((set, all.items)))
    }
}

/// The set's status does not say whether the pod is outdated, because the controller writes it after the deletions.
fn objection(set: &StatefulSet, pod: &Pod, all: &[Pod]) -> Option<String> {
    let stateful = StatefulPod::new(set, pod)?;
    let has_stopped = pods::is_terminal(pod) || pods::is_terminating(pod);
    if has_stopped || !stateful.is_parallel() || !stateful.has_rolling_updates() {
        return None;
    }
    let in_service =
        all.iter().filter(|other| pods::has_ready_condition(other) && !pods::is_terminating(other));
    let in_service: Vec<String> = in_service.map(ResourceExt::name_any).collect();
    // A lower pod that is only unready may be waiting for this rollout, but one that terminates is being drained.
    let terminating: Vec<String> =
        all.iter().filter(|other| pods::is_terminating(other)).map(ResourceExt::name_any).collect();
    let lower = stateful.lower_names().filter(|name| terminating.contains(name));
    let higher = stateful.higher_names().filter(|name| !in_service.contains(name));
    let awaited: Vec<String> = lower.chain(higher).collect();
    (awaited.len() >= stateful.max_unavailable()).then(|| {
        format!(
            "An unready agent may still be needed for the log or a handover. The rollout continues by itself once \
             these pods are replaced and ready: {}.",
            pods::format_names(awaited.iter().map(String::as_str))
        )
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::workloads::fixtures::{parallel, stateful_pod, stateful_set_object};

    fn unready() -> Vec<Pod> {
        (0..3).map(|ordinal| stateful_pod(ordinal, "v1", false)).collect()
    }

    /// The pods that Kubernetes 1.37 deletes in one pass: the unready ones of `v1`, from the highest to a refusal.
    fn deleted(spec: Value, mut all: Vec<Pod>) -> Vec<String> {
        let set = stateful_set_object("v1", spec);
        let mut names = Vec::new();
        for index in (0..all.len()).rev() {
            let pod = &all[index];
            if pods::is_ready(pod) || pods::is_terminating(pod) || pods::revision(pod).unwrap() != "v1" {
                continue;
            }
            if objection(&set, pod, &all).is_some() {
                break;
            }
            names.push(pod.name_any());
            all[index].metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        }
        names
    }

    #[test]
    fn unready_pods_are_deleted_one_at_a_time() {
        let mut all = unready();
        assert_eq!(deleted(parallel(), all.clone()), ["opa-2"]);
        all.pop();
        assert!(deleted(parallel(), all.clone()).is_empty(), "the replacement does not exist yet");
        all.push(stateful_pod(2, "v2", false));
        assert!(deleted(parallel(), all.clone()).is_empty(), "it is not ready yet");
        all[2] = stateful_pod(2, "v2", true);
        assert_eq!(deleted(parallel(), all.clone()), ["opa-1"]);
        all[1] = stateful_pod(1, "v2", true);
        assert_eq!(deleted(parallel(), all), ["opa-0"]);
    }

    #[test]
    fn a_terminating_pod_is_awaited_even_while_it_is_ready() {
        let mut all = unready();
        all[2] = stateful_pod(2, "v1", true);
        all[2].metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        assert!(deleted(parallel(), all).is_empty());
    }

    #[test]
    fn a_rollout_waits_for_the_drain_of_a_lower_pod() {
        let set = stateful_set_object("v2", parallel());
        let mut all: Vec<Pod> = (0..3).map(|ordinal| stateful_pod(ordinal, "v1", true)).collect();
        assert_eq!(objection(&set, &all[2], &all), None);
        all[0].metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        assert!(objection(&set, &all[2], &all).unwrap().contains("opa-0"));
    }

    #[test]
    fn a_replacement_without_a_sidecar_counts_as_ready() {
        let mut all = unready();
        all[2] = stateful_pod(2, "v2", true);
        all[2].spec = None;
        let set = stateful_set_object("v2", parallel());
        assert_eq!(objection(&set, &all[1], &all), None);
    }

    #[test]
    fn max_unavailable_allows_more() {
        for (limit, count) in [(json!(2), 2), (json!("70%"), 2), (json!("10%"), 1), (json!("100%"), 3)] {
            let mut spec = parallel();
            spec["updateStrategy"]["rollingUpdate"]["maxUnavailable"] = limit.clone();
            assert_eq!(deleted(spec, unready()).len(), count, "{limit}");
        }
    }

    #[test]
    fn deletions_for_other_reasons_are_allowed() {
        let mut recreate = parallel();
        recreate["updateStrategy"] = json!({"type": "Recreate"});
        assert_eq!(deleted(recreate, unready()).len(), 3);

        let mut set = stateful_set_object("v1", parallel());
        let mut all = unready();
        all[0].status.as_mut().unwrap().phase = Some("Failed".into());
        assert_eq!(objection(&set, &all[0], &all), None);
        set.spec.as_mut().unwrap().replicas = Some(1);
        assert_eq!(objection(&set, &all[1], &all), None, "a scale-down");
    }
}
