//! Builds a group's Events from condition changes and completed actions.

use decree_crds::ConsensusGroup;
use decree_crds::group::status::ConsensusGroupStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::controller::conditions::{READY, RECONCILING, STALLED, is_shared, is_true, new_shared_reasons};
use crate::controller::events::EventType::{Normal, Warning};
use crate::kubernetes::events::PendingEvent;

/// Events for conditions that became true and for the loss of quorum.
pub fn changes(
    group: &ConsensusGroup,
    previous: &ConsensusGroupStatus,
    status: &ConsensusGroupStatus,
) -> Vec<PendingEvent> {
    let is_new = |new: &&Condition| {
        !previous.conditions.iter().any(|c| c.type_ == new.type_ && c.status == new.status)
    };
    let events = status.conditions.iter().filter(is_new).filter_map(|condition| {
        let type_ = match (condition.type_.as_str(), condition.status.as_str()) {
            (READY | "Quorum", "True") => Normal,
            // A group that has not started yet has no quorum to lose.
            ("Quorum", _) if is_true(&previous.conditions, "Quorum") => Warning,
            // The underlying problem has its own condition.
            (RECONCILING | STALLED, _) => return None,
            (type_, _) if is_shared(type_) => return None,
            (_, "True") => Warning,
            _ => return None,
        };
        Some(type_.about(group, &condition.reason, &condition.message))
    });
    let of_shared = new_shared_reasons(&previous.conditions, &status.conditions);
    events
        .chain(of_shared.into_iter().map(|(reason, message)| Warning.about(group, reason, message)))
        .collect()
}

/// Events for completed actions.
pub(crate) fn action_events(group: &ConsensusGroup, actions: &[(&'static str, String)]) -> Vec<PendingEvent> {
    actions.iter().map(|(reason, message)| Normal.about(group, reason, message)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controller::conditions;

    fn status(types: &[(&str, &str)]) -> ConsensusGroupStatus {
        ConsensusGroupStatus { conditions: conditions::example(types), ..ConsensusGroupStatus::default() }
    }

    #[test]
    fn gaining_or_losing_the_quorum_raises_events_once() {
        let group: ConsensusGroup = serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "ConsensusGroup",
            "metadata": {"name": "g", "namespace": "shop", "uid": "u"}, "spec": {},
        }))
        .unwrap();
        let events_for = |before: &[(&str, &str)], after: &[(&str, &str)]| {
            let events = changes(&group, &status(before), &status(after));
            events.into_iter().map(|event| (event.warning, event.reason)).collect::<Vec<_>>()
        };
        let with_quorum = [("Quorum", "True"), ("Ready", "True")];
        assert_eq!(events_for(&[("Ready", "True")], &[("Quorum", "False"), ("Ready", "True")]), []);
        assert_eq!(
            events_for(&[("Quorum", "False"), ("Ready", "True")], &with_quorum),
            [(false, "QuorumTrue".into())]
        );
        let lost = [("Quorum", "False"), ("QuorumLost", "True"), ("Ready", "False"), ("Stalled", "True")];
        assert_eq!(
            events_for(&with_quorum, &lost),
            [(true, "QuorumFalse".into()), (true, "QuorumLostTrue".into())]
        );
        assert_eq!(events_for(&lost, &lost), []);
    }
}
