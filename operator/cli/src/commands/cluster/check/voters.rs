//! Finds the nodes and zones of a group's voters.

use decree_crds::{DecisionEngine, labels};
use decree_operator::model::reasons::Group;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::client::cluster::Cluster;
use crate::client::health::finding::Finding;
use crate::manifest::production::placement::{self, Placement};
use crate::manifest::workload::{items, text};
use crate::manifest::{GROUP, Object};

const ZONE: &str = "topology.kubernetes.io/zone";

/// `objects` has the engine's group, and `agents` are the application's pods.
pub(super) async fn check(
    cluster: &Cluster,
    engine: &DecisionEngine,
    objects: &[Object],
    agents: &[&Pod],
) -> Vec<Finding> {
    let Some(reference) = &engine.spec.consensus_group else { return Vec::new() };
    let group = objects.iter().find(|object| object.kind() == GROUP && object.name() == reference.name);
    let Some(group) = group else { return Vec::new() };
    let are_dedicated = group.value["status"]["dedicatedVoters"] == true;
    let mut dedicated = Vec::new();
    if are_dedicated {
        let selector = ListParams::default().labels(&format!("{}={}", labels::VOTER, engine.name_any()));
        let api = cluster.api::<Pod>(&engine.namespace().unwrap_or_default());
        match cluster.call(api.list(&selector)).await {
            Ok(found) => dedicated = found.items,
            Err(error) => return vec![Finding::unchecked("the voters' nodes", &[Group::DataAtRisk], &error)],
        }
    }
    // Both kinds vote while a group moves to dedicated voters.
    let pods: Vec<&Pod> = agents.iter().copied().chain(&dedicated).collect();
    let api = Api::<Node>::all(cluster.client.clone());
    let mut voters = Vec::new();
    let mut unchecked = None;
    for node in nodes(group, &pods) {
        let mut zone = None;
        if let Some(name) = &node
            && unchecked.is_none()
        {
            match cluster.call(api.get_opt(name)).await {
                Ok(found) => zone = found.and_then(|found| found.labels().get(ZONE).cloned()),
                Err(error) => {
                    unchecked = Some(Finding::unchecked("the voters' zones", &[Group::DataAtRisk], &error))
                }
            }
        }
        voters.push(Placement { node, zone });
    }
    placement::check(&voters, are_dedicated).into_iter().chain(unchecked).collect()
}

/// The node of each voter, or `None` if its pod is missing or not scheduled.
fn nodes(group: &Object, pods: &[&Pod]) -> Vec<Option<String>> {
    let mut found = Vec::new();
    for voter in items(&group.value["status"]["members"]).iter().filter(|member| member["role"] == "Voter") {
        let pod = pods.iter().find(|pod| pod.name_any() == text(&voter["pod"]));
        found.push(pod.and_then(|pod| pod.spec.as_ref()?.node_name.clone()));
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn learners_are_ignored_and_a_voter_without_a_pod_still_counts() {
        let members = [("a", "Voter"), ("a", "Learner"), ("gone", "Voter")]
            .map(|(pod, role)| json!({"pod": pod, "role": role}));
        let group = Object { source: String::new(), value: json!({"status": {"members": members}}) };
        let pod = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n", "containers": []}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(nodes(&group, &[&pod]), [Some("n".to_owned()), None]);
    }
}
