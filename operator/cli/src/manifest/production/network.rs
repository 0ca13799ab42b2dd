//! Checks that the application's own port is closed, and that nothing relies on it.

use decree_crds::labels::SCRAPED_PORT;
use serde_json::Value;

use super::class::Class;
use super::connections;
use super::policy::{Direction, End, Peer, Pods, Verdict};
use super::scope::Scope;
use crate::manifest::Object;
use crate::manifest::workload::{is_service_of, is_tcp, items, pod_annotations, target_port, text};
use crate::render::finding::Finding;

pub(super) fn check(scope: &Scope<'_>, class: &Class<'_>) -> Vec<Finding> {
    let name = &class.agent.class;
    let port = i64::from(class.agent.app.port);
    let mut findings = Vec::new();
    if class.workloads.is_empty() {
        findings.extend(exposure(class, &Pods::default(), &[]));
    }
    for workload in &class.workloads {
        let pods = connections::agents(scope, class, workload);
        let exposure = exposure(class, &pods, &scope.policies(&pods, Direction::Ingress));
        let is_closed = exposure.is_none();
        findings.extend(exposure);
        let services: Vec<_> =
            scope.objects.iter().filter(|object| is_service_of(object, &pods.labels)).collect();
        for service in
            services.iter().filter(|service| class.agent.replicate.is_some() && targets(service, port))
        {
            findings.push(Finding::failure(
                "Bypassed",
                format!(
                    "{} targets port {port} of class {name}, so its requests miss the log.",
                    service.label()
                ),
                "Set its targetPort to 7072.",
            ));
        }
        if is_closed {
            findings.extend(blocked_scrape(class, workload, pod_annotations(workload)));
            for service in services {
                findings.extend(blocked_scrape(class, service, &service.value["metadata"]["annotations"]));
            }
        }
    }
    findings
}

fn targets(service: &Object, port: i64) -> bool {
    items(&service.value["spec"]["ports"]).iter().any(|entry| is_tcp(entry) && *target_port(entry) == port)
}

/// `isolate` counts only without `policies`, because the operator otherwise adds no policy of its own.
fn exposure(class: &Class<'_>, pods: &Pods, policies: &[&Object]) -> Option<Finding> {
    let name = &class.agent.class;
    let port = class.agent.app.port;
    let (reason, advice) = match class.agent.replicate {
        Some(_) => ("AppPortExposed", "Remove replicate.isolate: false."),
        None => ("ApplyEndpointExposed", "Serve clients on another port, and set apply.isolate to true."),
    };
    let fix = if policies.is_empty() && !class.agent.isolates() {
        advice.to_owned()
    } else {
        let end = End { pods, direction: Direction::Ingress, peer: &Peer::Anyone };
        let open = policies.iter().find(|policy| end.verdict(policy, port.into()) == Verdict::Allowed)?;
        format!("List the allowed ports in NetworkPolicy {}, without {port}.", open.name())
    };
    let message =
        format!("Other pods can reach port {port} of class {name}, and change one replica without the log.");
    Some(Finding::failure(reason, message, fix))
}

fn blocked_scrape(class: &Class<'_>, object: &Object, annotations: &Value) -> Option<Finding> {
    let port = class.agent.app.port;
    if text(&annotations[SCRAPED_PORT]) != port.to_string() {
        return None;
    }
    let fix = match class.agent.replicate {
        Some(_) => "Set it to 7072, where the sidecar passes reads to the application.",
        None => "Serve the metrics on another port.",
    };
    let message =
        format!("{} has {SCRAPED_PORT}: {port}, but that port is closed to other pods.", object.label());
    Some(Finding::failure("ScrapeBlocked", message, fix))
}
