//! Reconcile step 5: builds the status from whatever is known, even if earlier steps failed. No I/O: the
//! current time is an input.
//!
//! An engine is `Ready` without agents, because GitOps tools wait for the engine before they deploy the application.

mod agents;
pub(super) mod halts;
pub(super) mod rollouts;
mod snapshots;
pub(super) mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_crds::engine::status::{
    AttemptsStatus, DecisionEngineStatus, LogStatus, PlaceStatus, TopicStatus,
};
use decree_wire::heartbeat::{Trouble, reason};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use crate::controller::conditions::{Conditions, READ_ONLY_PENDING, READY, RECONCILING, find_true, is_true};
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
pub fn status(inputs: &StatusInputs<'_>) -> DecisionEngineStatus {
    let reported = agents::agents(inputs.pods, inputs.view, inputs.poisoned, inputs.order == "kafka");
    let empty = DecisionEngineStatus::default();
    let previous = inputs.previous.unwrap_or(&empty);
    let mut agents = reported.agents;
    let mut head = reported.head.or(previous.head);
    let mut lag = reported.lag;
    // With no agents left, `head` and `slowest` keep their last values. A group uses them to detect that its
    // decisions topic is missing the end of the log.
    let slowest = previous.agents.as_ref().and_then(|agents| agents.slowest.clone());
    agents.slowest = if inputs.numbers { agents.slowest.or(slowest) } else { slowest };
    let earlier = previous.passed.as_ref();
    // Write the first value immediately: until one is recorded, the whole log counts as passed.
    let passed = if inputs.numbers || earlier.is_none() { inputs.passed.or(earlier) } else { earlier };
    if !inputs.numbers {
        head = previous.head;
        lag = previous.lag.clone();
    }
    let settings = inputs.topic.as_ref().and_then(|topic| topic.settings.as_ref());
    let settings = settings.or(inputs.log.as_ref().and_then(|log| log.settings.as_ref()));
    let log = inputs.topic.as_ref().map(|topic| topic.id.as_str());
    let log = log.or(inputs.log.as_ref().map(|log| log.incarnation.as_str()));
    DecisionEngineStatus {
        observed_generation: inputs.generation,
        conditions: conditions(inputs, previous, &reported.alerts),
        topic: inputs.topic.clone(),
        log: inputs.log.clone(),
        order: Some(inputs.order.into()),
        version: settings.and_then(|settings| settings.version),
        head,
        agents: Some(agents),
        lag,
        digests: Some(reported.digests),
        attempts: inputs.attempts.unwrap_or(&previous.attempts).to_vec(),
        skipped: inputs.skipped.unwrap_or(&previous.skipped).to_vec(),
        passed: passed.cloned(),
        broker_quota_pods: inputs.broker_quota_pods.unwrap_or(&previous.broker_quota_pods).to_vec(),
        snapshots: snapshots::newest(&previous.snapshots, inputs.view, log, inputs.numbers),
        rollouts: rollouts::reported(&previous.rollouts, inputs.view, log),
        ..previous.clone()
    }
}

