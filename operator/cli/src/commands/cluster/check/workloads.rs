//! Finds what no engine's status shows: pods that a controller cannot create, and pods whose engine does not exist.

use std::collections::BTreeMap;

use anyhow::Result;
use decree_crds::{DecisionEngine, labels};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, ResourceExt};

use crate::client::agents;
use crate::client::cluster::Cluster;
use crate::client::health::finding::{Finding, SERVING, Section, details};
use crate::render::diagnosis::{Diagnosis, PROBLEMS};
use crate::util::output::excerpt;

const CONCURRENT_LOOKUPS: usize = 8;
const MESSAGE_LENGTH: usize = 1024;

/// An engine's namespace and name.
type Key = (String, String);

/// For an engine that is missing, or that the operator ignores.
pub(super) fn unexamined(findings: Vec<Finding>) -> Diagnosis {
    let mut diagnosis = Diagnosis::from(findings);
    diagnosis.add_gap(PROBLEMS, "The operator does not monitor its pods.");
    diagnosis
}

#[derive(Default)]
pub(super) struct Workloads {
    /// The pods with an engine label.
    pods: Vec<Pod>,
    failures: BTreeMap<Key, Vec<Finding>>,
}

impl Workloads {
    /// Reads `namespace`, or all namespaces. Adds what it cannot read to `findings`.
    pub(super) async fn fetch(
        cluster: &Cluster,
        namespace: Option<&str>,
        findings: &mut Vec<Finding>,
    ) -> Self {
        let (pods, events): (Api<Pod>, Api<Event>) = match namespace {
            Some(namespace) => (cluster.api(namespace), cluster.api(namespace)),
            None => (Api::all(cluster.client.clone()), Api::all(cluster.client.clone())),
        };
        let mut workloads = Self::default();
        match cluster.call(pods.list(&ListParams::default().labels(labels::ENGINE))).await {
            Ok(pods) => workloads.pods = pods.items,
            Err(error) => findings.push(Finding::unchecked("for pods without an engine", SERVING, &error)),
        }
        if let Err(error) = workloads.find_failures(cluster, &events).await {
            findings.push(Finding::unchecked("pod creation", SERVING, &error));
        }
        workloads
    }

    /// Starts from Events, because a StatefulSet reports the failure nowhere else.
    async fn find_failures(&mut self, cluster: &Cluster, api: &Api<Event>) -> Result<()> {
        let mut events =
            cluster.call(api.list(&ListParams::default().fields("reason=FailedCreate"))).await?.items;
        events.sort_by_key(|event| event.last_timestamp.clone());
        let mut latest = BTreeMap::new();
        for event in events {
            latest.insert(event.involved_object.uid.clone(), event);
        }
        let look_up = |event: Event| async move {
            let found = controller_of(cluster, &event).await;
            (event, found)
        };
        let lookups = futures::stream::iter(latest.into_values()).map(look_up).buffered(CONCURRENT_LOOKUPS);
        let mut result = Ok(());
        for (event, found) in lookups.collect::<Vec<_>>().await {
            match found {
                Ok(Some(controller)) => self.add_failure(&event, &controller),
                Ok(None) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Records the Event if it is about an engine's pods and still applies. Events outlive their cause.
    fn add_failure(&mut self, event: &Event, controller: &DynamicObject) {
        let template = &controller.data["spec"]["template"];
        let Some(engine) = template["metadata"]["labels"][labels::ENGINE].as_str() else { return };
        let kind = event.involved_object.kind.as_deref().unwrap_or_default();
        let uid = controller.uid();
        let has_succeeded_since = self.pods.iter().any(|pod| {
            pod.owner_references().iter().any(|owner| Some(&owner.uid) == uid.as_ref())
                && pod.metadata.creation_timestamp > event.last_timestamp
        });
        if event.involved_object.uid != uid || has_succeeded_since || !lacks_pods(kind, controller) {
            return;
        }
        let cause = excerpt(event.message.as_deref().unwrap_or_default(), MESSAGE_LENGTH);
        let message = format!("{kind} {} cannot create pods: {cause}", controller.name_any());
        let fix = format!("Correct this before you restart or delete any agent. {}", details("FailedCreate"));
        let key = (controller.namespace().unwrap_or_default(), engine.to_owned());
        self.failures.entry(key).or_default().push(Finding::failure("FailedCreate", message, fix));
    }

    pub(super) fn pods(&self, engine: &DecisionEngine) -> Vec<&Pod> {
        let name = engine.name_any();
        let in_namespace = self.pods.iter().filter(|pod| pod.metadata.namespace == engine.metadata.namespace);
        in_namespace.filter(|pod| pod.labels().get(labels::ENGINE) == Some(&name)).collect()
    }

    /// One finding for each controller that cannot create the engine's pods.
    pub(super) fn failures(&self, engine: &DecisionEngine) -> Vec<Finding> {
        self.failures.get(&key_of(engine)).cloned().unwrap_or_default()
    }

    /// A section for each engine that pods or failing controllers name, and that is not among `engines`.
    pub(super) fn without_engine(&self, engines: &[DecisionEngine]) -> Vec<Section> {
        let mut running: BTreeMap<Key, Vec<String>> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| !matches!(agents::phase(pod), "Succeeded" | "Failed")) {
            if pod.metadata.deletion_timestamp.is_none()
                && let Some(engine) = pod.labels().get(labels::ENGINE)
            {
                let key = (pod.namespace().unwrap_or_default(), engine.clone());
                running.entry(key).or_default().push(pod.name_any());
            }
        }
        let mut missing = self.failures.clone();
        for (key, pods) in running {
            let message = format!(
                "The engine does not exist, so these pods are not monitored and cannot be replaced: {}.",
                pods.join(", ")
            );
            let fix = "Apply the engine again, or delete the workload if you no longer need its data.";
            missing.entry(key).or_default().insert(0, Finding::failure("EngineMissing", message, fix));
        }
        for engine in engines {
            missing.remove(&key_of(engine));
        }
        missing
            .into_iter()
            .map(|((namespace, name), findings)| Section {
                subject: format!("Engine {namespace}/{name}"),
                diagnosis: unexamined(findings),
            })
            .collect()
    }
}

fn key_of(engine: &DecisionEngine) -> Key {
    (engine.namespace().unwrap_or_default(), engine.name_any())
}

/// The object that the Event is about, if it exists and is one of Kubernetes' own pod controllers.
async fn controller_of(cluster: &Cluster, event: &Event) -> Result<Option<DynamicObject>> {
    let object = &event.involved_object;
    let (Some(kind), Some(namespace), Some(name)) = (&object.kind, &object.namespace, &object.name) else {
        return Ok(None);
    };
    let group = match kind.as_str() {
        "ReplicaSet" | "StatefulSet" | "DaemonSet" => "apps",
        "Job" => "batch",
        _ => return Ok(None),
    };
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
    let api = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), namespace, &resource);
    cluster.call(api.get_opt(name)).await
}

