//! Workloads with the revisions `v1` and `v2`, and their pods, for tests.

use decree_crds::labels;
use decree_wire::rollout::REVISION_VARIABLE;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use super::{ROLLOUT_NUMBER, Workloads};
use crate::kubernetes::pods;

/// A pod of the ReplicaSet that is named after its revision.
pub(crate) fn pod(name: &str, revision: &str, ready: bool) -> Pod {
    let mut pod = pods::example(name, ready);
    pod.owner_references_mut()[0].name = revision.into();
    let spec = json!({
        "containers": [{"name": "opa", "lifecycle": {"preStop": {"httpGet": {"path": "/drained", "port": 7071}}}}],
        "initContainers": [{"name": "decree", "env": [{"name": REVISION_VARIABLE, "value": revision}]}],
    });
    Pod { spec: from_value(spec).unwrap(), ..pod }
}

pub(crate) fn stateful_pod(ordinal: usize, revision: &str, ready: bool) -> Pod {
    let mut pod = pod(&format!("opa-{ordinal}"), revision, ready);
    let owner = &mut pod.owner_references_mut()[0];
    owner.kind = "StatefulSet".into();
    owner.name = "opa".into();
    pod.labels_mut().insert(labels::CONTROLLER_REVISION_HASH.into(), revision.into());
    pod
}

/// A Deployment and its two ReplicaSets with these rollout numbers.
pub(crate) fn deployment(deployment_number: u64, [v1, v2]: [u64; 2]) -> Workloads {
    let numbered = |number: u64| ObjectMeta {
        annotations: Some([(ROLLOUT_NUMBER.to_owned(), number.to_string())].into()),
        ..ObjectMeta::default()
    };
    let owners = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "opa", "uid": "d", "controller": true}]);
    let set =
        |number| ObjectMeta { owner_references: from_value(owners.clone()).unwrap(), ..numbered(number) };
    Workloads {
        replica_sets: [("v1".to_owned(), set(v1)), ("v2".to_owned(), set(v2))].into(),
        deployments: [("opa".to_owned(), numbered(deployment_number))].into(),
        ..Workloads::default()
    }
}

/// A StatefulSet of three pods, two of which have its current revision `v1`.
pub(crate) fn stateful_set_object(update: &str, mut spec: Value) -> StatefulSet {
    spec["replicas"] = json!(3);
    spec["selector"] = json!({});
    spec["template"] = json!({});
    let status = json!({
        "replicas": 3, "observedGeneration": 1, "currentReplicas": 2, "currentRevision": "v1", "updateRevision": update,
    });
    from_value(json!({"metadata": {"name": "opa", "generation": 1}, "spec": spec, "status": status})).unwrap()
}

pub(crate) fn stateful_set(update: &str, spec: Value) -> Workloads {
    let set = stateful_set_object(update, spec);
    Workloads { stateful_sets: [("opa".to_owned(), set)].into(), ..Workloads::default() }
}

/// Sets the number of available pods in the StatefulSet's status.
pub(crate) fn with_available(mut workloads: Workloads, count: usize) -> Workloads {
    let status = workloads.stateful_sets.get_mut("opa").unwrap().status.as_mut().unwrap();
    status.available_replicas = Some(count.try_into().unwrap());
    workloads
}

pub(crate) fn parallel() -> Value {
    let mut spec = partitioned(0);
    spec["podManagementPolicy"] = json!("Parallel");
    spec
}

pub(crate) fn partitioned(partition: i32) -> Value {
    json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}}})
}
