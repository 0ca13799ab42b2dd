//! Checks one engine: its conditions, and what can be seen directly even while the operator is down.

use anyhow::Result;
use decree_crds::{ConsensusGroup, DecisionEngine, labels};
use decree_operator::model::{credentials, feature_files};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use super::finding::{Finding, Level, manual};
use crate::cluster::agents::{self, Agent};
use crate::cluster::client::{Cluster, engine_conditions, group_conditions, refusal_code};
use crate::cluster::recover;

/// Conditions under which the engine still works. Every other one is a failure, including those of a newer operator.
const WARNINGS: [&str; 37] = [
    "AcceptRefused",
    "AdminCredentialsShared",
    "BelowVoters",
    "BrokerQuotaNotSet",
    "Bypassed",
    "Changing",
    "ConditionalWritesUnsupported",
    "CredentialsDropped",
    "Deleting",
    "DrainsBlocked",
    "DurabilityFixed",
    "ImportPending",
    "IsolationMissing",
    "LogEphemeral",
    "OtherDisruptionBudget",
    "Paused",
    "PodsOutdated",
    "PreForkServer",
    "ProtocolLevelPending",
    "Recovered",
    "RecoverTooEarly",
    "RecoverUnknown",
    "ReplicationDrift",
    "ResetRefused",
    "SetsNotReclaimed",
    "SidecarsOutdated",
    "SkipRefused",
    "SnapshotDamaged",
    "SnapshotRejected",
    "SnapshotsMoving",
    "SnapshotsRetained",
    "StateCheckFailed",
    "StreamStopped",
    "VersionBehindLog",
    "VersionPending",
    "VolumeNearlyFull",
    "WaitingForCall",
];

pub(super) async fn check(cluster: &Cluster, engine: &DecisionEngine) -> Result<Vec<Finding>> {
    let (group, agents) = (cluster.group(engine).await?, agents::list(cluster, engine).await?);
    let subject = Subject { namespace: engine.namespace().unwrap_or_default(), name: engine.name_any() };
    let mut findings = missing_secrets(cluster, engine, &subject).await?;
    findings.extend(subject.diagnose(engine, group.as_ref(), &agents));
    // The first finding about a cause is the most specific.
    let mut reasons = std::collections::BTreeSet::new();
    findings.retain(|finding| finding.reason.as_ref().is_none_or(|reason| reasons.insert(reason.clone())));
    Ok(findings)
}

async fn missing_secrets(
    cluster: &Cluster,
    engine: &DecisionEngine,
    subject: &Subject,
) -> Result<Vec<Finding>> {
    let (api, mut missing) = (cluster.api::<Secret>(&subject.namespace), Vec::new());
    for name in credentials::names(&engine.spec).union(&feature_files::secret_names(&engine.spec)) {
        match cluster.call(api.get_metadata_opt(name)).await {
            // The operator's conditions cover this too.
            Err(error) if refusal_code(&error) == Some(403) => break,
            found => missing.extend(found?.is_none().then(|| name.clone())),
        }
    }
    let Some(first) = missing.first() else { return Ok(Vec::new()) };
    let message = format!("The spec references Secrets that do not exist: {}.", missing.join(", "));
    let fix = format!(
        "Create them, for example with `kubectl -n {} create secret generic {first} ...`.",
        subject.namespace
    );
    Ok(vec![Finding::failure("SecretMissing", message, fix)])
}

struct Subject {
    namespace: String,
    name: String,
}

impl Subject {
    /// No I/O.
    fn diagnose(
        &self,
        engine: &DecisionEngine,
        group: Option<&ConsensusGroup>,
        agents: &[Agent],
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        if engine.status.as_ref().and_then(|status| status.observed_generation) != engine.metadata.generation
        {
            let message = "The operator has not processed the engine's latest spec.";
            findings.push(Finding::warning(
                "NotReconciled",
                message,
                "If this lasts, make sure that the operator runs.",
            ));
        }
        findings.extend(self.uninjected(agents));
        findings.extend(self.halted(agents));
        let of_group = group.map_or(&[][..], group_conditions);
        for condition in of_group.iter().chain(engine_conditions(engine)) {
            findings.extend(self.condition(condition, group, agents.is_empty()));
        }
        findings.extend(self.readiness(agents));
        findings
    }

    fn uninjected(&self, agents: &[Agent]) -> Option<Finding> {
        let names =
            agents.iter().filter(|agent| !agents::is_injected(&agent.pod)).map(|agent| agent.name.as_str());
        let names: Vec<_> = names.collect();
        let fix = format!(
            "Put the label {} in the pod template, then run `kubectl -n {} delete pod {}`.",
            labels::ENGINE,
            self.namespace,
            names.first()?
        );
        let message =
            format!("These pods have no sidecar, so they receive no commands: {}.", names.join(", "));
        Some(Finding::failure("BareAgents", message, fix))
    }

