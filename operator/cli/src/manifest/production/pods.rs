//! Checks the number, placement, images and log volumes of an engine's pods.

use decree_crds::labels;
use kube::ResourceExt;
use serde_json::Value;

use super::class::Class;
use super::scope::Scope;
use super::{budget, voters};
use crate::manifest::workload::{has_claim_template, is_spread, items, pod_counts, pod_spec, text};
use crate::manifest::{GROUP, Object};
use crate::render::finding::Finding;

const TOO_FEW_VOTERS: &str = "The group has fewer than three voters, so one failure stops all writes.";

pub(super) fn check(scope: &Scope<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for class in &scope.classes {
        let name = &class.agent.class;
        if class.workloads.is_empty() {
            findings.push(Finding::failure(
                "ManifestMissing",
                format!(
                    "No Deployment or StatefulSet of class {name} was found, so its pods are not checked."
                ),
                format!(
                    "Provide one whose pod template has the labels {} and {}.",
                    labels::ENGINE,
                    labels::CLASS
                ),
            ));
        } else if replicas(class, &scope.objects) < 2 {
            findings.push(Finding::failure(
                "TooFewReplicas",
                format!("Class {name} has fewer than two pods, so it is unavailable during a restart."),
                "Set replicas, or the autoscaler's minimum, to 3.",
            ));
        }
        findings.extend(class.workloads.iter().flat_map(|workload| template(class, workload)));
    }
    if let Some(reference) = &scope.engine.spec.consensus_group {
        match scope.group {
            Some(group) if scope.voters.is_some() => findings.extend(dedicated_voters(scope, &group.value)),
            Some(group) => findings.extend(voting_agents(scope, &group.value)),
            None => findings.push(Finding::failure(
                "ManifestMissing",
                format!("{GROUP} {} was not found, so the log's durability is not checked.", reference.name),
                "Provide it together with the engine.",
            )),
        }
    }
    findings
}

/// The fewest pods that the class is scaled to.
fn replicas(class: &Class<'_>, objects: &[&Object]) -> u64 {
    class.workloads.iter().map(|workload| *pod_counts(workload, objects).start()).sum()
}

/// The operator places these voters and protects them with a budget, and the application's pods do not matter.
fn dedicated_voters(scope: &Scope<'_>, group: &Value) -> Vec<Finding> {
    let mut findings = Vec::new();
    if voters::count(group) < 3 {
        findings.push(Finding::failure(
            "TooFewVoters",
            TOO_FEW_VOTERS,
            "Set the group's spec.voters to 3 or 5.",
        ));
    }
    let prefix = labels::voters(&scope.engine.name_any());
    let is_ephemeral_voter = |member: &Value| {
        member["role"] == "Voter" && member["claim"].is_null() && !text(&member["pod"]).starts_with(&prefix)
    };
    if items(&group["status"]["members"]).iter().any(is_ephemeral_voter) {
        findings.push(Finding::failure(
            "LogEphemeral",
            "Pods without a persistent volume still vote. Deleting most pods at once can lose acknowledged commands.",
            "Let the move to dedicated voters finish. See docs/how-to/raft.md#dedicated-voters.",
        ));
    }
    findings
}

fn voting_agents(scope: &Scope<'_>, group: &Value) -> Vec<Finding> {
    let spec = &scope.engine.spec;
    let classes = &scope.classes;
    let mut findings = Vec::new();
    let wanted = voters::count(group);
    let pods: u64 = classes.iter().map(|class| replicas(class, &scope.objects)).sum();
    if wanted < 3 || (pods < 3 && classes.iter().all(|class| !class.workloads.is_empty())) {
        findings.push(Finding::failure(
            "TooFewVoters",
            TOO_FEW_VOTERS,
            "Run at least three pods, and set the group's spec.voters to 3 or 5.",
        ));
    }
    let voting = wanted.min(pods);
    if voting >= 3 {
        findings.extend(budget::check((voting - 1) / 2, classes, &scope.objects));
    }
    let is_on_claims = spec.sidecar.volume.as_ref().is_some_and(|volume| {
        classes
            .iter()
            .flat_map(|class| &class.workloads)
            .all(|workload| has_claim_template(workload, &volume.name))
    });
    let is_in_kafka = voters::is_published(spec, group) && voters::is_exactly_once(spec, group);
    if !is_on_claims && !is_in_kafka {
        let fix = if group["spec"]["storage"]["ephemeral"] == true {
            "Remove the group's spec.storage.ephemeral. The operator then runs voters with persistent volumes."
        } else {
            "Use a StatefulSet for each class, and name its volumeClaimTemplate in spec.sidecar.volume. See \
             docs/how-to/raft.md#storage."
        };
        findings.push(Finding::failure(
            "LogEphemeral",
            "Not every pod has its own persistent volume for the log. Deleting most pods at once can lose acknowledged commands.",
            fix,
        ));
    }
    findings
}

fn template(class: &Class<'_>, workload: &Object) -> Vec<Finding> {
    let title = workload.label();
    let container = class.container(workload);
    let mut findings = Vec::new();
    if !is_spread(pod_spec(workload)) {
        findings.push(Finding::failure(
            "NotSpread",
            format!("The pods of {title} may share a node, and then fail together."),
            "Add topologySpreadConstraints for kubernetes.io/hostname to the pod template.",
        ));
    }
    if pod_spec(workload)["shareProcessNamespace"] == true || pod_spec(workload)["hostPID"] == true {
        findings.push(Finding::failure(
            "ProcessesShared",
            format!(
                "The application of {title} sees the sidecar's process, and may read its keys through /proc."
            ),
            "Remove shareProcessNamespace and hostPID from the pod template.",
        ));
    }
    let image = text(&container["image"]);
    if image.ends_with(":latest") || image.rsplit('/').next().is_some_and(|name| !name.contains(':')) {
        findings.push(Finding::warning(
            "ImageNotPinned",
            format!(
                "{title} runs {image}, so different code can start without a handover, and replay the log."
            ),
            "Give the image a version tag or a digest.",
        ));
    }
    findings
}
