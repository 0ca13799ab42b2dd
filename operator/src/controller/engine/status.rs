//! Reconcile step 5: builds the status from whatever is known, even if earlier steps failed. No I/O: the
//! current time is an input.

mod agents;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_crds::engine::status::{
    AttemptsStatus, DecisionEngineStatus, LogStatus, PlaceStatus, TopicStatus,
};
use decree_wire::heartbeat::Trouble;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use crate::controller::conditions::{Conditions, READY, RECONCILING, find_true, is_true};
use crate::model::conditions::{Alert, Problem};
use crate::remediation::detector::suspect::View;

const PROVISIONED: &str = "Provisioned";
const PROVISIONING: &str = "Provisioning";

/// The inputs to the status.
#[derive(Debug)]
pub struct StatusInputs<'a> {
    /// The current status.
    pub previous: Option<&'a DecisionEngineStatus>,
    /// The generation that was reconciled.
    pub generation: Option<i64>,
    /// Why the engine is not ready.
    pub problems: &'a [Problem],
    /// Warnings that do not affect readiness.
    pub alerts: &'a [Alert],
    /// A message for work still in progress.
    pub waiting: Option<&'static str>,
    /// The backend: `kafka`, `raft` or `pulsar`.
    pub order: &'static str,
    /// The log topic (Kafka and Pulsar backends).
    pub topic: Option<TopicStatus>,
    /// The group's log (Raft backend).
    pub log: Option<LogStatus>,
    /// The engine's pods.
    pub pods: &'a [Arc<Pod>],
    /// The failure detector's view of the agents.
    pub view: &'a View,
    /// Agents that the operator considers halted by a poison command, by pod UID, with the cause. Their
    /// sidecars cannot tell, because the attempts span several pods.
    pub poisoned: &'a BTreeMap<String, Trouble>,
    /// Delivery attempts counted across successive pods. `None` keeps the previous value.
    pub attempts: Option<&'a [AttemptsStatus]>,
    /// Skipped commands. `None` keeps the previous value.
    pub skipped: Option<&'a [PlaceStatus]>,
    /// The highest position that any agent has ever reported. `None` keeps the previous value.
    pub passed: Option<&'a PlaceStatus>,
    /// The pods whose broker quota the operator manages. `None` keeps the previous value.
    pub broker_quota_pods: Option<&'a [String]>,
    /// Whether fast-changing numbers may be updated, which happens at most every 30 s.
    pub numbers: bool,
    /// The time for `lastTransitionTime`.
    pub now: Timestamp,
}

/// Builds the engine's status.
#[must_use]
pub fn status(facts: &StatusInputs<'_>) -> DecisionEngineStatus {
    let heard = agents::agents(facts.pods, facts.view, facts.poisoned, facts.order == "kafka");
    let none = DecisionEngineStatus::default();
    let previous = facts.previous.unwrap_or(&none);
    let mut counted = heard.agents;
    let (mut head, mut lag) = (heard.head.or(previous.head), heard.lag);
    // With no agents left, `head` and `slowest` keep their last values. A group uses them to detect that its
    // decisions topic is missing the end of the log.
    let slowest = previous.agents.as_ref().and_then(|agents| agents.slowest.clone());
    counted.slowest = counted.slowest.filter(|_| facts.numbers).or(slowest);
    let before = previous.passed.as_ref();
    if !facts.numbers {
        head = previous.head;
        lag = previous.lag.clone();
    }
    let settings = facts.topic.as_ref().and_then(|topic| topic.settings.as_ref());
    let settings = settings.or(facts.log.as_ref().and_then(|log| log.settings.as_ref()));
    let log = facts.topic.as_ref().map(|topic| topic.id.as_str());
    let log = log.or(facts.log.as_ref().map(|log| log.incarnation.as_str()));
    DecisionEngineStatus {
        observed_generation: facts.generation,
        conditions: conditions(facts, previous, &heard.alerts),
        topic: facts.topic.clone(),
        log: facts.log.clone(),
        order: Some(facts.order.into()),
        version: settings.and_then(|settings| settings.version),
        head,
        agents: Some(counted),
        lag,
        digests: Some(heard.digests),
        attempts: facts.attempts.unwrap_or(&previous.attempts).to_vec(),
        skipped: facts.skipped.unwrap_or(&previous.skipped).to_vec(),
        // Write the first value immediately: until one is recorded, the whole log counts as passed.
        passed: facts.passed.filter(|_| facts.numbers || before.is_none()).or(before).cloned(),
        broker_quota_pods: facts.broker_quota_pods.unwrap_or(&previous.broker_quota_pods).to_vec(),
        snapshots: snapshots::newest(&previous.snapshots, facts.view, log, facts.numbers),
    }
}

