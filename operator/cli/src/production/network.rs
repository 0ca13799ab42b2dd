//! Checks which ports of a class other pods can reach.

use std::collections::BTreeMap;

use decree_crds::{DecisionEngineSpec, labels};
use decree_wire::pod::port;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt};
use serde_json::{Value, json};

use super::class::Class;
use crate::finding::Finding;
use crate::manifest::Object;
use crate::workload::{is_service_of, is_tcp, items, pod_labels, port_number, target_port, text};

pub(super) fn check(spec: &DecisionEngineSpec, class: &Class<'_>, objects: &[&Object]) -> Vec<Finding> {
    let (agent, mut findings) = (class.agent, Vec::new());
    let (name, application) = (&agent.class, i64::from(agent.app.port));
    if class.workloads.is_empty() {
        findings.extend(exposure(class, &[], &Value::Null));
    }
    for workload in &class.workloads {
        // Injection adds the class label.
        let mut own = pod_labels(workload).clone();
        own[labels::CLASS] = json!(name);
        let policies: Vec<&Object> =
            objects.iter().copied().filter(|object| restricts_ingress(object, &own)).collect();
        findings.extend(exposure(class, &policies, class.container(workload)));
        if spec.consensus_group.is_some()
            && let Some(first) = policies.first()
            && !policies.iter().any(|policy| allows(policy, port::PEERS.into(), &Value::Null))
        {
            findings.push(Finding::failure(
                "PeersBlocked",
                format!(
                    "NetworkPolicy {} selects class {name}, and no policy allows its Raft traffic.",
                    first.name()
                ),
                "Allow port 7073 from the engine's pods and the operator, and port 7072 from clients.",
            ));
        }
        for service in
            objects.iter().filter(|object| agent.replicate.is_some() && is_service_of(object, &own))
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

/// `isolate` counts only without `policies`, because the operator otherwise adds no policy of its own.
fn exposure(class: &Class<'_>, policies: &[&Object], container: &Value) -> Option<Finding> {
    let (name, port) = (&class.agent.class, class.agent.app.port);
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
        let open = policies.iter().find(|policy| allows(policy, port.into(), container))?;
        format!("List the allowed ports in NetworkPolicy {}, without {port}.", open.name())
    };
    let message =
        format!("Other pods can reach port {port} of class {name}, and change one replica without the log.");
    Some(Finding::failure(reason, message, fix))
}

/// Whether `object` is one of the user's ingress policies, and selects pods with these labels.
fn restricts_ingress(object: &Object, pod: &Value) -> bool {
    let (spec, manager) = (&object.value["spec"], &object.value["metadata"]["labels"][labels::MANAGED_BY]);
    if object.kind() != "NetworkPolicy"
        || object.value["apiVersion"] != "networking.k8s.io/v1"
        || manager == labels::FIELD_MANAGER
    {
        return false;
    }
    let pod: BTreeMap<String, String> = pod
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.clone(), text(value).to_owned()))
        .collect();
    let selector = serde_json::from_value::<Option<LabelSelector>>(spec["podSelector"].clone()).ok();
    let selector = selector.and_then(|selector| Selector::try_from(selector.unwrap_or_default()).ok());
    let types = items(&spec["policyTypes"]);
    (types.is_empty() || types.contains(&json!("Ingress")))
        && selector.is_some_and(|selector| selector.matches(&pod))
}

/// Whether any peer may reach this TCP port. Names are resolved in `container`.
fn allows(policy: &Object, port: i64, container: &Value) -> bool {
    let covers = |entry: &Value| {
        let range = port_number(container, &entry["port"])
            .map(|first| first..=entry["endPort"].as_i64().unwrap_or(first));
        is_tcp(entry) && (entry["port"].is_null() || range.is_some_and(|range| range.contains(&port)))
    };
    let mut rules = items(&policy.value["spec"]["ingress"]).iter().map(|rule| items(&rule["ports"]));
    rules.any(|ports| ports.is_empty() || ports.iter().any(covers))
}
