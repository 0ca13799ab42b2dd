//! Explains why subscriptions do not deliver, for the engine's condition and for `decree dev`. No I/O.

use decree_crds::engine::DecisionEngineSpec;
use decree_crds::engine::subscriptions::{Subscription, SubscriptionStatus};
use decree_crds::{DecisionEngine, labels};
use decree_wire::shown::truncate;
use decree_wire::subscription::{
    CONFLICT_STATUS, LOOP_STATUS, MAX_HOPS, Refusal, Request, SubscriptionReport, UNSENT_STATUS,
};

use crate::model::conditions::Alert;

/// The type of the engine's condition. Unlike a warning, it is true while all is well.
pub const CONDITION: &str = "Subscriptions";
/// The engine refuses writes because of a backlog.
pub const BACKLOG_FULL: &str = "BacklogFull";
/// Events cannot be appended or sent.
pub const STALLED: &str = "Stalled";
const LOOP_STOPPED: &str = "LoopStopped";
const EVENTS_REFUSED: &str = "EventsRefused";
const REQUEST_IGNORED: &str = "RequestIgnored";
/// The spec holds the events back.
pub const PAUSED: &str = "Paused";
const WORST_FIRST: [&str; 6] = [BACKLOG_FULL, STALLED, LOOP_STOPPED, EVENTS_REFUSED, REQUEST_IGNORED, PAUSED];

/// How long a refusal is reported, and a request that had no effect.
const REFUSAL_WINDOW_MS: i64 = 3_600_000;

/// A copy of an engine must not call the original's endpoints, so an import pauses them by default.
pub(crate) fn is_paused(spec: &DecisionEngineSpec, subscription: &Subscription) -> bool {
    subscription.to.upstream.is_some() && subscription.paused.unwrap_or(spec.import.is_some())
}

/// The request in the annotation [`labels::EVENT_REQUEST`] and its subscription's name, or why it is invalid.
pub(crate) fn request(object: &DecisionEngine) -> Option<Result<(&str, Request), String>> {
    let text = object.metadata.annotations.as_ref()?.get(labels::EVENT_REQUEST)?;
    if text.trim().is_empty() {
        return None;
    }
    let Some((name, request)) = Request::parse(text) else {
        return Some(Err(format!("{:?} is not {}", truncate(text), Request::SYNTAX)));
    };
    let mut subscriptions = object.spec.subscriptions.iter();
    if !subscriptions.any(|subscription| subscription.name == name && subscription.to.upstream.is_some()) {
        return Some(Err(format!("there is no subscription {} with to.upstream", truncate(name))));
    }
    Some(Ok((name, request)))
}

/// The report about `name` from the agent that has read the most of the log.
pub fn newest<'a>(name: &str, reports: &[&'a SubscriptionReport]) -> Option<&'a SubscriptionReport> {
    let matching = reports.iter().copied().filter(|report| report.name == name);
    matching.max_by_key(|report| (report.events, report.events.saturating_sub(report.backlog)))
}

/// The counts in `report`, as the engine's status has them.
pub fn progress(report: &SubscriptionReport) -> SubscriptionStatus {
    let mut status = SubscriptionStatus::default();
    status.name.clone_from(&report.name);
    [status.events, status.backlog, status.refused] =
        [report.events, report.backlog, report.refused].map(|count| i64::try_from(count).unwrap_or(i64::MAX));
    status
}

/// What needs attention according to the `reports` of the active agents, worst first. `now_ms` is Unix time.
///
/// If `object` has no name, the advised commands address the `decree dev` in the working directory.
pub fn findings(object: &DecisionEngine, reports: &[&SubscriptionReport], now_ms: i64) -> Vec<Alert> {
    let is_recent = |time: i64| now_ms.saturating_sub(time) < REFUSAL_WINDOW_MS;
    let mut findings = Vec::new();
    for subscription in &object.spec.subscriptions {
        let name = &subscription.name;
        let command = events_command(object, name);
        let mut add = |reason: &'static str, text: &str| {
            findings.push(Alert { reason, message: format!("Subscription {name} {text}") });
        };
        let newest = newest(name, reports);
        if newest.is_some_and(|report| report.full) {
            add(BACKLOG_FULL, "has reached maxBacklog, so writes get 429. Let it send, or raise maxBacklog.");
        }
        let troubled = reports.iter().filter(|report| report.name == *name && report.problem.is_some());
        if let Some(report) = troubled.max_by_key(|report| report.sender) {
            add(STALLED, &explain_stall(report, &command));
        }
        if let Some(refusal) = newest.and_then(|report| report.last_refusal)
            && is_recent(refusal.time)
        {
            let (reason, why) = explain_refusal(subscription, refusal, &command);
            add(reason, &format!("passed over an event of the command at position {}: {why}", refusal.cause));
        } else if let Some(event) = newest.and_then(|report| report.tentative_refusal) {
            add(EVENTS_REFUSED, &explain_tentative_refusal(event, &command));
        }
        if is_paused(&object.spec, subscription) {
            add(PAUSED, "is paused, and keeps its events. Set its paused to false to send them.");
        }
    }
    if let Some(why) = why_request_is_ignored(object, reports, is_recent) {
        let message = format!("The annotation {} has no effect: {why}.", labels::EVENT_REQUEST);
        findings.push(Alert { reason: REQUEST_IGNORED, message });
    }
    findings.sort_by_key(|finding| WORST_FIRST.iter().position(|reason| *reason == finding.reason));
    findings
}

