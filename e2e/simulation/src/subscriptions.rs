//! Checks the subscriptions' records against the serial model, and adds their events to the receiving class's model.

use std::time::Duration;

use decree_sidecar::simulation::{self, AppendedEvents, SelectedEvent, Sidecar};
use decree_wire::command::Command;
use decree_wire::position::Position;

use crate::feed::Feed;
use crate::scenario::{ClassId, Route, response};
use crate::world::World;
use crate::{disputes, missing_writes};

/// Longer than any interval between the ballots of an agent that has work.
const IDLE_AFTER: Duration = Duration::from_secs(12);

/// Takes the record at `at`, which has been under way since `sent`. One that continues the cursor must have exactly the
/// model's events for its range.
pub(crate) fn observe(world: &mut World, at: Position, record: &Command, sent: Duration) {
    world.last_subscription_entry = simulation::now();
    let Some(AppendedEvents { subscription, agent, causes, events }) = AppendedEvents::read(record) else {
        tracing::info!(position = %at, "appended a sender's progress or a request");
        return;
    };
    let counts = counts(world, &subscription, causes.start, events.first());
    tracing::info!(position = %at, subscription, ?causes, counts, "appended {} events", events.len());
    if !counts {
        return world.count("subscription records that do not count");
    }
    let Some(feed) = world.feeds.get_mut(subscription.as_str()) else { return };
    feed.cursor = causes.end;
    feed.events.extend(events.iter().map(|event| (at, event.clone())));
    let withheld = AppendedEvents::withheld(record);
    feed.withheld.extend(&withheld);
    for event in &events {
        if feed.route.receiver.is_some() && !withheld.contains(&event.cause) {
            feed.accepted.insert(event.cause);
        }
    }

    let Route { source, receiver, .. } = feed.route;
    if !events.is_empty() {
        missing_writes::check_events(world, source, &agent, sent);
    }
    let class = &world.scenario.classes[source];
    let model = &world.models[source];
    let commands = model.before(causes.end).iter().filter(|(cause, _)| causes.contains(cause));
    let expected: Vec<_> = commands.map(|(cause, hash)| (*cause, response(class, *hash))).collect();
    let is_complete = causes.end <= at
        && expected.iter().map(|(cause, _)| *cause).eq(events.iter().map(|event| event.cause));
    let is_right = |event: &SelectedEvent| {
        expected.contains(&(event.cause, event.data.clone()))
            || class.aborts_at(event.cause) && event.data.is_empty()
    };
    let wrong: Vec<_> = events.iter().filter(|event| !is_right(event)).collect();
    if !is_complete {
        world.fail(&format!(
            "{agent} appended {events:?} for {causes:?} of subscription {subscription} at position {at}, instead of {expected:?}"
        ));
    }
    for SelectedEvent { cause, data, .. } in wrong {
        match disputes::check_wrong_event(world, source, &agent, *cause, data, sent) {
            Ok(()) => world.count("wrong events before a dispute, or from an adopted state"),
            Err(why) => world.fail(&format!(
                "{agent} appended a wrong event for position {cause} at {at}, although {why}"
            )),
        }
    }
    if !withheld.is_empty() {
        world.count("events withheld");
    } else if let Some((receiver, event)) = receiver.zip(events.first()) {
        world.count("events for a class");
        world.event_payloads.insert((receiver, at), event.data.clone());
        world.models[receiver].append(at, &format!("event {at}"), at);
    }
}

/// Whether a record continues its cursor, and overtakes no event that the same class gets from another subscription.
fn counts(world: &World, name: &str, from: Position, event: Option<&SelectedEvent>) -> bool {
    let Some(feed) = world.feeds.get(name) else { return false };
    let is_overtaken = |other: &Feed| {
        let is_sibling = other.route.name != name && other.route.receiver == feed.route.receiver;
        is_sibling && other.route.receiver.is_some() && event.is_some_and(|event| other.cursor < event.cause)
    };
    feed.cursor == from && !world.feeds.values().any(is_overtaken)
}

/// Takes note that a client was told that its command succeeded in `class`.
pub(crate) fn acknowledge(world: &mut World, class: ClassId, position: Position) {
    for feed in world.feeds.values_mut().filter(|feed| feed.route.source == class) {
        feed.acknowledged.insert(position);
    }
}

pub(crate) fn observe_note(world: &mut World, at: Position, text: &str) {
    if text.contains("\"ballot\":") {
        tracing::info!(position = %at, "appended {text}");
        world.last_subscription_entry = simulation::now();
    }
}

pub(crate) fn check_skip(world: &mut World, skipped: Position) {
    let mut events = world.feeds.values().flat_map(|feed| &feed.events);
    if let Some(at) = events.find(|(_, event)| event.cause == skipped).map(|(at, _)| *at) {
        world.fail(&format!("position {skipped} was skipped, although its event is at position {at}"));
    }
}

pub(crate) fn check_trim(world: &mut World, start: Position) {
    match world.feeds.values().filter_map(Feed::unsent).map(|(at, _)| *at).min() {
        Some(at) if at < start => {
            world.fail(&format!("a trim up to {start} deleted the unsent event at {at}"))
        }
        Some(_) => world.count("trims with a backlog"),
        None => {}
    }
}

/// Describes a subscription to the events of `class` that is not finished, in fact or according to one agent.
///
/// The event of every command, and of every one that a client saw succeed, must be delivered or listed as refused.
pub(crate) fn unfinished(world: &World, class: ClassId, sidecar: &Sidecar) -> Option<String> {
    let model = &world.models[class];
    let reports = sidecar.subscriptions();
    world.feeds.values().filter(|feed| feed.route.source == class).find_map(|feed| {
        let name = feed.route.name;
        let listed = sidecar.refused_events(name);
        let acknowledged = feed.acknowledged.iter().filter(|cause| !model.skipped().contains(cause));
        let mut causes = acknowledged.chain(model.state().iter().map(|(cause, _)| cause));
        if let Some(cause) = causes.find(|cause| !feed.accepted.contains(cause) && !listed.contains(cause)) {
            return Some(format!(
                "subscription {name} has neither delivered nor listed the event of position {cause}"
            ));
        }
        if let Some(cause) = listed.iter().find(|cause| !feed.is_refused(**cause)) {
            return Some(format!(
                "subscription {name} lists the event of position {cause}, which nobody refused"
            ));
        }
        let report = reports.iter().find(|report| report.name == name);
        let is_reported = report.is_some_and(|report| {
            let counts = (model.state().len() as u64, 0, listed.len() as u64);
            let last_request = report.last_request.as_ref().map(|last| &last.request);
            report.drained
                && !report.stopped
                && (report.events, report.backlog, report.refused) == counts
                && last_request == feed.request.as_ref()
        });
        (!is_reported).then(|| {
            format!("subscription {name} has {} commands, but reports {report:?}", model.state().len())
        })
    })
}

/// Call it once every subscription is finished, when no sidecar is running. Nothing may be sent from then on.
pub(crate) fn settle(world: &mut World) {
    for feed in world.feeds.values_mut() {
        feed.is_settled = true;
    }
    world.last_subscription_entry = simulation::now();
}

/// Whether settled subscriptions have recently appended anything.
pub(crate) fn are_busy(world: &World) -> bool {
    world.feeds.values().any(|feed| feed.is_settled)
        && simulation::now() < world.last_subscription_entry + IDLE_AFTER
}
