//! Renders PodDisruptionBudgets, which limit a node drain to as many agents as the backend can spare.

use std::collections::BTreeMap;

use decree_crds::labels;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::metadata;
use crate::backend::raft::disruption::DisruptionAllowance;
use crate::kubernetes::pods::selector;
use crate::model::spec::{Class, Engine};

/// The eviction policy that lets unready pods be evicted regardless of the budget.
const ALWAYS: &str = "AlwaysAllow";

/// The budget for one class with the Kafka backend: one agent at a time. Unready agents can always be
/// evicted, because there is no quorum to protect and they would otherwise block a drain forever.
///
/// See [`of_group`] for `pods`.
pub fn of_class(engine: &Engine, class: &Class, pods: Option<usize>) -> PodDisruptionBudget {
    let min_available = pods.map(|pods| number(pods.saturating_sub(1)));
    PodDisruptionBudget {
        metadata: metadata(engine, &labels::class_object(&engine.name.name, &class.name)),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: min_available.is_none().then_some(IntOrString::Int(1)),
            min_available,
            selector: Some(selector(engine, class)),
            unhealthy_pod_eviction_policy: Some(ALWAYS.to_owned()),
        }),
        status: None,
    }
}

/// The budget for an engine with a group, all of whose agents are members. An unready member may hold entries
/// that another has lost, so it can be evicted only while the budget is met, unless its log outlives the pod.
///
/// `pods` is the current pod count, given if Kubernetes cannot determine the expected count. The budget must
/// then use `minAvailable`.
pub fn of_group(engine: &Engine, allowance: DisruptionAllowance, pods: Option<usize>) -> PodDisruptionBudget {
    // Also count members whose pods are about to be recreated.
    let min_available = pods.map(|pods| number(pods.max(allowance.members).saturating_sub(allowance.agents)));
    let unready = if allowance.unready { ALWAYS } else { "IfHealthyBudget" };
    let label = (labels::ENGINE.to_owned(), engine.name.name.clone());
    let not_uninjected = LabelSelectorRequirement {
        key: labels::UNINJECTED.to_owned(),
        operator: "DoesNotExist".to_owned(),
        values: None,
    };
    PodDisruptionBudget {
        metadata: metadata(engine, &labels::engine_object(&engine.name.name)),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: min_available.is_none().then(|| number(allowance.agents)),
            min_available,
            selector: Some(LabelSelector {
                match_labels: Some(BTreeMap::from([label])),
                match_expressions: Some(vec![not_uninjected]),
            }),
            unhealthy_pod_eviction_policy: Some(unready.to_owned()),
        }),
        status: None,
    }
}

fn number(number: usize) -> IntOrString {
    IntOrString::Int(i32::try_from(number).unwrap_or(i32::MAX))
}

/// A copy of `budget` that always allows evicting unready pods. Kubernetes reads the policy on each eviction.
pub(crate) fn allowing_unready_evictions(budget: &PodDisruptionBudget) -> PodDisruptionBudget {
    let mut relaxed = budget.clone();
    relaxed.spec.get_or_insert_default().unhealthy_pod_eviction_policy = Some(ALWAYS.to_owned());
    relaxed
}