/// The command that lists a subscription's events.
fn events_command(object: &DecisionEngine, subscription: &str) -> String {
    let engine = match (&object.metadata.name, &object.metadata.namespace) {
        (Some(name), Some(namespace)) => format!(" {name} -n {namespace}"),
        (Some(name), None) => format!(" {name}"),
        (None, _) => String::new(),
    };
    format!("decree events{engine} --subscription {subscription}")
}

fn explain_stall(report: &SubscriptionReport, command: &str) -> String {
    let problem = report.problem.as_deref().unwrap_or_default();
    if report.stopped {
        return format!(
            "has stopped, and keeps its events: {problem}. Fix the endpoint or its URL, and run `{command} --resume`."
        );
    }
    let stalled = format!("is stalled: {problem}. It continues once that is fixed.");
    match report.next_event {
        Some(event) => {
            format!("{stalled} If the event is at fault, pass over it with `{command} --skip {event}`.")
        }
        None => stalled,
    }
}

fn explain_refusal(subscription: &Subscription, refusal: Refusal, command: &str) -> (&'static str, String) {
    let Refusal { status, event, .. } = refusal;
    if status == UNSENT_STATUS {
        let why = "the application's batch of events was invalid, or its first response was lost";
        (EVENTS_REFUSED, format!("{why}. See `{command}`."))
    } else if subscription.to.upstream.is_some() {
        let advice = match event {
            Some(event) => format!("`{command}` shows why, and `--resend {event}` sends it again."),
            None => "Check the endpoint's log.".into(),
        };
        let doubt = if status == CONFLICT_STATUS { ", so the event was possibly delivered" } else { "" };
        (EVENTS_REFUSED, format!("the endpoint responded with {status}{doubt}. {advice}"))
    } else if status == LOOP_STATUS {
        (
            LOOP_STOPPED,
            format!("the chain of events exceeded {MAX_HOPS} hops. Narrow its filters to end the loop."),
        )
    } else {
        (EVENTS_REFUSED, "it is not a valid command. Check its type and the size of its attributes.".into())
    }
}

fn explain_tentative_refusal(event: u64, command: &str) -> String {
    format!(
        "keeps the log from being trimmed, because the endpoint refused event {event} and has accepted none since. \
         Check the endpoint, and run `{command} --resend {event}`. Another refusal is then final."
    )
}

fn why_request_is_ignored(
    object: &DecisionEngine,
    reports: &[&SubscriptionReport],
    is_recent: impl Fn(i64) -> bool,
) -> Option<String> {
    let (name, request) = match request(object)? {
        Ok(parsed) => parsed,
        Err(why) => return Some(why),
    };
    let handled = newest(name, reports)?.last_request.as_ref()?;
    let last = handled.request.number;
    if handled.request == request {
        if is_recent(handled.time) { handled.error.clone() } else { None }
    } else {
        (request.number <= last).then(|| format!("its number must be higher than {last}"))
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

    fn message(object: &DecisionEngine, report: &str) -> String {
        let report: SubscriptionReport = serde_json::from_str(report).unwrap();
        findings(object, &[&report], 1).into_iter().map(|alert| alert.message).collect()
    }

    #[test]
    fn a_stall_and_a_refusal_name_the_command_that_ends_them() {
        let mut object = example();
        object.metadata.namespace = Some("shop".into());
        for (fields, flag) in [
            (r#""problem": "500", "nextEvent": 7"#, "pay --skip 7`"),
            (r#""problem": "410", "stopped": true, "nextEvent": 7"#, "pay --resume`"),
            (r#""lastRefusal": {"cause": 4, "status": 400, "time": 0, "event": 2}"#, "`--resend 2`"),
            (r#""lastRefusal": {"cause": 4, "status": 409, "time": 0, "event": 2}"#, "possibly delivered"),
            (
                r#""lastRefusal": {"cause": 4, "status": 400, "time": -3600000}, "tentativeRefusal": 2"#,
                "pay --resend 2`",
            ),
        ] {
            let message = message(&object, &format!(r#"{{"name": "pay", {fields}}}"#));
            assert!(message.contains("`decree events policy -n shop --subscription pay"), "{message}");
            assert!(message.contains(flag), "{message}");
        }
    }

    #[test]
    fn a_request_reaches_its_endpoint_and_one_without_an_effect_is_reported() {
        let report = r#"{"name": "pay", "lastRequest": {
            "request": {"number": 2, "action": {"skip": 7}}, "time": 0, "error": "event 7 is not next"}}"#;
        for (annotation, is_rendered, why) in [
            ("3 resend pay all", true, None),
            ("2 skip pay 7", true, Some("event 7 is not next")),
            ("2 skip pay 8", true, Some("must be higher than 2")),
            ("3 resume learn", false, Some("no subscription learn with to.upstream")),
            ("resume pay", false, Some("NUMBER resume SUBSCRIPTION")),
            ("", false, None),
        ] {
            let mut object = example();
            object.metadata.annotations = Some([(labels::EVENT_REQUEST.into(), annotation.into())].into());
            let rendered = crate::model::sidecar_config::options::render(&object);
            assert_eq!(rendered.webhooks["pay"].request.is_some(), is_rendered, "{annotation}");
            let message = message(&object, report);
            assert!(why.map_or(message.is_empty(), |why| message.contains(why)), "{annotation}: {message}");
        }
    }
}