fn conditions(
    inputs: &StatusInputs<'_>,
    previous: &DecisionEngineStatus,
    reported: &[Alert],
) -> Vec<Condition> {
    let mut conditions = Conditions::new(&previous.conditions, inputs.generation, inputs.now);
    if !inputs.problems.is_empty() {
        conditions.push_not_ready(inputs.problems, separator);
    } else if let Some(waiting) = inputs.waiting {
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
    let is_pending = |alert: &&Alert| alert.reason == READ_ONLY_PENDING;
    if let Some(pending) = inputs.alerts.iter().find(is_pending) {
        conditions.push(reason::READ_ONLY, false, pending.reason, pending.message.clone());
    }
    let planned = inputs.alerts.iter().filter(|alert| !is_pending(alert));
    // What the agents report comes before the commands that remedy it.
    conditions.finish(inputs.problems, reported.iter().chain(planned), separator)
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
pub fn is_ready(status: &DecisionEngineStatus) -> bool {
    is_true(&status.conditions, READY)
}

/// Whether the engine was ready and idle, and the new status removes condition types without adding any.
pub(crate) fn only_drops_conditions(previous: &DecisionEngineStatus, status: &DecisionEngineStatus) -> bool {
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

    fn inputs<'a>(previous: Option<&'a DecisionEngineStatus>, view: &'a View) -> StatusInputs<'a> {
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
            ["First.", "Run: kubectl get pods", "Last."].map(|text| Problem::transient("X", text.into()));
        let status = status(&StatusInputs { problems: &problems, ..inputs(None, &View::default()) });
        assert_eq!(status.conditions.len(), 3);
        for condition in &status.conditions {
            assert_eq!(condition.message, "First. Run: kubectl get pods; Last.");
        }
    }

    #[test]
    fn read_only_is_false_while_it_is_pending_and_the_engine_stays_ready() {
        for (reason, expected) in [(READ_ONLY_PENDING, "False"), (reason::READ_ONLY, "True")] {
            let alerts = [Alert { reason, message: String::new() }];
            let status = status(&StatusInputs { alerts: &alerts, ..inputs(None, &View::default()) });
            assert_eq!(
                summary(&status.conditions),
                [("ReadOnly", expected, reason), (READY, "True", PROVISIONED)]
            );
        }
    }

    #[test]
    fn conditions_follow_the_kstatus_conventions() {
        let view = View::default();
        let ready = status(&inputs(None, &view));
        assert_eq!(summary(&ready.conditions), [("Ready", "True", "Provisioned")]);
        assert_eq!(ready.agents.as_ref().unwrap().summary, "0/0");

        let outage = [Problem::transient("KafkaUnreachable", "timed out".into())];
        let unreachable = status(&StatusInputs { problems: &outage, ..inputs(Some(&ready), &view) });
        assert_eq!(
            summary(&unreachable.conditions),
            [
                ("KafkaUnreachable", "True", "KafkaUnreachable"),
                ("Ready", "False", "KafkaUnreachable"),
                ("Reconciling", "True", "KafkaUnreachable")
            ]
        );
        let conflict = [outage[0].clone(), Problem::needs_action("TopicConflict", "two".into())];
        let stalled = status(&StatusInputs { problems: &conflict, ..inputs(Some(&ready), &view) });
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
        let first = status(&StatusInputs { waiting: Some("at work"), ..inputs(None, &view) });
        assert_eq!(
            summary(&first.conditions),
            [("Ready", "False", "Provisioning"), ("Reconciling", "True", "Provisioning")]
        );
        let ready = status(&inputs(Some(&first), &view));
        let later_work = status(&StatusInputs { waiting: Some("at work"), ..inputs(Some(&ready), &view) });
        assert_eq!(
            summary(&later_work.conditions),
            [("Ready", "True", "Provisioned"), ("Reconciling", "True", "Provisioning")]
        );
    }

    #[test]
    fn head_and_slowest_are_kept_while_there_are_no_heartbeats() {
        let view = View::default();
        let slowest = Some(SlowestAgent { pod: "opa-a".into(), position: 9 });
        let agents = Some(AgentsStatus { slowest: slowest.clone(), ..AgentsStatus::default() });
        let earlier = DecisionEngineStatus { head: Some(10), agents, ..status(&inputs(None, &view)) };
        for progress_due in [false, true] {
            let after = status(&StatusInputs { numbers: progress_due, ..inputs(Some(&earlier), &view) });
            assert_eq!((after.head, after.agents.unwrap().slowest), (Some(10), slowest.clone()));
        }
    }

    #[test]
    fn the_highest_passed_position_is_written_at_once_and_then_periodically() {
        let view = View::default();
        let mut earlier = status(&inputs(None, &View::default()));
        for (at, progress_due, expected) in [(5, false, 5), (6, false, 5), (7, true, 7)] {
            let passed = PlaceStatus { log: "one".into(), position: at };
            earlier = status(&StatusInputs {
                passed: Some(&passed),
                numbers: progress_due,
                ..inputs(Some(&earlier), &view)
            });
            assert_eq!(earlier.passed.as_ref().map(|passed| passed.position), Some(expected));
        }
        assert!(status(&inputs(Some(&earlier), &view)).passed.is_some());
    }

    #[test]
    fn dropping_a_condition_is_distinguished_from_adding_one() {
        let view = View::default();
        let alert = |reason| [Alert { reason, message: String::new() }];
        let halted = alert("AgentHalted");
        let pending = alert("VersionPending");
        let ready = status(&inputs(None, &view));
        let earlier = status(&StatusInputs { alerts: &halted, ..inputs(Some(&ready), &view) });
        assert!(
            only_drops_conditions(&earlier, &ready)
                && !only_drops_conditions(&ready, &earlier)
                && !only_drops_conditions(&earlier, &earlier)
        );
        let other = status(&StatusInputs { alerts: &pending, ..inputs(Some(&earlier), &view) });
        assert!(!only_drops_conditions(&earlier, &other), "a condition was added");
        let working = status(&StatusInputs { waiting: Some("at work"), ..inputs(Some(&ready), &view) });
        assert!(!only_drops_conditions(&working, &ready), "the end of provisioning is written at once");
    }

    #[test]
    fn transition_times_change_only_with_a_conditions_status() {
        let view = View::default();
        let first = status(&inputs(None, &view));
        let later = Timestamp::from_second(2000).unwrap();
        assert_eq!(status(&StatusInputs { now: later, ..inputs(Some(&first), &view) }), first);
        let outage = [Problem::transient("KafkaUnreachable", "timed out".into())];
        let changed = status(&StatusInputs { now: later, problems: &outage, ..inputs(Some(&first), &view) });
        assert!(changed.conditions.iter().all(|c| c.last_transition_time.0 == later));
    }
}