fn conditions(
    facts: &StatusInputs<'_>,
    previous: &DecisionEngineStatus,
    reported: &[Alert],
) -> Vec<Condition> {
    let mut conditions = Conditions::new(&previous.conditions, facts.generation, facts.now);
    if !facts.problems.is_empty() {
        conditions.push_not_ready(facts.problems, separator);
    } else if let Some(waiting) = facts.waiting {
        // Work in progress does not make a provisioned engine unready.
        match find_true(&previous.conditions, READY) {
            Some(ready) => conditions.push(READY, true, &ready.reason, ready.message.clone()),
            None => conditions.push(READY, false, PROVISIONING, waiting.into()),
        }
        conditions.push(RECONCILING, true, PROVISIONING, waiting.into());
    } else {
        let message = "The log, its settings, the sidecar configuration and the Services are ready.";
        conditions.push(READY, true, PROVISIONED, message.into());
    }
    // What the agents report comes before the commands that remedy it.
    conditions.finish(facts.problems, reported.iter().chain(facts.alerts), separator)
}

/// A semicolon follows a message unless it ends in a full stop, so that a trailing command stays distinct from
/// the text after it.
fn separator(message: &str) -> &'static str {
    match message.chars().next_back() {
        None => "",
        Some('.') => " ",
        Some(_) => "; ",
    }
}

/// Whether the status has `Ready=True`.
#[must_use]
pub fn is_ready(status: &DecisionEngineStatus) -> bool {
    is_true(&status.conditions, READY)
}

