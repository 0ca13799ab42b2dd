//! The handovers that stand in the way of a skip. No I/O.

use decree_wire::position::{Incarnation, Position};
use decree_wire::rollout::RolloutReport;

use super::log::Log;
use crate::controller::engine::observed::Fetched;
use crate::model::skip::awaits_handover;

/// The classes whose active revision started from a snapshot at or after `position`. They may have no agents now.
pub(super) fn completed_since<'a>(fetched: &'a Fetched, log: Log<'a>, position: Position) -> Vec<&'a str> {
    let recorded = fetched.object.status.iter().flat_map(|status| &status.rollouts).filter(|rollout| {
        rollout.log.clone().is_some_and(|epoch| log.has_epoch(&Incarnation(epoch)))
            && rollout.origin.and_then(|origin| u64::try_from(origin).ok()) >= Some(position.0)
    });
    let reported = reports(fetched, log).filter(|(_, report)| report.active.origin >= Some(position));
    let mut classes: Vec<&str> =
        recorded.map(|rollout| rollout.class.as_str()).chain(reported.map(|(class, _)| class)).collect();
    classes.sort_unstable();
    classes.dedup();
    classes
}

/// A class that may be about to hand over a snapshot.
pub(super) fn in_progress<'a>(fetched: &'a Fetched, log: Log<'a>) -> Option<&'a str> {
    reports(fetched, log).find(|(_, report)| awaits_handover(report)).map(|(class, _)| class)
}

/// A class that is halted at `position`, and whose handover has been aborted repeatedly. It can only hand over at that
/// one position, so a retry may never succeed.
pub(super) fn failing_at<'a>(fetched: &'a Fetched, log: Log<'a>, position: Position) -> Option<&'a str> {
    let heartbeats = fetched.view.agents.values().filter_map(|agent| log.heartbeat_of(agent));
    let mut halted = heartbeats.filter(|heartbeat| heartbeat.poisoned == Some(position));
    halted.find_map(|heartbeat| {
        let failure = heartbeat.rollout.as_ref()?.failure.as_ref()?;
        (failure.count > 1).then_some(heartbeat.class.as_str())
    })
}

fn reports<'a>(fetched: &'a Fetched, log: Log<'a>) -> impl Iterator<Item = (&'a str, &'a RolloutReport)> {
    let heartbeats = fetched.view.agents.values().filter_map(|agent| agent.heartbeat.as_ref());
    heartbeats
        .filter(move |heartbeat| !log.is_foreign(heartbeat))
        .filter_map(|heartbeat| Some((heartbeat.class.as_str(), heartbeat.rollout.as_deref()?)))
}
