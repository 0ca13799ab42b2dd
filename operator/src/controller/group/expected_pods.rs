//! Determines which pods should exist. Only a terminating pod's StatefulSet tells a restart with the same
//! volume from a scale-down.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use crate::kubernetes::pods;

/// Maps existing pods and missing member pods to their StatefulSet, or to `None` for a running pod without
/// one. Terminating pods of other controllers are omitted, because their replacements' names are unknown.
pub(crate) fn stateful_sets<'a>(
    pods: &[&Pod],
    members: impl Iterator<Item = &'a str>,
) -> BTreeMap<String, Option<String>> {
    let with_owner = |pod: &&Pod| {
        let owner = pods::owner(pod).filter(|o| o.kind == "StatefulSet" && o.api_version == "apps/v1");
        let set = owner.map(|owner| owner.name.clone());
        (set.is_some() || !pods::is_terminating(pod)).then(|| (pod.name_any(), set))
    };
    let absent = members.filter(|member| pods.iter().all(|pod| pod.name_any() != *member));
    let absent =
        absent.filter_map(|member| Some((member.to_owned(), Some(split_ordinal(member)?.0.to_owned()))));
    pods.iter().filter_map(with_owner).chain(absent).collect()
}

/// The pods in `owners` that should exist. A StatefulSet that is not in `sets` has been deleted.
pub fn wanted(
    owners: &BTreeMap<String, Option<String>>,
    sets: &BTreeMap<String, StatefulSet>,
) -> BTreeSet<String> {
    let is_expected = |(pod, set): &(&String, &Option<String>)| {
        set.as_ref().is_none_or(|set| sets.get(set).is_some_and(|set| includes(set, pod)))
    };
    owners.iter().filter(is_expected).map(|(pod, _)| pod.clone()).collect()
}

fn includes(set: &StatefulSet, pod: &str) -> bool {
    let Some(spec) = &set.spec else { return false };
    if set.metadata.deletion_timestamp.is_some() {
        return false;
    }
    let first = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let pods = first..first.saturating_add(spec.replicas.unwrap_or(1));
    split_ordinal(pod).is_some_and(|(_, ordinal)| pods.contains(&ordinal))
}

/// Splits a pod name into StatefulSet name and ordinal.
fn split_ordinal(pod: &str) -> Option<(&str, i32)> {
    let (set, ordinal) = pod.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, version: &str, kind: &str, terminating: bool) -> Pod {
        let mut pod = pods::example(name, true);
        let owner = &mut pod.metadata.owner_references.as_mut().unwrap()[0];
        owner.api_version = version.into();
        owner.kind = kind.into();
        owner.name = "opa".into();
        pod.metadata.deletion_timestamp =
            terminating.then(|| serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap());
        pod
    }

    fn set(spec: &Value) -> BTreeMap<String, StatefulSet> {
        let set = json!({"metadata": {"name": "opa"}, "spec": spec});
        BTreeMap::from([("opa".to_owned(), serde_json::from_value(set).unwrap())])
    }

    #[test]
    fn the_replicas_and_ordinals_of_a_stateful_set_decide_its_expected_pods() {
        let all =
            [pod("opa-0", "apps/v1", "StatefulSet", false), pod("opa-1", "apps/v1", "StatefulSet", true)];
        let owners = stateful_sets(&all.each_ref(), ["opa-0", "opa-2", "other-7", "lone"].into_iter());
        let spec = |more: Value| {
            let mut spec = json!({"selector": {}, "serviceName": "opa", "template": {}});
            spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            wanted(&owners, &set(&spec)).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(spec(json!({"replicas": 3})), ["opa-0", "opa-1", "opa-2"]);
        assert_eq!(spec(json!({"replicas": 2})), ["opa-0", "opa-1"]);
        assert_eq!(spec(json!({})), ["opa-0"], "the default is one replica");
        assert_eq!(spec(json!({"replicas": 2, "ordinals": {"start": 1}})), ["opa-1", "opa-2"]);
        assert!(spec(json!({"replicas": 0})).is_empty());
        assert!(wanted(&owners, &BTreeMap::new()).is_empty(), "the StatefulSet was deleted");
    }

    #[test]
    fn pods_of_other_controllers_are_expected_until_they_terminate() {
        for (version, kind) in [("apps.kruise.io/v1beta1", "StatefulSet"), ("apps/v1", "ReplicaSet")] {
            let all = [pod("opa-0", version, kind, false), pod("opa-1", version, kind, true)];
            let owners = stateful_sets(&all.each_ref(), std::iter::empty());
            assert_eq!(
                wanted(&owners, &BTreeMap::new()),
                BTreeSet::from(["opa-0".to_owned()]),
                "{version} {kind}"
            );
        }
    }
}
