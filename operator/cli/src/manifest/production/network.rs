//! Checks which ports of a class other pods can reach.

use decree_crds::DecisionEngineSpec;
use decree_wire::pod::port;
use serde_json::Value;

use super::class::Class;
use crate::manifest::Object;
use crate::manifest::workload::{
    is_managed, is_service_of, is_tcp, items, port_number, selects, target_port, text,
};
use crate::render::finding::Finding;

pub(super) const INGRESS: &str = "ingress";
const EGRESS: &str = "egress";

pub(super) fn check(spec: &DecisionEngineSpec, class: &Class<'_>, objects: &[&Object]) -> Vec<Finding> {
    let agent = class.agent;
    let mut findings = Vec::new();
    let name = &agent.class;
    let application = i64::from(agent.app.port);
    if class.workloads.is_empty() {
        findings.extend(exposure(class, &[], &Value::Null));
    }
    for workload in &class.workloads {
        let pod_labels = class.pod_labels(workload);
        let [ingress, egress] = [INGRESS, EGRESS].map(|direction| {
            objects
                .iter()
                .copied()
                .filter(|object| restricts(object, direction, &pod_labels))
                .collect::<Vec<_>>()
        });
        findings.extend(exposure(class, &ingress, class.container(workload)));
        if spec.consensus_group.is_some() {
            findings.extend(blocked_peers(name, INGRESS, &ingress));
            findings.extend(blocked_peers(name, EGRESS, &egress));
        }
        for service in
            objects.iter().filter(|object| agent.replicate.is_some() && is_service_of(object, &pod_labels))
        {
            if items(&service.value["spec"]["ports"])
                .iter()
                .any(|entry| is_tcp(entry) && *target_port(entry) == application)
            {
                findings.push(Finding::failure(
                    "Bypassed",
                    format!("Service {} targets port {application} of class {name}, so its requests miss the log.", service.name()),
                    "Set its targetPort to 7072.",
                ));
            }
        }
    }
    findings
}

fn blocked_peers(class: &str, direction: &str, policies: &[&Object]) -> Option<Finding> {
    let first = policies.first()?.name();
    if policies.iter().any(|policy| allows(policy, direction, port::PEERS.into(), &Value::Null)) {
        return None;
    }
    let message = format!(
        "NetworkPolicy {first} restricts the {direction} of class {class}. No policy allows Raft, so no write can commit."
    );
    let fix = if direction == INGRESS {
        "Allow port 7073 from the engine's pods and the operator, and port 7072 from clients."
    } else {
        "Allow port 7073 to the engine's pods, and the other egress in \
         docs/how-to/connect-an-application.md#network-policies."
    };
    Some(Finding::failure("PeersBlocked", message, fix))
}

/// `isolate` counts only without `policies`, because the operator otherwise adds no policy of its own.
fn exposure(class: &Class<'_>, policies: &[&Object], container: &Value) -> Option<Finding> {
    let name = &class.agent.class;
    let port = class.agent.app.port;
    let (reason, advice, container) = match class.agent.replicate {
        // Injection moves the port's name to the sidecar.
        Some(_) => ("AppPortExposed", "Set replicate.isolate to true.", &Value::Null),
        None => (
            "ApplyEndpointExposed",
            "Serve clients on another port, and set apply.isolate to true.",
            container,
        ),
    };
    let fix = if policies.is_empty() && !class.agent.isolates() {
        advice.to_owned()
    } else {
        let open = policies.iter().find(|policy| allows(policy, INGRESS, port.into(), container))?;
        format!("List the allowed ports in NetworkPolicy {}, without {port}.", open.name())
    };
    let message =
        format!("Other pods can reach port {port} of class {name}, and change one replica without the log.");
    Some(Finding::failure(reason, message, fix))
}

/// Whether `object` is one of the user's policies for this direction, and selects pods with these labels.
pub(super) fn restricts(object: &Object, direction: &str, pod: &Value) -> bool {
    let spec = &object.value["spec"];
    let has_direction = match items(&spec["policyTypes"]) {
        [] => direction == INGRESS || !items(&spec[direction]).is_empty(),
        types => types.iter().any(|listed| text(listed).eq_ignore_ascii_case(direction)),
    };
    object.kind() == "NetworkPolicy"
        && object.value["apiVersion"] == "networking.k8s.io/v1"
        && !is_managed(object)
        && has_direction
        && selects(&spec["podSelector"], pod)
}

/// Whether this TCP port is open for any peer. Names are resolved in `container`.
fn allows(policy: &Object, direction: &str, port: i64, container: &Value) -> bool {
    let covers = |entry: &Value| {
        let range = port_number(container, &entry["port"])
            .map(|first| first..=entry["endPort"].as_i64().unwrap_or(first));
        is_tcp(entry) && (entry["port"].is_null() || range.is_some_and(|range| range.contains(&port)))
    };
    let mut rules = items(&policy.value["spec"][direction]).iter().map(|rule| items(&rule["ports"]));
    rules.any(|ports| ports.is_empty() || ports.iter().any(covers))
}
