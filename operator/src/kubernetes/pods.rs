//! Helpers that classify an engine's pods by lifecycle state, injection, readiness, class and owner.

use std::collections::BTreeMap;

use decree_crds::labels;
use decree_wire::code::{CODE_VARIABLE, Code};
use decree_wire::pod::CONTAINER;
use decree_wire::rollout::REVISION_VARIABLE;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use kube::core::{Selector, SelectorExt};
use kube::{Resource, ResourceExt};

use crate::model::spec::{Class, Engine};

pub use crate::model::conditions::format_names;

/// Whether the pod is terminating.
pub fn is_terminating(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
}

/// Whether the pod is in a terminal phase. Its controller has already replaced it, or never will.
pub fn is_terminal(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Whether the pod has a sidecar.
pub fn is_injected(pod: &Pod) -> bool {
    sidecar(pod).is_some()
}

/// Whether the pod is one of the dedicated voters that the operator runs.
pub fn is_voter(pod: &Pod) -> bool {
    pod.labels().contains_key(labels::VOTER) && !pod.labels().contains_key(labels::ENGINE)
}

/// The engine in whose Raft group the pod may be a member, as an agent or as a dedicated voter.
pub fn member_engine(pod: &Pod) -> Option<&String> {
    match pod.labels().get(labels::ENGINE) {
        Some(engine) => is_injected(pod).then_some(engine),
        None => pod.labels().get(labels::VOTER),
    }
}

/// The sidecar container, if any.
pub fn sidecar(pod: &Pod) -> Option<&Container> {
    pod.spec.as_ref()?.init_containers.as_ref()?.iter().find(|container| container.name == CONTAINER)
}

/// The revision that the pod's sidecar was given.
pub(crate) fn revision(pod: &Pod) -> Option<String> {
    sidecar_variable(pod, REVISION_VARIABLE)
}

/// The code that the pod's sidecar was given. `None` if an older release injected it.
pub(crate) fn code(pod: &Pod) -> Option<Code> {
    serde_json::from_str(&sidecar_variable(pod, CODE_VARIABLE)?).ok()
}

fn sidecar_variable(pod: &Pod, name: &str) -> Option<String> {
    let variable = sidecar(pod)?.env.iter().flatten().rfind(|variable| variable.name == name)?;
    Some(variable.value.as_ref()?.replace("$$", "$"))
}

/// Whether the pod is Ready and has a sidecar. A pod without one applies no commands.
pub fn is_ready(pod: &Pod) -> bool {
    is_injected(pod) && has_ready_condition(pod)
}

/// Whether Kubernetes considers the pod Ready, with or without a sidecar.
pub(crate) fn has_ready_condition(pod: &Pod) -> bool {
    has_condition(pod, "Ready", "True")
}

/// Whether the scheduler has not been able to place the pod yet.
pub(crate) fn is_unscheduled(pod: &Pod) -> bool {
    has_condition(pod, "PodScheduled", "False")
}

fn has_condition(pod: &Pod, condition: &str, status: &str) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|c| c.type_ == condition && c.status == status)
}

/// The class named by the pod's label, or the engine's only class if the label is absent.
pub fn class<'a>(pod: &Pod, engine: &'a Engine) -> Option<&'a Class> {
    match (pod.labels().get(labels::CLASS), engine.classes.as_slice()) {
        (None, [only]) => Some(only),
        (None, _) => None,
        (Some(wanted), classes) => classes.iter().find(|class| class.name == *wanted),
    }
}

/// The controller that replaces the pod when it is deleted.
pub fn owner(pod: &Pod) -> Option<&OwnerReference> {
    pod.owner_references().iter().find(|owner| owner.controller == Some(true))
}

/// Owners that keep an object from being garbage collected while these pods exist. Controllers are preferred to pods,
/// because otherwise each new pod would cause a write.
pub(crate) fn lasting_owners<'a>(pods: impl Iterator<Item = &'a Pod>) -> Vec<OwnerReference> {
    let mut owners = BTreeMap::new();
    for pod in pods {
        let Some(lasting) = owner(pod).cloned().or_else(|| pod.owner_ref(&())) else { continue };
        let lasting = OwnerReference { controller: None, block_owner_deletion: None, ..lasting };
        owners.insert(lasting.uid.clone(), lasting);
    }
    owners.into_values().collect()
}

/// The selector for a class's pods. The class label is optional if the engine has only one class.
pub fn selector(engine: &Engine, class: &Class) -> LabelSelector {
    let mut labels = BTreeMap::from([(labels::ENGINE.to_owned(), engine.name.name.clone())]);
    if engine.classes.len() > 1 {
        labels.insert(labels::CLASS.to_owned(), class.name.clone());
    }
    LabelSelector { match_labels: Some(labels), match_expressions: None }
}

/// Whether `selector` matches the pod. `None` matches nothing, and an empty selector matches everything.
pub fn selects(selector: Option<&LabelSelector>, pod: &Pod) -> bool {
    let selector = selector.cloned().and_then(|selector| Selector::try_from(selector).ok());
    selector.is_some_and(|selector| selector.matches(pod.labels()))
}

/// A test pod of the example engine.
#[cfg(test)]
pub(crate) fn example(name: &str, ready: bool) -> Pod {
    serde_json::from_value(serde_json::json!({
        "metadata": {
            "name": name, "namespace": "shop", "uid": format!("uid-{name}"),
            "labels": {"app": "opa", "decree.dev/engine": "policy", "decree.dev/class": "opa"},
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "opa", "uid": "owner", "controller": true,
            }],
        },
        "spec": {
            "containers": [{"name": "opa", "ports": [{"name": "http", "containerPort": 7072}]}],
            "initContainers": [{"name": "decree"}],
        },
        "status": {"phase": "Running",
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]},
    }))
    .unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::spec::example as engine;

    #[test]
    fn the_class_label_is_optional_for_an_engine_with_one_class() {
        let mut engine = engine();
        let mut pod = example("a", true);
        assert_eq!(class(&pod, &engine).unwrap().name, "opa");
        pod.labels_mut().remove(labels::CLASS);
        assert_eq!(class(&pod, &engine).unwrap().name, "opa");
        assert!(selects(Some(&selector(&engine, &engine.classes[0])), &pod));
        engine.classes.push(Class { name: "ml".into(), ..engine.classes[0].clone() });
        assert_eq!(class(&pod, &engine), None);
        assert!(!selects(Some(&selector(&engine, &engine.classes[0])), &pod));
    }

    #[test]
    fn a_name_list_is_sorted_deduplicated_and_cut_to_ten() {
        let names: Vec<String> = (10..22).map(|number| format!("p{number}")).collect();
        assert!(format_names(names.iter().map(String::as_str)).ends_with("p19 and 2 more"));
        assert_eq!(format_names(["b", "a", "b"]), "a, b");
    }
}
