//! The production checks of `decree validate`, `decree check` and `decree init`. No I/O.
//!
//! Each reason has a line in `production/checks.md.in`, from which `docs/reference/production-checks.md` is generated.

use decree_crds::DecisionEngine;
use k8s_openapi::api::apps::v1::Deployment;
use kube::ResourceExt;
use serde_json::json;

pub(crate) mod admission;
mod budget;
mod class;
mod clients;
mod connections;
mod dependents;
mod files;
mod installation;
mod mesh;
mod mutual_tls;
mod network;
pub(crate) mod placement;
mod pods;
pub(crate) mod policy;
mod quota;
pub(crate) mod reachability;
#[cfg(test)]
mod reachability_tests;
mod scope;
mod spec;
#[cfg(test)]
pub(crate) mod tests;
mod voters;

use crate::manifest::Object;
use crate::manifest::workload::{items, text};
use crate::render::finding::{Finding, Level};
pub(crate) use files::check as check_files;
pub(crate) use installation::Installation;
use policy::Direction;
use reachability::Gap;
use scope::Scope;
use voters::Voters;

/// On an engine: the reasons, separated by commas, whose findings are accepted.
pub(crate) const ACCEPT: &str = "decree.dev/accept-findings";

/// Checks an engine, with its group, its workloads and what selects or refers to them among `objects`.
pub(crate) fn check(
    engine: &DecisionEngine,
    objects: &[Object],
    installation: &Installation,
) -> Vec<Finding> {
    let scope = Scope::new(engine, objects, installation);
    let mut findings = spec::check(engine);
    findings.extend(engine.spec.agents.iter().filter_map(|agent| spec::generator(engine, agent)));
    findings.extend(pods::check(&scope));
    for class in &scope.classes {
        for workload in &class.workloads {
            findings.extend(admission::check(engine, workload));
            findings.extend(dependents::check(&scope, class, workload));
            findings.extend(clients::check(&scope, class, workload));
            findings.extend(mesh::check(&scope, class, &connections::agents(&scope, class, workload)));
        }
        findings.extend(network::check(&scope, class));
    }
    findings.extend(reachability::gaps(&scope).into_iter().map(|gap| gap.finding));
    if let Some(voters) = &scope.voters {
        findings.extend(quota::check(&scope, voters));
        findings.extend(mutual_tls::check(&scope));
    }

    accept(engine, &mut findings);
    findings.sort_by_key(|finding| finding.level != Level::Failure);
    findings
}

/// Passes the findings that the engine's annotation accepts.
pub(crate) fn accept(engine: &DecisionEngine, findings: &mut [Finding]) {
    let accepted = engine.annotations().get(ACCEPT).map_or("", String::as_str);
    for finding in findings {
        if accepted.split(',').any(|reason| Some(reason.trim()) == finding.reason.as_deref()) {
            finding.level = Level::Ok;
            finding.fix = None;
            finding.message = format!("Accepted in {ACCEPT}.");
        }
    }
}

/// The voters that the operator runs for the engine, unless the application's pods vote.
pub(crate) fn dedicated_voters(
    engine: &DecisionEngine,
    objects: &[Object],
    installation: &Installation,
) -> Option<Voters> {
    Scope::new(engine, objects, installation).voters
}

/// The connections that the engine's agents and voters need, and that the NetworkPolicies among `objects` may block.
pub(crate) fn gaps(engine: &DecisionEngine, objects: &[Object], installation: &Installation) -> Vec<Gap> {
    reachability::gaps(&Scope::new(engine, objects, installation))
}

/// Checks the operator's Deployment.
pub(crate) fn check_operator(deployment: &Deployment) -> Vec<Finding> {
    let spec = deployment.spec.as_ref();
    let mut findings = Vec::new();
    if spec.and_then(|spec| spec.replicas).unwrap_or(1) < 2 {
        findings.push(Finding::failure(
            "OperatorNotRedundant",
            "The operator has fewer than two replicas. No agent can be created while it is down.",
            "Set the Helm value replicas to 2.",
        ));
    }
    if spec.and_then(|spec| spec.template.spec.as_ref()?.priority_class_name.as_ref()).is_none() {
        findings.push(Finding::warning(
            "OperatorPreemptible",
            "The operator has no priority class, so a full cluster may not run it.",
            "Set the Helm value priorityClassName, for example to system-cluster-critical.",
        ));
    }
    findings
}

/// Checks the NetworkPolicies and PrometheusRules in the operator's namespace. These are warnings, because other
/// tools can replace both.
pub(crate) fn check_operator_namespace(deployment: &Deployment, objects: &[Object]) -> Vec<Finding> {
    let labels = deployment.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref()?.labels.as_ref());
    let labels = json!(labels);
    let mut findings = Vec::new();
    if !objects.iter().any(|object| policy::restricts(object, Direction::Ingress, &labels)) {
        findings.push(Finding::warning(
            "OperatorExposed",
            "No NetworkPolicy selects the operator, so any pod can reach its webhook and its metrics.",
            "Add one that admits the traffic in docs/how-to/install.md#network-access.",
        ));
    }
    let groups = objects.iter().flat_map(|object| items(&object.value["spec"]["groups"]));
    let mut rules = groups.flat_map(|group| items(&group["rules"]));
    if !rules.any(|rule| text(&rule["alert"]).starts_with("Decree")) {
        findings.push(Finding::warning(
            "NoAlerts",
            "The operator's namespace has no PrometheusRule with Decree's alerts, so a halt may go unnoticed.",
            "Set the Helm value prometheusRule.enabled to true, unless you load the alerts in another way.",
        ));
    }
    findings
}