fn lacks_pods(kind: &str, controller: &DynamicObject) -> bool {
    let spec = &controller.data["spec"];
    let status = &controller.data["status"];
    let count = |field: &str| status[field].as_u64().unwrap_or(0);
    match kind {
        "DaemonSet" => count("updatedNumberScheduled") < count("desiredNumberScheduled"),
        // Each of a Job's conditions means that it has ended or is suspended.
        "Job" => !status["conditions"].as_array().into_iter().flatten().any(|one| one["status"] == "True"),
        _ => count("replicas") < spec["replicas"].as_u64().unwrap_or(1),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn engine(namespace: &str) -> DecisionEngine {
        let mut engine = DecisionEngine::new("tally", from_value(json!({"agents": []})).unwrap());
        engine.metadata.namespace = Some(namespace.to_owned());
        engine
    }

    fn with_pod(created: &str) -> Workloads {
        let pod = json!({"metadata": {
            "name": "web-0", "namespace": "shop", "labels": {"decree.dev/engine": "tally"},
            "creationTimestamp": format!("2026-01-01T{created}:00Z"),
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "u"}],
        }});
        Workloads { pods: vec![from_value(pod).unwrap()], ..Workloads::default() }
    }

    /// The findings for a controller that wants two pods and failed at 12:00.
    fn failures(kind: &str, uid: &str, status: Value, pod_created: &str) -> Vec<Finding> {
        let event = json!({
            "metadata": {}, "involvedObject": {"kind": kind, "uid": "u"},
            "message": "exceeded quota", "lastTimestamp": "2026-01-01T12:00:00Z",
        });
        let controller = json!({
            "metadata": {"name": "web", "namespace": "shop", "uid": uid},
            "spec": {"replicas": 2, "template": {"metadata": {"labels": {"decree.dev/engine": "tally"}}}},
            "status": status,
        });
        let mut workloads = with_pod(pod_created);
        workloads.add_failure(&from_value(event).unwrap(), &from_value(controller).unwrap());
        assert!(workloads.failures(&engine("other")).is_empty());
        workloads.failures(&engine("shop"))
    }

    #[test]
    fn a_failure_to_create_pods_is_reported_only_while_it_applies() {
        let daemons = |pods: u32| json!({"desiredNumberScheduled": 2, "updatedNumberScheduled": pods});
        for (kind, lacking, complete) in [
            ("ReplicaSet", json!({"replicas": 1}), json!({"replicas": 2})),
            ("StatefulSet", json!({}), json!({"replicas": 2})),
            ("DaemonSet", daemons(1), daemons(2)),
            ("Job", json!({}), json!({"conditions": [{"type": "Complete", "status": "True"}]})),
        ] {
            let found = failures(kind, "u", lacking.clone(), "11:00");
            assert_eq!(found[0].message, format!("{kind} web cannot create pods: exceeded quota"));
            assert!(failures(kind, "u", complete, "11:00").is_empty(), "{kind} has its pods");
            assert!(failures(kind, "u", lacking.clone(), "12:01").is_empty(), "{kind} has created one since");
            assert!(failures(kind, "new", lacking, "11:00").is_empty(), "{kind} was recreated");
        }
    }

    #[test]
    fn running_pods_of_a_deleted_engine_are_reported() {
        let mut workloads = with_pod("11:00");
        assert!(workloads.without_engine(&[engine("shop")]).is_empty());
        let text = workloads.without_engine(&[engine("other")])[0].to_string();
        assert!(
            text.starts_with("Engine shop/tally\nNot serving:\n  FAIL  EngineMissing: ")
                && text.contains("web-0"),
            "{text}"
        );
        workloads.pods[0].status = from_value(json!({"phase": "Succeeded"})).unwrap();
        assert!(workloads.without_engine(&[]).is_empty());
    }
}
