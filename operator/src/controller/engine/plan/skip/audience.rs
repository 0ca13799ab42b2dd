//! Finds out which classes a command concerns. No I/O.

use std::collections::BTreeSet;

use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::Position;

use super::log::Log;
use crate::controller::engine::observed::Fetched;
use crate::model::spec::Engine;

fn heartbeats<'a>(fetched: &'a Fetched, log: Log<'a>) -> impl Iterator<Item = &'a Heartbeat> + Clone {
    fetched.view.agents.values().filter_map(move |agent| log.heartbeat_of(agent))
}

/// The classes with an agent that is blocked on the command at `position`.
pub(super) fn blocked<'a>(fetched: &'a Fetched, log: Log<'a>, position: Position) -> BTreeSet<&'a str> {
    let blocked = heartbeats(fetched, log).filter(|heartbeat| {
        [heartbeat.poisoned, heartbeat.in_doubt, heartbeat.refused.map(|refused| refused.position)]
            .contains(&Some(position))
    });
    blocked.map(|heartbeat| heartbeat.class.as_str()).collect()
}

/// The classes that are known not to receive the command at `position`.
///
/// Only one class receives a subscription's event. For any other command, an agent of the class must have passed it.
pub(super) fn unaffected(
    engine: &Engine,
    fetched: &Fetched,
    log: Log<'_>,
    position: Position,
) -> Vec<String> {
    let blocked = blocked(fetched, log, position);
    let reports = heartbeats(fetched, log).filter(|heartbeat| heartbeat.skip.command == Some(position));
    let is_event = !blocked.is_empty() && reports.clone().any(|heartbeat| heartbeat.skip.is_event);
    let has_passed = |class: &str| {
        reports.clone().any(|heartbeat| heartbeat.class == class && heartbeat.skip.is_unaffected)
    };
    let classes = engine.classes.iter().map(|class| &class.name);
    classes
        .filter(|class| !blocked.contains(class.as_str()) && (is_event || has_passed(class)))
        .cloned()
        .collect()
}

/// Whether an agent of each of these classes could still report that it does not receive the command at `position`.
pub(super) fn may_be_unaffected(
    classes: &[&str],
    fetched: &Fetched,
    log: Log<'_>,
    position: Position,
) -> bool {
    let blocked = blocked(fetched, log, position);
    let has_agent = |class: &str| heartbeats(fetched, log).any(|heartbeat| heartbeat.class == class);
    classes.iter().all(|class| has_agent(class) && !blocked.contains(class))
}

/// Adds what the agents report about the skipped commands to the `stored` classes. They report it only until they see
/// the skip.
pub(crate) fn record_unaffected(
    engine: &Engine,
    fetched: &Fetched,
    log: Option<Log<'_>>,
    skips: &Skips,
    mut stored: UnaffectedClasses,
) -> UnaffectedClasses {
    if let Some(group) = &fetched.group {
        stored.extend(&group.skips.unaffected);
    }
    stored.retain(&skips.skipped);
    let Some(log) = log else { return stored };
    for place in skips.skipped.iter().filter(|place| **place == log.place(place.position)) {
        for class in unaffected(engine, fetched, log, place.position) {
            stored.insert(&class, place);
        }
    }
    stored
}
