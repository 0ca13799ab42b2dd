//! Checks one engine: its conditions, and what can be seen directly even while the operator is down.

use anyhow::Result;
use decree_crds::engine::status::Digests;
use decree_crds::{ConsensusGroup, DecisionEngine, labels};
use decree_operator::model::reasons::{self, Group, Trait};
use decree_operator::model::{secrets, subscriptions};
use decree_wire::heartbeat::reason::PACED;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use super::finding::{Finding, Level, remedy};
use super::pod::{blocked_restore, crash};
use super::sizing;
use crate::client::agents::{self, Agent};
use crate::client::cluster::{Cluster, engine_conditions, group_conditions, recovery_offer, refusal_code};
use crate::client::troubles;
use crate::render::diagnosis::{Diagnosis, PROBLEMS};

/// `failed_creates` are the findings about controllers that cannot create the engine's pods.
pub(crate) async fn check(
    cluster: &Cluster,
    engine: &DecisionEngine,
    failed_creates: Vec<Finding>,
) -> Result<Diagnosis> {
    let group = cluster.group(engine).await?;
    let agents = agents::list(cluster, engine).await?;
    let subject = Subject { namespace: engine.namespace().unwrap_or_default(), name: engine.name_any() };
    let mut findings = missing_secrets(cluster, engine, &subject).await?;
    findings.extend(subject.diagnose(engine, group.as_ref(), &agents, !failed_creates.is_empty()));
    Ok(with_agents([failed_creates, distinct(findings)].concat(), engine, &agents))
}

/// Like [`check`], without what needs further requests.
pub(crate) fn diagnosis(
    engine: &DecisionEngine,
    group: Option<&ConsensusGroup>,
    agents: &[Agent],
) -> Diagnosis {
    let subject = Subject { namespace: engine.namespace().unwrap_or_default(), name: engine.name_any() };
    with_agents(distinct(subject.diagnose(engine, group, agents, false)), engine, agents)
}

/// Adds what only the agents report, and what the conditions cannot show.
fn with_agents(findings: Vec<Finding>, engine: &DecisionEngine, agents: &[Agent]) -> Diagnosis {
    let is_outdated = findings.iter().any(|finding| matches!(finding.reason(), "Paused" | "NotReconciled"));
    let mut diagnosis = Diagnosis::from(findings);
    if is_outdated {
        let why = "The operator has not updated the conditions, so they may be out of date.";
        diagnosis.add_gap(PROBLEMS, why);
    }
    let current = agents.iter().filter(|agent| is_current(agent));
    let reported: Vec<_> = current.map(|agent| (agent.name.as_str(), &agent.status)).collect();
    let digests = engine.status.as_ref().and_then(|status| status.digests);
    troubles::add(&mut diagnosis, &reported, digests.unwrap_or(Digests::Unknown));
    diagnosis
}

fn is_current(agent: &Agent) -> bool {
    agents::is_injected(&agent.pod) && agent.pod.metadata.deletion_timestamp.is_none()
}

/// Keeps the first finding about each cause, which is the most specific.
fn distinct(mut findings: Vec<Finding>) -> Vec<Finding> {
    let mut reasons = std::collections::BTreeSet::new();
    findings.retain(|finding| finding.reason.as_ref().is_none_or(|reason| reasons.insert(reason.clone())));
    findings
}

