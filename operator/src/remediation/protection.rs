//! Plans an engine's PodDisruptionBudgets. Decree omits its own where a user-managed one already selects the pods.

use std::sync::Arc;

use decree_crds::labels;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::{Resource, ResourceExt};
use serde::Serialize;

use crate::backend::raft::disruption::{DisruptionAllowance, drains_blocked};
use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::model::spec::{Class, Engine};
use crate::resources;

/// The budgets to apply or delete.
#[derive(Debug, Default, PartialEq)]
pub struct Guards {
    /// PodDisruptionBudgets to apply.
    pub budgets: Vec<PodDisruptionBudget>,
    /// PodDisruptionBudgets to delete, as name and UID.
    pub budgets_gone: Vec<(String, String)>,
    /// Warnings to report.
    pub alerts: Vec<Alert>,
}

/// Plans the changes. `budgets` are all those in the engine's namespace. `allowance` is the
/// group's disruption allowance, or `None` with the Kafka backend.
#[must_use]
pub fn plan(
    engine: &Engine,
    all_pods: &[Arc<Pod>],
    budgets: &[Arc<PodDisruptionBudget>],
    allowance: Option<DisruptionAllowance>,
) -> Guards {
    let mut guards = Guards::default();
    let mut wanted_budgets = vec![];
    if let Some(allowance) = allowance {
        let pods: Vec<&Pod> =
            all_pods.iter().map(AsRef::as_ref).filter(|pod| !pods::is_terminal(pod)).collect();
        let others = selecting(engine, &pods, budgets, |budget| budget.spec.as_ref()?.selector.as_ref());
        if !others.is_empty() {
            guards.alerts.push(other_budgets_of_group(allowance.agents, &others));
        } else {
            let budget = budget_of_group(engine, allowance, all_pods);
            let name = budget.name_any();
            let managed_budget = budgets.iter().find(|managed_budget| managed_budget.name_any() == name);
            // The replica count that the pods' controllers want, regardless of how many pods exist yet.
            let wanted =
                managed_budget.and_then(|managed_budget| Some(managed_budget.status.as_ref()?.expected_pods));
            guards.alerts.extend(drains_blocked(allowance, wanted, &name));
            wanted_budgets.push(budget);
        }
    }
    for class in &engine.classes {
        let selected_pods: Vec<&Pod> = all_pods
            .iter()
            .map(AsRef::as_ref)
            .filter(|pod| pods::class(pod, engine) == Some(class))
            .collect();
        let pods: Vec<&Pod> = selected_pods.iter().copied().filter(|pod| !pods::is_terminal(pod)).collect();
        if allowance.is_none() {
            let others = selecting(engine, &pods, budgets, |budget| budget.spec.as_ref()?.selector.as_ref());
            if !others.is_empty() {
                guards.alerts.push(other_budgets(class, &others));
            } else if has_expected_count(&selected_pods) {
                wanted_budgets.push(resources::budget::of_class(engine, class, None));
            } else if !selected_pods.iter().any(|pod| is_job_or_daemon(pod)) {
                wanted_budgets.push(resources::budget::of_class(engine, class, Some(pods.len())));
            }
        }
    }
    (guards.budgets, guards.budgets_gone) = difference(engine, wanted_budgets, budgets);
    guards
}

/// The single budget that covers all agents of a group's engine. `all_pods` holds the engine's pods.
pub(crate) fn budget_of_group(
    engine: &Engine,
    allowance: DisruptionAllowance,
    all_pods: &[Arc<Pod>],
) -> PodDisruptionBudget {
    // The budget's selector excludes pods labeled as uninjected.
    let selected = |pod: &&Pod| !pod.labels().contains_key(labels::UNINJECTED);
    let selected_pods: Vec<&Pod> = all_pods.iter().map(AsRef::as_ref).filter(selected).collect();
    let existing =
        selected_pods.iter().filter(|pod| !pods::is_terminal(pod) && !pods::is_terminating(pod)).count();
    resources::budget::of_group(engine, allowance, (!has_expected_count(&selected_pods)).then_some(existing))
}