    fn halted(&self, agents: &[Agent]) -> Option<Finding> {
        let halted: Vec<_> = (agents.iter())
            .filter_map(|agent| Some((agent.name.as_str(), agent.status.as_ref().ok()?)))
            .filter(|(_, status)| status.halted().is_some())
            .collect();
        let (first, status) = halted.first()?;
        let (trouble, Self { namespace, name }) = (status.halted()?.trouble.as_ref()?, self);
        let names: Vec<_> = halted.iter().map(|(name, _)| *name).collect();
        let message = format!(
            "These agents have stopped applying the log: {}. {first}: {}",
            names.join(", "),
            trouble.message
        );
        let fix = match status.blocked_at() {
            Some(_) => format!(
                "Fix the application (see `kubectl -n {namespace} logs {first}`), or run `decree skip {name} -n {namespace}`."
            ),
            None => manual(&trouble.reason),
        };
        Some(Finding::failure("AgentHalted", message, fix))
    }

    fn condition(
        &self,
        condition: &Condition,
        group: Option<&ConsensusGroup>,
        is_idle: bool,
    ) -> Option<Finding> {
        let Condition { type_, status, reason, message, .. } = condition;
        let Self { namespace, name } = self;
        // It is false while the operator waits for the agents, which already refuse writes.
        if type_ == "ReadOnly" {
            let fix = format!(
                "To accept writes again, run `kubectl -n {namespace} patch decisionengine {name} --type merge -p \
                 '{{\"spec\":{{\"readOnly\":false}}}}'`."
            );
            return Some(Finding::warning(reason, message, fix));
        }
        let is_problem = match type_.as_str() {
            // These repeat other conditions.
            "Stalled" | "Reconciling" => false,
            "Ready" => status != "True" && reason == "Provisioning",
            // `QuorumLost` has its own condition, and a group without pods is reported with their readiness.
            "Quorum" => status != "True" && reason != "QuorumLost" && !(is_idle && reason == "NoMembers"),
            _ => status == "True",
        };
        let fix = match group.and_then(recover::offer) {
            Some(offer) if offer == message => {
                format!(
                    "Restore the members' disks, or accept the loss with `decree recover {name} -n {namespace}`."
                )
            }
            _ => manual(reason),
        };
        let level = if WARNINGS.contains(&reason.as_str()) { Level::Warning } else { Level::Failure };
        is_problem.then(|| Finding { level, ..Finding::failure(reason, message, fix) })
    }

    fn readiness(&self, agents: &[Agent]) -> Vec<Finding> {
        let Self { namespace, name } = self;
        let is_current = |agent: &&Agent| {
            agents::is_injected(&agent.pod) && agent.pod.metadata.deletion_timestamp.is_none()
        };
        let (ready, unready): (Vec<_>, Vec<_>) =
            agents.iter().filter(is_current).partition(|agent| agents::is_ready(&agent.pod));
        let summary = format!("{} of {} agents are ready.", ready.len(), ready.len() + unready.len());
        let readiness = match unready.first() {
            None if ready.is_empty() => {
                let fix = format!(
                    "Start pods with the label {}={name}. If they are rejected, `kubectl -n {namespace} get events` says why.",
                    labels::ENGINE
                );
                Finding::warning("NoAgents", "The engine has no agents.", fix)
            }
            None => Finding::ok(summary),
            Some(Agent { name, pod, status }) => {
                let (cause, fix) = match status.as_ref().ok().and_then(|status| status.unready.first()) {
                    Some(trouble) => (trouble.message.as_str(), manual(&trouble.reason)),
                    None => (
                        agents::waiting_reason(pod),
                        format!("Find the cause with `kubectl -n {namespace} describe pod {name}`."),
                    ),
                };
                let level = if ready.is_empty() { Level::Failure } else { Level::Warning };
                Finding {
                    level,
                    ..Finding::failure("AgentsNotReady", format!("{summary} {name}: {cause}"), fix)
                }
            }
        };
        let unresponsive = ready.iter().find_map(|agent| Some((&agent.name, agent.status.as_ref().err()?)));
        let unresponsive = unresponsive.map(|(pod, why)| {
            Finding::warning("NotChecked", format!("Cannot query pod {pod}: {why}"), manual("NotChecked"))
        });
        [readiness].into_iter().chain(unresponsive).collect()
    }
}
