//! Pauses the subscriptions of an imported log, reports their problems, and lets them finish before a shutdown.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_crds::DecisionEngine;
use decree_operator::model::conditions::Alert;
use decree_operator::model::subscriptions::{PAUSED, findings};
use decree_wire::subscription::SubscriptionReport;
use futures::future::join_all;

use super::class::{Class, Statuses};
use super::console::{Topic, announce, recap};
use super::spec::LocalSpec;
use super::state::Saved;

/// Covers the election of a sender in a run that has just started.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A copy of production must not call its endpoints, even with a manifest that says `paused: false`.
pub(super) fn pause(spec: &mut LocalSpec, saved: &Saved) {
    let is_held = saved.import.as_ref().is_some_and(|import| !import.subscriptions_resumed);
    for subscription in
        spec.engine.spec.subscriptions.iter_mut().filter(|subscription| subscription.to.upstream.is_some())
    {
        let why = match subscription.paused {
            Some(true) => "the manifest says so",
            _ if is_held => "the log started from an export; --resume-subscriptions sends its events",
            _ => continue,
        };
        subscription.paused = Some(true);
        spec.notices.push(format!("subscription {} is paused, because {why}", subscription.name));
    }
}

/// An agent that still replays knows only an earlier state.
fn reports(statuses: &Statuses) -> Vec<&SubscriptionReport> {
    let current = statuses.iter().flatten().filter(|status| status.ready || status.blocked_at().is_some());
    current.flat_map(|status| &status.subscriptions).collect()
}

/// Prints each problem of the subscriptions to a class's events when it appears. Runs until dropped.
pub(super) async fn report(class: &Class<'_>, engine: &DecisionEngine) {
    let mut statuses = class.statuses.subscribe();
    let mut printed = BTreeSet::new();
    let topic = Topic::Subscriptions(class.launch.class.clone());
    // The advised commands then address this run, and not a cluster.
    let mut engine = engine.clone();
    engine.metadata.name = None;
    while statuses.changed().await.is_ok() {
        let now = jiff::Timestamp::now().as_millisecond();
        let current = statuses.borrow_and_update();
        let reports = reports(&current);
        let found = findings(&engine, &reports, now);
        let problems = found.iter().filter(|alert| alert.reason != PAUSED);
        let lines: BTreeSet<_> = problems.clone().map(describe).collect();
        for line in lines.difference(&printed) {
            announce(line);
        }
        // Without a report, nothing shows that a problem has ended.
        if !reports.is_empty() {
            let mut recap = recap();
            recap.set_current(&topic, false);
            for alert in problems {
                recap.add_reason(alert.reason, topic.clone(), &describe(alert));
            }
        }
        printed = lines;
    }
}

fn describe(alert: &Alert) -> String {
    format!("{}: {}", alert.reason, alert.message)
}

/// Waits until the log records the sent events, so that neither the next run nor the replay check repeats any.
pub(super) async fn drain(classes: &[Class<'_>], engine: &DecisionEngine) {
    let sending = engine.spec.subscriptions.iter().filter(|subscription| subscription.paused != Some(true));
    let waits = sending.filter_map(|subscription| {
        let class = classes.iter().find(|class| class.launch.class == subscription.from.class)?;
        class.ready_at.get()?;
        Some(class.wait(DRAIN_TIMEOUT, move |statuses: &Statuses| {
            let mut reports = reports(statuses);
            reports.retain(|report| report.name == subscription.name);
            let is_stalled = reports.iter().any(|report| report.problem.is_some());
            (is_stalled || reports.iter().all(|report| report.drained && report.backlog == 0)).then_some(())
        }))
    });
    join_all(waits).await;
}
