//! Builds a group's Events from condition changes and completed actions.

use decree_crds::ConsensusGroup;
use decree_crds::group::status::ConsensusGroupStatus;
use kube::Resource;

use crate::kubernetes::events::PendingEvent;

/// Summary conditions that raise no warning when they become true. The underlying problem has its own
/// condition.
const SUMMARY_CONDITIONS: [&str; 4] = ["Ready", "Reconciling", "Stalled", "Quorum"];

/// Events for conditions that became true and for the loss of quorum.
#[must_use]
pub fn changes(
    group: &ConsensusGroup,
    previous: &ConsensusGroupStatus,
    status: &ConsensusGroupStatus,
) -> Vec<PendingEvent> {
    let is = |status: &ConsensusGroupStatus, type_: &str, value: &str| {
        status.conditions.iter().any(|c| c.type_ == type_ && c.status == value)
    };
    let news = status.conditions.iter().filter(|c| !is(previous, &c.type_, &c.status));
    let told = news.filter_map(|condition| {
        let warning = match (condition.type_.as_str(), condition.status.as_str()) {
            ("Ready" | "Quorum", "True") => false,
            // A group that has not started yet has no quorum to lose.
            ("Quorum", _) => is(previous, "Quorum", "True"),
            (type_, "True") => !SUMMARY_CONDITIONS.contains(&type_),
            _ => return None,
        };
        let tells =
            warning || condition.status == "True" && matches!(condition.type_.as_str(), "Ready" | "Quorum");
        tells.then(|| PendingEvent {
            about: group.object_ref(&()),
            warning,
            reason: condition.reason.clone(),
            message: condition.message.clone(),
        })
    });
    told.collect()
}

/// Events for completed actions.
#[must_use]
pub fn action_events(group: &ConsensusGroup, told: &[(&'static str, String)]) -> Vec<PendingEvent> {
    let note = |(reason, message): &(&str, String)| PendingEvent {
        about: group.object_ref(&()),
        warning: false,
        reason: (*reason).into(),
        message: message.clone(),
    };
    told.iter().map(note).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;

    fn status(types: &[(&str, &str)]) -> ConsensusGroupStatus {
        let condition = |(type_, status): &(&str, &str)| Condition {
            type_: (*type_).into(),
            status: (*status).into(),
            reason: format!("{type_}{status}"),
            message: String::new(),
            observed_generation: None,
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
        };
        let conditions = types.iter().map(condition).collect();
        ConsensusGroupStatus { conditions, ..ConsensusGroupStatus::default() }
    }

    #[test]
    fn what_a_person_should_know_is_told_once() {
        let group: ConsensusGroup = serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "ConsensusGroup",
            "metadata": {"name": "g", "namespace": "shop", "uid": "u"}, "spec": {},
        }))
        .unwrap();
        let told = |before: &[(&str, &str)], after: &[(&str, &str)]| {
            let notes = changes(&group, &status(before), &status(after));
            notes.into_iter().map(|note| (note.warning, note.reason)).collect::<Vec<_>>()
        };
        let led = [("Quorum", "True"), ("Ready", "True")];
        assert_eq!(told(&[("Ready", "True")], &[("Quorum", "False"), ("Ready", "True")]), []);
        assert_eq!(told(&[("Quorum", "False"), ("Ready", "True")], &led), [(false, "QuorumTrue".into())]);
        let lost = [("Quorum", "False"), ("QuorumLost", "True"), ("Ready", "False"), ("Stalled", "True")];
        assert_eq!(told(&led, &lost), [(true, "QuorumFalse".into()), (true, "QuorumLostTrue".into())]);
        assert_eq!(told(&lost, &lost), []);
    }
}