/// Classes that have as many agents as their controllers want, according to the engine's own budgets. No
/// further pods are expected for them.
pub(crate) fn complete_classes<'a>(
    engine: &'a Engine,
    all_pods: &[Arc<Pod>],
    budgets: &[Arc<PodDisruptionBudget>],
) -> Vec<&'a str> {
    let existing: Vec<&Pod> =
        all_pods.iter().map(AsRef::as_ref).filter(|pod| pods::is_injected(pod)).collect();
    let existing: Vec<&Pod> =
        existing.into_iter().filter(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod)).collect();
    // For a `minAvailable` budget, Kubernetes reports only the number of existing pods.
    let wanted = |name: &str| {
        let managed_budget = budgets.iter().find(|managed_budget| {
            managed_budget.name_any() == name
                && resources::belongs_to(managed_budget.meta(), &engine.name.name)
        })?;
        managed_budget.spec.as_ref()?.max_unavailable.as_ref()?;
        // The status of a new or changed budget has not been computed yet.
        let status = managed_budget
            .status
            .as_ref()
            .filter(|status| status.observed_generation == managed_budget.metadata.generation)?;
        usize::try_from(status.expected_pods).ok()
    };
    let of_all =
        wanted(&labels::engine_object(&engine.name.name)).is_some_and(|wanted| existing.len() >= wanted);
    let is_complete = |class: &&Class| {
        let wanted = wanted(&labels::class_object(&engine.name.name, &class.name));
        let of_class = existing.iter().filter(|pod| pods::class(pod, engine) == Some(*class)).count();
        of_all || wanted.is_some_and(|wanted| of_class >= wanted)
    };
    engine.classes.iter().filter(is_complete).map(|class| class.name.as_str()).collect()
}

/// Whether the pod belongs to a Job or DaemonSet. A node drain skips such pods or waits for them to finish.
fn is_job_or_daemon(pod: &Pod) -> bool {
    pods::owner(pod).is_some_and(|owner| matches!(owner.kind.as_str(), "Job" | "DaemonSet"))
}

/// Whether Kubernetes can compute the expected number of these pods from their controllers' scale.
///
/// Jobs, DaemonSets and many custom resources have no scale, and ownerless pods have no expected count. In
/// those cases a `maxUnavailable` budget rejects every eviction, even after the pods have finished.
fn has_expected_count(pods: &[&Pod]) -> bool {
    const SCALED: [&str; 3] = ["ReplicaSet", "StatefulSet", "ReplicationController"];
    let mut owners = pods.iter().filter_map(|pod| pods::owner(pod)).peekable();
    let owned = owners.peek().is_some();
    (owned || pods.is_empty()) && owners.all(|owner| SCALED.contains(&owner.kind.as_str()))
}

/// Names of the objects that select one of the pods and are not managed by Decree for this engine.
pub(super) fn selecting<K>(
    engine: &Engine,
    pods: &[&Pod],
    objects: &[Arc<K>],
    selector: impl Fn(&K) -> Option<&LabelSelector>,
) -> Vec<String>
where
    K: kube::Resource<DynamicType = ()>,
{
    let foreign = objects.iter().filter(|object| {
        !resources::belongs_to(object.meta(), &engine.name.name)
            && pods.iter().any(|pod| pods::selects(selector(object), pod))
    });
    foreign.map(|object| object.name_any()).collect()
}

/// Returns the `wanted` objects that are missing or out of date, and our existing objects that are no longer
/// wanted.
pub(super) fn difference<K>(
    engine: &Engine,
    wanted: Vec<K>,
    current: &[Arc<K>],
) -> (Vec<K>, Vec<(String, String)>)
where
    K: kube::Resource<DynamicType = ()> + Serialize,
{
    let name = |meta: &ObjectMeta| meta.name.clone().unwrap_or_default();
    let obsolete = current.iter().filter(|object| {
        resources::belongs_to(object.meta(), &engine.name.name)
            && !wanted.iter().any(|wanted| wanted.meta().name == object.meta().name)
    });
    let obsolete =
        obsolete.map(|object| (name(object.meta()), object.meta().uid.clone().unwrap_or_default())).collect();
    let differs = |wanted: &K| {
        let existing = current.iter().find(|object| object.meta().name == wanted.meta().name);
        existing.is_none_or(|existing| {
            // Leave alone a user's object that has the same name but selects none of our pods.
            resources::belongs_to(existing.meta(), &engine.name.name)
                && !resources::is_up_to_date(wanted, existing.as_ref())
        })
    };
    (wanted.into_iter().filter(differs).collect(), obsolete)
}

fn other_budgets(class: &Class, others: &[String]) -> Alert {
    let advice = match others {
        [_] => {
            "Make sure it allows evicting one pod at a time, including an unready one \
             (unhealthyPodEvictionPolicy: AlwaysAllow)."
        }
        _ => "Keep only one, because Kubernetes cannot evict a pod that several budgets select.",
    };
    Alert {
        reason: "OtherDisruptionBudget",
        message: format!(
            "PodDisruptionBudget {} selects agents of class {}, so Decree does not create its own. {advice}",
            pods::format_names(others.iter().map(String::as_str)),
            class.name
        ),
    }
}