/// Whether the engine was ready and idle, and the new status removes condition types without adding any.
#[must_use]
pub fn only_drops_conditions(previous: &DecisionEngineStatus, status: &DecisionEngineStatus) -> bool {
    let has = |status: &DecisionEngineStatus, type_: &str| status.conditions.iter().any(|c| c.type_ == type_);
    is_ready(previous)
        && !has(previous, RECONCILING)
        && previous.conditions.iter().any(|c| !has(status, &c.type_))
        && status.conditions.iter().all(|c| has(previous, &c.type_))
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::{AgentsStatus, SlowestAgent};

    use super::*;
    use crate::controller::conditions::summary;

    static NONE: BTreeMap<String, Trouble> = BTreeMap::new();

    fn facts<'a>(previous: Option<&'a DecisionEngineStatus>, view: &'a View) -> StatusInputs<'a> {
        StatusInputs {
            previous,
            generation: Some(2),
            problems: &[],
            alerts: &[],
            waiting: None,
            order: "kafka",
            topic: None,
            log: None,
            pods: &[],
            view,
            poisoned: &NONE,
            attempts: None,
            skipped: None,
            passed: None,
            broker_quota_pods: None,
            numbers: true,
            now: Timestamp::from_second(1000).unwrap(),
        }
    }

    #[test]
    fn joined_messages_keep_sentences_and_commands_apart() {
        let problems =
            ["First.", "Run: kubectl get pods", "Last."].map(|text| Problem::time("X", text.into()));
        let status = status(&StatusInputs { problems: &problems, ..facts(None, &View::default()) });
        assert_eq!(status.conditions.len(), 3);
        for condition in &status.conditions {
            assert_eq!(condition.message, "First. Run: kubectl get pods; Last.");
        }
    }

    #[test]
    fn as_kstatus_reads_it() {
        let view = View::default();
        let ready = status(&facts(None, &view));
        assert_eq!(summary(&ready.conditions), [("Ready", "True", "Provisioned")]);
        assert_eq!(ready.agents.as_ref().unwrap().summary, "0/0");

        let away = [Problem::time("KafkaUnreachable", "away".into())];
        let unreachable = status(&StatusInputs { problems: &away, ..facts(Some(&ready), &view) });
        assert_eq!(
            summary(&unreachable.conditions),
            [
                ("KafkaUnreachable", "True", "KafkaUnreachable"),
                ("Ready", "False", "KafkaUnreachable"),
                ("Reconciling", "True", "KafkaUnreachable")
            ]
        );
        let conflict = [away[0].clone(), Problem::person("TopicConflict", "two".into())];
        let stalled = status(&StatusInputs { problems: &conflict, ..facts(Some(&ready), &view) });
        assert_eq!(
            summary(&stalled.conditions),
            [
                ("KafkaUnreachable", "True", "KafkaUnreachable"),
                ("Ready", "False", "TopicConflict"),
                ("Stalled", "True", "TopicConflict"),
                ("TopicConflict", "True", "TopicConflict")
            ]
        );
    }

    #[test]
    fn work_on_a_provisioned_engine_leaves_it_ready() {
        let view = View::default();
        let first = status(&StatusInputs { waiting: Some("at work"), ..facts(None, &view) });
        assert_eq!(
            summary(&first.conditions),
            [("Ready", "False", "Provisioning"), ("Reconciling", "True", "Provisioning")]
        );
        let ready = status(&facts(Some(&first), &view));
        let again = status(&StatusInputs { waiting: Some("at work"), ..facts(Some(&ready), &view) });
        assert_eq!(
            summary(&again.conditions),
            [("Ready", "True", "Provisioned"), ("Reconciling", "True", "Provisioning")]
        );
    }

    #[test]
    fn how_far_the_log_went_is_remembered_when_nobody_is_heard() {
        let view = View::default();
        let slowest = Some(SlowestAgent { pod: "opa-a".into(), position: 9 });
        let agents = Some(AgentsStatus { slowest: slowest.clone(), ..AgentsStatus::default() });
        let before = DecisionEngineStatus { head: Some(10), agents, ..status(&facts(None, &view)) };
        for numbers in [false, true] {
            let after = status(&StatusInputs { numbers, ..facts(Some(&before), &view) });
            assert_eq!((after.head, after.agents.unwrap().slowest), (Some(10), slowest.clone()));
        }
    }

    #[test]
    fn how_far_agents_came_is_a_number_but_for_the_first_time() {
        let (view, mut before) = (View::default(), status(&facts(None, &View::default())));
        for (at, numbers, is) in [(5, false, 5), (6, false, 5), (7, true, 7)] {
            let passed = PlaceStatus { log: "one".into(), position: at };
            before = status(&StatusInputs { passed: Some(&passed), numbers, ..facts(Some(&before), &view) });
            assert_eq!(before.passed.as_ref().map(|passed| passed.position), Some(is));
        }
        assert!(status(&facts(Some(&before), &view)).passed.is_some());
    }

    #[test]
    fn what_is_no_longer_said_is_told_from_what_is_new() {
        let (view, alert) = (View::default(), |reason| [Alert { reason, message: String::new() }]);
        let (halted, pending) = (alert("AgentHalted"), alert("VersionPending"));
        let ready = status(&facts(None, &view));
        let before = status(&StatusInputs { alerts: &halted, ..facts(Some(&ready), &view) });
        assert!(
            only_drops_conditions(&before, &ready)
                && !only_drops_conditions(&ready, &before)
                && !only_drops_conditions(&before, &before)
        );
        let other = status(&StatusInputs { alerts: &pending, ..facts(Some(&before), &view) });
        assert!(!only_drops_conditions(&before, &other), "that is news");
        let works = status(&StatusInputs { waiting: Some("at work"), ..facts(Some(&ready), &view) });
        assert!(!only_drops_conditions(&works, &ready), "who waits for it need not wait longer");
    }

    #[test]
    fn the_same_facts_later_give_the_same_status() {
        let view = View::default();
        let first = status(&facts(None, &view));
        let later = Timestamp::from_second(2000).unwrap();
        assert_eq!(status(&StatusInputs { now: later, ..facts(Some(&first), &view) }), first);
        let away = [Problem::time("KafkaUnreachable", "away".into())];
        let changed = status(&StatusInputs { now: later, problems: &away, ..facts(Some(&first), &view) });
        assert!(changed.conditions.iter().all(|c| c.last_transition_time.0 == later));
    }
}
