//! Builds the Events for the start and the end of handovers, and for resyncs. No I/O.

use decree_crds::DecisionEngine;
use decree_crds::engine::rollout::RolloutStatus;
use decree_wire::resync::Resynced;
use decree_wire::rollout::{Activation, Failure, RolloutReport};

use crate::controller::events::EventType::{Normal, Warning};
use crate::kubernetes::events::PendingEvent;
use crate::remediation::detector::suspect::View;

/// The Events for what has happened between the stored status of `object` and `rollouts`.
pub(crate) fn changes(object: &DecisionEngine, rollouts: &[RolloutStatus], view: &View) -> Vec<PendingEvent> {
    let of_class = |new: &RolloutStatus| {
        let old = object.status.as_ref()?.rollouts.iter().find(|old| old.class == new.class)?;
        let report = view.rollout(&new.class, new.log.as_ref()?)?;
        let has_advanced = old.log == new.log && old.observed_position < new.observed_position;
        (has_advanced && old.active.is_some()).then(|| since(object, old, report))
    };
    let resyncs = rollouts.iter().filter_map(|new| resynced(object, new, view));
    resyncs.chain(rollouts.iter().filter_map(of_class).flatten()).collect()
}

fn resynced(object: &DecisionEngine, new: &RolloutStatus, view: &View) -> Option<PendingEvent> {
    let class = &new.class;
    let Resynced { request, position, .. } = view.rollout(class, new.log.as_ref()?)?.resynced.as_ref()?;
    let mut known = object.status.as_ref()?.rollouts.iter().filter(|old| old.class == *class);
    let is_new = new.resync.is_some() && !known.any(|old| old.resync == new.resync);
    let message = format!("Class {class} has the state that pod {} had at position {position}.", request.pod);
    is_new.then(|| Normal.about(object, "Resynced", message))
}

/// Whether the last activation was a resync that kept the revision.
fn is_plain_resync(old: &RolloutStatus, report: &RolloutReport) -> bool {
    let previous = report.resynced.as_ref().map(|resynced| resynced.request.activation);
    previous == report.active.number.checked_sub(1) && old.active == report.active.revision
}

fn since(object: &DecisionEngine, old: &RolloutStatus, report: &RolloutReport) -> Vec<PendingEvent> {
    let class = &old.class;
    let Activation { number, revision, first, pause_ms, .. } = &report.active;
    let started = |number: u32, revision: &str| {
        let message = format!("Handover {number} of class {class} to revision {revision} started.");
        Normal.about(object, "HandoverStarted", message)
    };
    // A handover can start and end between two heartbeats.
    let mut events = Vec::new();
    let mut is_announced = old.step.is_some();
    if let Some(revision) = revision.as_deref()
        && i64::from(*number) > old.activation
        && !is_plain_resync(old, report)
    {
        events.extend((!is_announced).then(|| started(*number, revision)));
        let message = format!(
            "Revision {revision} of class {class} is active from position {first}. Handover {number} took {pause_ms} ms."
        );
        events.push(Normal.about(object, "HandoverCompleted", message));
        is_announced = false;
    }
    let next = number.saturating_add(1);
    match (&report.incoming, &report.failure) {
        (Some(revision), _) if !is_announced => events.push(started(next, revision)),
        // The failure stays in the reports after an undo.
        (None, Some(Failure { revision, why, count, .. }))
            if is_announced || old.wanted.as_ref() == Some(revision) =>
        {
            events.extend((!is_announced).then(|| started(next, revision)));
            let message = format!(
                "Attempt {count} to hand class {class} over to revision {revision} was aborted: {why}."
            );
            events.push(Warning.about(object, "HandoverAborted", message));
        }
        _ => {}
    }
    events
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::remediation::detector::suspect::{example_view, example_with_rollout};

    fn reasons(step: Option<&str>, position: i64, report: &Value) -> Vec<String> {
        let status = |position: i64| json!({"class": "opa", "log": "one", "active": "v1", "wanted": "v2", "step": step, "observedPosition": position});
        let mut object = DecisionEngine::new("policy", Default::default());
        object.status = from_value(json!({"rollouts": [status(1)]})).unwrap();
        let view = example_view([example_with_rollout("a", report.clone())]);
        let events = changes(&object, &[from_value(status(position)).unwrap()], &view);
        events.into_iter().map(|event| event.reason).collect()
    }

    #[test]
    fn a_handover_has_one_event_for_its_start_and_one_for_its_end() {
        let open = json!({"step": "Loading", "incoming": "v2"});
        assert_eq!(reasons(None, 2, &open), ["HandoverStarted"]);
        assert!(reasons(Some("Saving"), 2, &open).is_empty());
        assert!(reasons(None, 2, &json!({"step": "Saving"})).is_empty(), "a final snapshot");
        for (report, end) in [
            (json!({"active": {"number": 1, "revision": "v2"}}), "HandoverCompleted"),
            (json!({"failure": {"revision": "v2"}}), "HandoverAborted"),
        ] {
            assert_eq!(reasons(Some("Loading"), 2, &report), [end]);
            assert_eq!(reasons(None, 2, &report), ["HandoverStarted", end]);
            assert!(reasons(None, 1, &report).is_empty());
        }
    }
}