fn other_budgets_of_group(max_unavailable: usize, others: &[String]) -> Alert {
    Alert {
        reason: "OtherDisruptionBudget",
        message: format!(
            "PodDisruptionBudget {} selects agents of this engine, so Decree does not create its own. \
             To protect the quorum, make sure exactly one budget selects all agents and allows at most \
             {max_unavailable} to be unavailable.",
            pods::format_names(others.iter().map(String::as_str)),
        ),
    }
}

/// The engine that a Decree-managed object belongs to, according to its labels.
pub(crate) fn engine_of(meta: &ObjectMeta) -> Option<&String> {
    let labels = meta.labels.as_ref()?;
    let is_managed = labels.get(labels::MANAGED_BY).is_some_and(|by| by == labels::FIELD_MANAGER);
    if is_managed { labels.get(labels::ENGINE) } else { None }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::policy::v1::PodDisruptionBudgetStatus;
    use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::pods::example;
    use crate::model::spec::example as engine;

    const ONE: DisruptionAllowance = DisruptionAllowance { agents: 1, members: 3, unready: false };

    fn user_budget_named(name: &str, selector: serde_json::Value) -> Arc<PodDisruptionBudget> {
        let budget = json!({
            "metadata": {"name": name, "namespace": "shop", "uid": name}, "spec": {"selector": selector, "minAvailable": 1},
        });
        Arc::new(serde_json::from_value(budget).unwrap())
    }

    #[test]
    fn a_class_budget_is_applied_only_if_it_is_missing() {
        let pods = [Arc::new(example("a", true))];
        let first = plan(&engine(), &pods, &[], None);
        assert_eq!(first.budgets.len(), 1);
        assert!(first.alerts.is_empty());
        let existing = Arc::new(first.budgets[0].clone());
        assert_eq!(plan(&engine(), &pods, &[existing], None), Guards::default());
    }

    #[test]
    fn no_budget_is_created_beside_a_users_own() {
        let pods = [Arc::new(example("a", true))];
        let managed = Arc::new(plan(&engine(), &pods, &[], None).budgets[0].clone());
        let user_budget = user_budget_named("mine", json!({"matchLabels": {"app": "opa"}}));
        let elsewhere = user_budget_named(
            "another",
            json!({"matchExpressions": [
                {"key": "app", "operator": "NotIn", "values": ["opa"]},
            ]}),
        );
        let beside = plan(&engine(), &pods, &[managed, user_budget.clone(), elsewhere.clone()], None);
        assert!(beside.budgets.is_empty());
        assert_eq!(beside.budgets_gone[0].0, "decree-policy.opa");
        assert!(beside.alerts[0].message.contains("mine selects"), "{}", beside.alerts[0].message);
        let several = user_budget_named("all", json!({}));
        let two = plan(&engine(), &pods, &[user_budget, several], None);
        assert!(
            two.alerts[0].message.contains("all, mine") && two.alerts[0].message.contains("Keep only one")
        );
        assert_eq!(plan(&engine(), &pods, &[elsewhere], None).budgets.len(), 1);
    }

    #[test]
    fn a_group_has_one_budget_for_all_its_agents() {
        let pods = [Arc::new(example("a", true))];
        let of_group = plan(&engine(), &pods, &[], Some(ONE));
        assert_eq!(of_group.budgets.len(), 1);
        let spec = of_group.budgets[0].spec.as_ref().unwrap();
        assert_eq!(spec.max_unavailable, Some(IntOrString::Int(1)));
        assert_eq!(spec.selector.as_ref().unwrap().match_labels.as_ref().unwrap().len(), 1);
        let user_budget = user_budget_named("mine", json!({"matchLabels": {"app": "opa"}}));
        let none = DisruptionAllowance { agents: 0, ..ONE };
        let beside = plan(&engine(), &pods, &[user_budget], Some(none));
        assert!(beside.budgets.is_empty() && beside.alerts[0].message.contains("at most 0"));
    }

    #[test]
    fn a_groups_budget_excludes_pods_labeled_as_uninjected() {
        let mut pod = example("a", true);
        let budget = plan(&engine(), &[Arc::new(pod.clone())], &[], Some(ONE)).budgets.remove(0);
        let selector = budget.spec.and_then(|spec| spec.selector);
        assert!(pods::selects(selector.as_ref(), &pod));
        pod.labels_mut().insert(labels::UNINJECTED.into(), "true".into());
        assert!(!pods::selects(selector.as_ref(), &pod));
    }

    #[test]
    fn a_budget_that_was_relaxed_for_one_eviction_is_restored() {
        let pods = [Arc::new(example("a", true))];
        let planned_budgets =
            |existing: &[Arc<PodDisruptionBudget>]| plan(&engine(), &pods, existing, Some(ONE)).budgets;
        let wanted = planned_budgets(&[]);
        let relaxed = Arc::new(resources::budget::allowing_unready_evictions(&wanted[0]));
        assert_eq!(planned_budgets(&[relaxed]), wanted);
        assert_eq!(planned_budgets(&[Arc::new(wanted[0].clone())]), []);
    }

    #[test]
    fn blocked_drains_are_reported_once_the_expected_pod_count_is_known() {
        let pods = [Arc::new(example("a", true))];
        let none = Some(DisruptionAllowance { agents: 0, ..ONE });
        let mut budget = plan(&engine(), &pods, &[], none).budgets.remove(0);
        let mut reasons = |expected_pods: Option<i32>| -> Vec<_> {
            let status = |expected_pods| PodDisruptionBudgetStatus { expected_pods, ..Default::default() };
            budget.status = expected_pods.map(status);
            let alerts = plan(&engine(), &pods, &[Arc::new(budget.clone())], none).alerts;
            alerts.iter().map(|alert| alert.reason).collect()
        };
        assert_eq!((reasons(None), reasons(Some(3))), (vec![], vec![]), "the group grows");
        assert_eq!(reasons(Some(1)), ["DrainsBlocked"]);
    }

    #[test]
    fn a_class_is_complete_when_it_has_the_expected_number_of_pods() {
        let engine = engine();
        let pods = ["a", "b"].map(|name| Arc::new(example(name, true)));
        for allowance in [None, Some(ONE)] {
            let mut budget = plan(&engine, &pods, &[], allowance).budgets.remove(0);
            let mut complete_with = |pods: &[Arc<Pod>], wanted| {
                budget.status =
                    Some(PodDisruptionBudgetStatus { expected_pods: wanted, ..Default::default() });
                complete_classes(&engine, pods, &[Arc::new(budget.clone())])
            };
            assert_eq!(complete_with(&pods, 3), Vec::<&str>::new());
            assert_eq!(complete_with(&pods, 2), ["opa"]);
            assert_eq!(complete_with(&pods[1..], 2), Vec::<&str>::new());
        }
        assert_eq!(
            complete_classes(&engine, &pods, &[]),
            Vec::<&str>::new(),
            "the expected count is unknown without a budget"
        );
    }

    #[test]
    fn job_pods_get_no_class_budget_even_after_they_finish() {
        let mut pod = of_job("a");
        assert!(plan(&engine(), &[Arc::new(pod.clone())], &[], None).budgets.is_empty());
        pod.status.get_or_insert_default().phase = Some("Succeeded".into());
        assert!(plan(&engine(), &[Arc::new(pod)], &[], None).budgets.is_empty());
    }

    #[test]
    fn a_job_among_a_groups_agents_switches_the_budget_to_min_available() {
        let mut pods: Vec<_> = ["a", "b", "c"].map(|name| Arc::new(example(name, true))).into();
        let number = |pods: &[Arc<Pod>]| {
            let budget = plan(&engine(), pods, &[], Some(ONE)).budgets.remove(0);
            budget.spec.map(|spec| (spec.max_unavailable, spec.min_available))
        };
        assert_eq!(number(&pods), Some((Some(IntOrString::Int(1)), None)));
        pods.push(Arc::new(of_job("d")));
        assert_eq!(number(&pods), Some((None, Some(IntOrString::Int(3)))));
        assert_eq!(
            number(&pods[3..]),
            Some((None, Some(IntOrString::Int(2)))),
            "two members' pods are about to be recreated"
        );
        let mut done = of_job("d");
        done.status.get_or_insert_default().phase = Some("Succeeded".into());
        pods[3] = Arc::new(done);
        assert_eq!(
            number(&pods),
            Some((None, Some(IntOrString::Int(2)))),
            "Kubernetes still looks up the finished pod's controller"
        );
    }

    fn of_job(name: &str) -> Pod {
        let mut pod = example(name, true);
        pod.metadata.owner_references.as_mut().unwrap()[0].kind = "Job".into();
        pod
    }
}
