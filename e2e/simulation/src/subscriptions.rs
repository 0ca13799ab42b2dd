//! Checks the subscriptions' records against the serial model, and adds their events to the receiving class's model.

use std::time::Duration;

use decree_sidecar::simulation::{self, AppendedEvents};
use decree_wire::command::Command;
use decree_wire::position::Position;
use decree_wire::subscription::SubscriptionReport;

use crate::application::response;
use crate::feed::Feed;
use crate::scenario::{ClassId, Route};
use crate::world::World;

/// Longer than any interval between the ballots of an agent that has work.
const IDLE_AFTER: Duration = Duration::from_secs(12);

/// Takes the record at `at`. One that continues the cursor must have exactly the model's events for its range.
pub(crate) fn observe(world: &mut World, at: Position, record: &Command) {
    world.last_subscription_entry = simulation::now();
    let Some(AppendedEvents { subscription, agent, causes, events }) = AppendedEvents::read(record) else {
        tracing::info!(position = %at, "appended a sender's progress");
        return;
    };
    let feed = world.feeds.get_mut(subscription.as_str()).filter(|feed| feed.cursor == causes.start);
    tracing::info!(position = %at, subscription, ?causes, counts = feed.is_some(), "appended {} events", events.len());
    let Some(feed) = feed else { return world.count("subscription records that do not count") };
    feed.cursor = causes.end;
    feed.events.extend(events.iter().map(|event| (at, event.clone())));

    let Route { source, receiver, .. } = feed.route;
    let (class, model) = (&world.scenario.classes[source], &world.models[source]);
    let commands = model.before(causes.end).iter().filter(|(cause, _)| causes.contains(cause));
    let expected: Vec<_> = commands.map(|(cause, hash)| (*cause, response(class, *hash))).collect();
    let is_correct = causes.end <= at
        && expected.len() == events.len()
        && expected.iter().zip(&events).all(|((cause, body), event)| {
            *cause == event.cause && (*body == event.data || class.aborts_at(*cause) && event.data.is_empty())
        });
    if !is_correct {
        world.fail(&format!(
            "{agent} appended {events:?} for {causes:?} of subscription {subscription} at position {at}, instead of {expected:?}"
        ));
    }
    if let Some((receiver, event)) = receiver.zip(events.first()) {
        world.count("events for a class");
        world.event_payloads.insert((receiver, at), event.data.clone());
        world.models[receiver].append(at, &format!("event {at}"), 0);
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

/// Describes a subscription to the events of `class` that is not finished, in fact or in one agent's `reports`.
pub(crate) fn unfinished(world: &World, class: ClassId, reports: &[SubscriptionReport]) -> Option<String> {
    let expected = world.models[class].state().len();
    world.feeds.values().filter(|feed| feed.route.source == class).find_map(|feed| {
        let (name, appended, refused) = (feed.route.name, feed.events.len(), feed.refused());
        let report = reports.iter().find(|report| report.name == name);
        let is_reported = report.is_some_and(|own| {
            own.drained && (own.events, own.backlog, own.refused) == (appended as u64, 0, refused as u64)
        });
        (appended != expected || feed.unsent().is_some() || !is_reported).then(|| {
            format!(
                "subscription {name} has appended {appended} of {expected} events, and posted {} with {refused} refusals: {report:?}",
                feed.received
            )
        })
    })
}

/// Call it once every subscription is finished, when no sidecar is running. Nothing may be sent from then on.
pub(crate) fn settle(world: &mut World) {
    let is_intact = world.damage.iter().all(|damage| !damage.prevents_recovery());
    world.feeds.values_mut().for_each(|feed| feed.is_settled = is_intact);
    world.last_subscription_entry = simulation::now();
}

/// Whether settled subscriptions have recently appended anything.
pub(crate) fn are_busy(world: &World) -> bool {
    world.feeds.values().any(|feed| feed.is_settled)
        && simulation::now() < world.last_subscription_entry + IDLE_AFTER
}
