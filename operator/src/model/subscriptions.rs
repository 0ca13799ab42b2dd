//! Explains why subscriptions do not deliver, for the engine's condition and for `decree dev`. No I/O.

use decree_crds::DecisionEngine;
use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::subscriptions::{Subscription, SubscriptionStatus};
use decree_wire::subscription::{LOOP_STATUS, MAX_HOPS, Refusal, SubscriptionReport};

use crate::model::conditions::Alert;

/// The type of the engine's condition. Unlike a warning, it is true while all is well.
pub const CONDITION: &str = "Subscriptions";
/// The engine refuses writes because of a backlog.
pub const BACKLOG_FULL: &str = "BacklogFull";
/// Events cannot be appended or sent.
pub const STALLED: &str = "Stalled";
const LOOP_STOPPED: &str = "LoopStopped";
const EVENTS_REFUSED: &str = "EventsRefused";
/// The spec holds the events back.
pub const PAUSED: &str = "Paused";
const WORST_FIRST: [&str; 5] = [BACKLOG_FULL, STALLED, LOOP_STOPPED, EVENTS_REFUSED, PAUSED];

/// How long a refusal is reported.
const REFUSAL_WINDOW_MS: i64 = 3_600_000;

/// A copy of an engine must not call the original's endpoints, so an import pauses them by default.
pub(crate) fn is_paused(spec: &DecisionEngineSpec, subscription: &Subscription) -> bool {
    subscription.to.upstream.is_some() && subscription.paused.unwrap_or(spec.import.is_some())
}

/// The report about `name` from the agent that has read the most of the log.
#[must_use]
pub fn newest<'a>(name: &str, reports: &[&'a SubscriptionReport]) -> Option<&'a SubscriptionReport> {
    let own = reports.iter().copied().filter(|report| report.name == name);
    own.max_by_key(|report| (report.events, report.events.saturating_sub(report.backlog)))
}

/// The counts in `report`, as the engine's status has them.
#[must_use]
pub fn progress(report: &SubscriptionReport) -> SubscriptionStatus {
    let mut status = SubscriptionStatus::default();
    status.name.clone_from(&report.name);
    [status.events, status.backlog, status.refused] =
        [report.events, report.backlog, report.refused].map(|count| i64::try_from(count).unwrap_or(i64::MAX));
    status
}

/// What needs attention according to the `reports` of the active agents, worst first. `now_ms` is Unix time.
#[must_use]
pub fn findings(object: &DecisionEngine, reports: &[&SubscriptionReport], now_ms: i64) -> Vec<Alert> {
    let mut findings = Vec::new();
    for subscription in &object.spec.subscriptions {
        let name = &subscription.name;
        let mut add = |reason: &'static str, text: &str| {
            findings.push(Alert { reason, message: format!("Subscription {name} {text}") });
        };
        let newest = newest(name, reports);
        if newest.is_some_and(|report| report.full) {
            add(BACKLOG_FULL, "has reached maxBacklog, so writes get 429. Let it send, or raise maxBacklog.");
        }
        let troubled = reports.iter().filter(|report| report.name == *name && report.problem.is_some());
        if let Some(problem) =
            troubled.max_by_key(|report| report.sender).and_then(|own| own.problem.as_ref())
        {
            add(STALLED, &format!("is stalled: {problem}. It continues once that is fixed."));
        }
        let refusal = newest.and_then(|report| report.last_refusal);
        if let Some(refusal) = refusal.filter(|last| now_ms.saturating_sub(last.time) < REFUSAL_WINDOW_MS) {
            let (reason, why) = explain(subscription, refusal);
            add(reason, &format!("passed over an event of the command at position {}: {why}", refusal.cause));
        }
        if is_paused(&object.spec, subscription) {
            add(PAUSED, "is paused, and keeps its events. Set its paused to false to send them.");
        }
    }
    findings.sort_by_key(|finding| WORST_FIRST.iter().position(|reason| *reason == finding.reason));
    findings
}

fn explain(subscription: &Subscription, Refusal { status, .. }: Refusal) -> (&'static str, String) {
    if subscription.to.upstream.is_some() {
        (EVENTS_REFUSED, format!("the endpoint responded with {status}. Check the endpoint's log."))
    } else if status == LOOP_STATUS {
        (
            LOOP_STOPPED,
            format!("the chain of events exceeded {MAX_HOPS} hops. Narrow its filters to end the loop."),
        )
    } else {
        (EVENTS_REFUSED, "it is not a valid command. Check its type and the size of its attributes.".into())
    }
}

/// An engine with the subscriptions `pay`, to an endpoint, and `learn`, to a class.
#[cfg(test)]
pub(crate) fn example() -> DecisionEngine {
    let spec = serde_json::json!({"agents": [], "subscriptions": [
        {"name": "pay", "from": {"class": "opa"}, "to": {"upstream": "payouts"}},
        {"name": "learn", "from": {"class": "opa"}, "to": {"class": "learner"}},
    ]});
    DecisionEngine::new("policy", serde_json::from_value(spec).unwrap())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_follow_the_newest_report_come_worst_first_and_refusals_expire() {
        let reports: Vec<SubscriptionReport> = serde_yaml::from_str(
            "
- {name: pay, events: 9, backlog: 2, lastRefusal: {cause: 4, status: 422, time: 0}}
- {name: pay, events: 9, backlog: 5, full: true, sender: true, problem: it is down}
- {name: learn, lastRefusal: {cause: 7, status: 508, time: 0}}
- {name: removed, full: true}
",
        )
        .unwrap();
        let reports: Vec<_> = reports.iter().collect();
        let reasons = |found: Vec<Alert>| found.iter().map(|alert| alert.reason).collect::<Vec<_>>();
        let mut object = example();
        let found = findings(&object, &reports, 1);
        assert!(found[2].message.contains("position 4: the endpoint responded with 422"), "{found:?}");
        assert_eq!(reasons(found), [STALLED, LOOP_STOPPED, EVENTS_REFUSED]);

        object.spec.import = Some(Default::default());
        assert_eq!(
            reasons(findings(&object, &reports[1..], REFUSAL_WINDOW_MS)),
            [BACKLOG_FULL, STALLED, PAUSED]
        );
        object.spec.subscriptions[0].paused = Some(false);
        assert_eq!(findings(&object, &[], 0), []);
    }
}
