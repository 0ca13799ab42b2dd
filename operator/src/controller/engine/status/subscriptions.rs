//! The subscriptions' part of the status: their progress and their condition, from the heartbeats.

use decree_crds::DecisionEngine;
use decree_crds::engine::status::DecisionEngineStatus;
use decree_crds::engine::subscriptions::SubscriptionStatus;
use k8s_openapi::jiff::Timestamp;

use crate::controller::conditions::Conditions;
use crate::model::conditions::Alert;
use crate::model::subscriptions::{CONDITION, findings, newest, progress};
use crate::model::validate::subscription_warning;
use crate::remediation::detector::suspect::View;

const ACTIVE: &str = "Active";
const MAX_FINDINGS: usize = 5;

/// Completes the new `status` of `object`. Numbers and messages change only with the condition's reason or the spec, or
/// if `progress_due`. Without reports they keep their values.
pub(crate) fn update(
    status: &mut DecisionEngineStatus,
    object: &DecisionEngine,
    view: &View,
    progress_due: bool,
    now: Timestamp,
) {
    let log =
        status.topic.as_ref().map(|topic| &topic.id).or(status.log.as_ref().map(|log| &log.incarnation));
    let active = log.into_iter().flat_map(|log| view.live_in(log)).filter(|(agent, _)| agent.is_active());
    let reports: Vec<_> = active.flat_map(|(_, heartbeat)| &heartbeat.subscriptions).collect();
    let findings = findings(object, &reports, now.as_millisecond());
    let reason = findings.first().map_or(ACTIVE, |worst| worst.reason);
    let previous = object.status.clone().unwrap_or_default();
    let generation = object.metadata.generation;
    let current =
        previous.conditions.iter().find(|c| c.type_ == CONDITION && c.observed_generation == generation);
    let is_due = progress_due || current.is_some_and(|current| current.reason != reason);
    let progress = object.spec.subscriptions.iter().filter_map(|subscription| {
        let recorded = previous.subscriptions.iter().find(|recorded| recorded.name == subscription.name);
        match newest(&subscription.name, &reports) {
            Some(report) if is_due || recorded.is_none() => Some(progress(report)),
            _ => recorded.cloned(),
        }
    });
    status.subscriptions = progress.collect();

    // The condition is not true before every subscription is in the log.
    let is_known = !reports.is_empty()
        && !status.subscriptions.is_empty()
        && status.subscriptions.len() == object.spec.subscriptions.len();
    if let Some(kept) = current
        && (!is_due || reports.is_empty())
    {
        status.conditions.push(kept.clone());
    } else if is_known || !findings.is_empty() {
        let mut conditions = Conditions::new(&previous.conditions, generation, now);
        conditions.push(
            CONDITION,
            findings.is_empty(),
            reason,
            message(object, &findings, &status.subscriptions),
        );
        status.conditions.extend(conditions.merge().into_iter().find(|c| c.type_ == CONDITION));
    }
    status.conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
}

fn message(object: &DecisionEngine, findings: &[Alert], progress: &[SubscriptionStatus]) -> String {
    let waiting = progress.iter().filter(|status| status.backlog > 0);
    let backlogs: Vec<_> = waiting.map(|status| format!("{} for {}", status.backlog, status.name)).collect();
    let backlog = if backlogs.is_empty() { "none".to_owned() } else { backlogs.join(", ") };
    let mut sentences: Vec<_> =
        findings.iter().take(MAX_FINDINGS).map(|finding| finding.message.clone()).collect();
    sentences.push(format!("Backlog: {backlog}."));
    sentences.extend(subscription_warning(&object.spec));
    sentences.join(" ")
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::LogStatus;
    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::controller::conditions::summary;
    use crate::model::subscriptions::example;
    use crate::remediation::detector::suspect;

    fn reconcile(object: &mut DecisionEngine, reports: &str, progress_due: bool) -> DecisionEngineStatus {
        let view = suspect::example_view([Heartbeat {
            incarnation: Some(Incarnation("one".into())),
            subscriptions: serde_yaml::from_str(reports).unwrap(),
            ..suspect::example("a")
        }]);
        let log = Some(LogStatus { incarnation: "one".into(), settings: None });
        let mut status = DecisionEngineStatus { log, ..DecisionEngineStatus::default() };
        update(&mut status, object, &view, progress_due, Timestamp::UNIX_EPOCH);
        object.status.insert(status).clone()
    }

    #[test]
    fn a_new_reason_is_shown_at_once_and_the_backlog_periodically() {
        let object = &mut example();
        let pay = |fields: &str| format!("[{{name: learn}}, {{name: pay, {fields}}}]");
        assert!(
            reconcile(object, "[{name: learn}]", true).conditions.is_empty(),
            "pay is not in the log yet"
        );
        let first = reconcile(object, &pay("backlog: 1"), false);
        assert_eq!(summary(&first.conditions), [(CONDITION, "True", ACTIVE)]);
        assert_eq!(reconcile(object, &pay("backlog: 2"), false), first);
        assert_eq!(reconcile(object, &pay("backlog: 2"), true).conditions[0].message, "Backlog: 2 for pay.");

        let stalled = reconcile(object, &pay("backlog: 3, problem: down"), false);
        assert_eq!(summary(&stalled.conditions), [(CONDITION, "False", "Stalled")]);
        assert_eq!(stalled.subscriptions[0].backlog, 3);
        assert_eq!(reconcile(object, &pay("backlog: 4, problem: slow"), false), stalled);
        assert_eq!(reconcile(object, "[]", true), stalled, "the operator has restarted");

        object.spec.subscriptions = vec![];
        object.metadata.generation = Some(2);
        let removed = reconcile(object, &pay("full: true"), false);
        assert!(removed.conditions.is_empty() && removed.subscriptions.is_empty());
    }
}