async fn missing_secrets(
    cluster: &Cluster,
    engine: &DecisionEngine,
    subject: &Subject,
) -> Result<Vec<Finding>> {
    let api = cluster.api::<Secret>(&subject.namespace);
    let mut missing = Vec::new();
    for name in &secrets::names(engine) {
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

/// The finding for a started group without pods, unless the operator knows that it cannot resume by itself.
fn scaled_to_zero(group: &ConsensusGroup) -> Option<Finding> {
    let quorum = group_conditions(group).iter().find(|condition| condition.type_ == "Quorum")?;
    let has_dedicated_voters = group.status.as_ref().is_some_and(|status| status.dedicated_voters);
    let outlook = match quorum.reason.as_str() {
        _ if recovery_offer(group).is_some() => return None,
        _ if has_dedicated_voters && quorum.status == "True" => "Its dedicated voters keep the log.",
        // They need no agents, so a missing quorum has another cause.
        _ if has_dedicated_voters => return None,
        "NoLeader" => "The group resumes from its volumes.",
        "QuorumLost" => {
            "The group resumes from its bucket or its decisions topic if the first new pod finds the whole log there."
        }
        _ => return None,
    };
    let message = format!("The engine has no agents. {outlook}");
    Some(Finding::warning("ScaledToZero", message, "Scale the workload up when you need the engine."))
}

/// One condition for each reason. Only those that a group's reasons share have several.
fn split(condition: &Condition) -> Vec<Condition> {
    let parts = reasons::in_condition(&condition.type_, &condition.reason, &condition.message);
    if parts.is_empty() {
        return vec![condition.clone()];
    }
    let part = |(reason, message): (&str, &str)| Condition {
        reason: reason.into(),
        message: message.into(),
        ..condition.clone()
    };
    parts.into_iter().map(part).collect()
}

struct Subject {
    namespace: String,
    name: String,
}

impl Subject {
    /// No I/O. `is_blocked` is whether a controller cannot create pods.
    fn diagnose(
        &self,
        engine: &DecisionEngine,
        group: Option<&ConsensusGroup>,
        agents: &[Agent],
        is_blocked: bool,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        if engine.status.as_ref().and_then(|status| status.observed_generation) != engine.metadata.generation
        {
            let message = "The operator has not processed the engine's latest spec.";
            findings.push(Finding::warning(
                "NotReconciled",
                message,
                "If this lasts, make sure that the operator runs and watches this namespace.",
            ));
        }
        findings.extend(self.uninjected(agents));
        findings.extend(self.halted(agents));
        let of_group = group.map_or(&[][..], group_conditions);
        for condition in of_group.iter().chain(engine_conditions(engine)).flat_map(split) {
            findings.extend(self.condition(&condition, group, agents.is_empty()));
        }
        findings.extend(agents.iter().find_map(|agent| blocked_restore(&agent.pod)));
        findings.extend(self.readiness(agents));
        findings.extend(sizing::check(engine, agents));
        if is_blocked {
            // These advise a restart, after which the pod would not come back.
            findings.retain(|old| {
                !matches!(old.reason(), "PodsOutdated" | "SidecarsOutdated" | "ProtocolLevelPending")
            });
        } else if agents.iter().all(|agent| agent.pod.metadata.deletion_timestamp.is_some())
            && let Some(finding) = group.and_then(scaled_to_zero)
        {
            findings
                .retain(|old| !reasons::has(old.reason(), Trait::WithoutPods) && old.reason() != "NoAgents");
            findings.push(finding);
        }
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
        let trouble = status.halted()?.trouble.as_ref()?;
        let Self { namespace, name } = self;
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
            None => remedy(&trouble.reason),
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
        if type_ == PACED {
            return Some(Finding::ok(message));
        }
        if type_ == subscriptions::CONDITION {
            let is_blocked = [subscriptions::BACKLOG_FULL, subscriptions::STALLED].contains(&reason.as_str());
            let level = if is_blocked { Level::Failure } else { Level::Warning };
            return (status != "True")
                .then(|| Finding { level, ..Finding::failure(type_, message, remedy(type_)) });
        }
        let is_problem = match type_.as_str() {
            // These repeat other conditions.
            "Stalled" | "Reconciling" => false,
            "Ready" => status != "True" && reason == "Provisioning",
            // `QuorumLost` has its own condition, and a group without pods is reported with their readiness.
            "Quorum" => status != "True" && reason != "QuorumLost" && !(is_idle && reason == "NoMembers"),
            _ => status == "True",
        };
        let fix = match group.and_then(recovery_offer) {
            Some(offer) if offer == message => {
                format!(
                    "Restore the members' disks, or accept the loss with `decree recover {name} -n {namespace}`."
                )
            }
            _ => remedy(reason),
        };
        // A newer operator's reason is a failure.
        let level = if reasons::has(reason, Trait::Warning) { Level::Warning } else { Level::Failure };
        let group = Group::ALL.iter().copied().find(|group| group.name() == type_);
        is_problem.then(|| Finding { level, group, ..Finding::failure(reason, message, fix) })
    }

    fn readiness(&self, agents: &[Agent]) -> Vec<Finding> {
        let Self { namespace, name } = self;
        let (ready, unready): (Vec<_>, Vec<_>) =
            agents.iter().filter(|agent| is_current(agent)).partition(|agent| agents::is_ready(&agent.pod));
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
                    Some(trouble) => (trouble.message.clone(), remedy(&trouble.reason)),
                    None => crash(pod).unwrap_or_else(|| {
                        (
                            agents::waiting_reason(pod).to_owned(),
                            format!("Find the cause with `kubectl -n {namespace} describe pod {name}`."),
                        )
                    }),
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
            Finding::warning("NotChecked", format!("Cannot query pod {pod}: {why}"), remedy("NotChecked"))
        });
        [readiness].into_iter().chain(unresponsive).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn condition(type_: &str, status: &str, reason: &str, message: &str) -> Value {
        json!({
            "type": type_, "status": status, "reason": reason, "message": message,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        })
    }

    /// The levels and reasons for an engine without pods. Its conditions and its group's are treated alike.
    fn diagnosed(conditions: &[Value], is_blocked: bool) -> Vec<String> {
        diagnosed_with_offer(conditions, &Value::Null, is_blocked)
    }

    fn diagnosed_with_offer(conditions: &[Value], offer: &Value, is_blocked: bool) -> Vec<String> {
        let status =
            json!({"conditions": conditions, "genesis": {"incarnation": "one"}, "recoveryOffer": offer});
        diagnosed_with_status(status, is_blocked)
    }

    fn diagnosed_with_status(status: Value, is_blocked: bool) -> Vec<String> {
        let engine = DecisionEngine::new("tally", from_value(json!({"agents": []})).unwrap());
        let mut group = ConsensusGroup::new("tally", Default::default());
        group.status = from_value(status).unwrap();
        let subject = Subject { namespace: "shop".into(), name: "tally".into() };
        let findings = subject.diagnose(&engine, Some(&group), &[], is_blocked);
        findings
            .into_iter()
            .map(|finding| format!("{:?} {}", finding.level, finding.reason.unwrap_or(finding.message)))
            .collect()
    }

    #[test]
    fn scaling_to_zero_fails_only_if_the_log_is_lost_or_pods_cannot_be_created() {
        let on_volumes = [condition("Quorum", "False", "NoLeader", "")];
        assert_eq!(diagnosed(&on_volumes, false), ["Warning ScaledToZero"]);
        assert_eq!(diagnosed(&on_volumes, true), ["Failure NoLeader", "Warning NoAgents"]);
        let lost = |message: &str| {
            [
                condition("Quorum", "False", "QuorumLost", message),
                condition("QuorumLost", "True", "QuorumLost", message),
                condition("GroupNotReady", "True", "GroupNotReady", message),
            ]
        };
        assert_eq!(diagnosed(&lost("It resumes by itself."), false), ["Warning ScaledToZero"]);
        let offer = json!({"incarnation": "one", "condition": "QuorumLost"});
        assert_eq!(
            diagnosed_with_offer(&lost("Approve a recovery."), &offer, false)[0],
            "Failure QuorumLost"
        );
    }

    #[test]
    fn dedicated_voters_need_a_quorum_even_without_agents() {
        let with_quorum = |status: &str, reason: &str| {
            let conditions = [condition("Quorum", status, reason, "")];
            diagnosed_with_status(json!({"conditions": conditions, "dedicatedVoters": true}), false)
        };
        assert_eq!(with_quorum("True", "Quorum"), ["Warning ScaledToZero"]);
        assert_eq!(with_quorum("False", "NoLeader"), ["Failure NoLeader", "Warning NoAgents"]);
    }

    #[test]
    fn subscriptions_fail_the_check_only_while_they_are_blocked() {
        for (status, reason, first) in [
            ("True", "Active", "Warning NoAgents"),
            ("False", "Paused", "Warning Subscriptions"),
            ("False", "Stalled", "Failure Subscriptions"),
        ] {
            assert_eq!(diagnosed(&[condition("Subscriptions", status, reason, "")], false)[0], first);
        }
    }

    #[test]
    fn no_restart_is_advised_while_pods_cannot_be_created() {
        let outdated = [condition("PodsOutdated", "True", "PodsOutdated", "Restart these pods.")];
        assert_eq!(diagnosed(&outdated, false), ["Warning PodsOutdated", "Warning NoAgents"]);
        assert_eq!(diagnosed(&outdated, true), ["Warning NoAgents"]);
    }

    #[test]
    fn a_shared_condition_gives_each_of_its_reasons_a_finding() {
        let shared = |status: &str, message: &str| [condition("DataAtRisk", status, "LogDamaged", message)];
        let message = "LogDamaged: web-0: a checksum\nBelowVoters: 2 of 3\nLater: news";
        assert_eq!(
            diagnosed(&shared("True", message), false),
            ["Failure LogDamaged", "Warning BelowVoters", "Failure Later", "Warning NoAgents"]
        );
        assert_eq!(diagnosed(&shared("True", ""), false)[0], "Failure LogDamaged");
        assert_eq!(diagnosed(&shared("False", message), false), ["Warning NoAgents"]);
    }

    #[test]
    fn a_conditions_fix_is_the_remedy_and_outdated_conditions_answer_nothing() {
        let conditions =
            [condition("Paused", "True", "Paused", ""), condition("Advice", "True", "Later", "Later: news")];
        let mut engine = DecisionEngine::new("tally", from_value(json!({"agents": []})).unwrap());
        engine.status = from_value(json!({"conditions": conditions})).unwrap();
        let diagnosis = diagnosis(&engine, None, &[]);
        assert_eq!(diagnosis.summary(), "Yes: NoAgents / Unknown / Unknown / Yes: Later, Paused");
        let text = diagnosis.describe_problems();
        for expected in ["Fix: Remove the annotation", "run `decree reason Paused`", "may be out of date"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn paced_intervals_are_shown_without_a_warning() {
        assert_eq!(diagnosed(&[condition(PACED, "True", PACED, "40s apart")], false)[0], "Ok 40s apart");
    }
}
