//! Warnings that agents report about the group's log volumes and topics.
//!
//! A restarted operator has no heartbeats yet, or cannot tell yet whether a problem persists. Until it can,
//! the existing conditions are kept.

use decree_wire::heartbeat::Heartbeat;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::model::conditions::Alert;
use crate::model::reasons::{self, Trait};
use crate::remediation::detector::suspect::{Liveness, View};
use crate::remediation::{mirror_stalls, volumes};

/// Returns the current warnings. `existing` holds the current conditions.
pub(crate) fn reported_warnings(view: &View, existing: &[Condition]) -> Vec<Alert> {
    let mut alerts = [volumes::volume_warnings(view), mirror_stalls::stalled(view)].concat();
    let has_no_heartbeats = view.members().all(|agent| agent.heartbeat.is_none());
    let live = view.members().filter(|agent| agent.liveness == Liveness::Live);
    let live: Vec<&Heartbeat> = live.filter_map(|agent| agent.heartbeat.as_ref()).collect();
    let persists = |reason: &str| {
        live.iter().flat_map(|heartbeat| &heartbeat.troubles).any(|trouble| trouble.reason == reason)
    };
    for reason in reasons::with(Trait::OnGroup) {
        let condition = existing.iter().find(|condition| condition.type_ == reason);
        let is_reported = alerts.iter().any(|alert| alert.reason == reason);
        if let Some(condition) = condition
            && !is_reported
            && (has_no_heartbeats || persists(reason))
        {
            alerts.push(Alert { reason, message: condition.message.clone() });
        }
    }
    alerts
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::{Trouble, reason};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::remediation::detector::suspect::{AgentView, example};

    #[test]
    fn a_warning_is_kept_until_heartbeats_show_that_it_is_resolved() {
        let existing = [Condition {
            type_: reason::PUBLISH_STALLED.into(),
            status: "True".into(),
            reason: reason::PUBLISH_STALLED.into(),
            message: "before".into(),
            observed_generation: None,
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
        }];
        let trouble = Trouble { reason: reason::PUBLISH_STALLED.into(), message: "now".into() };
        let warnings = |troubles: &[Trouble], lasting: &[Trouble], existing: &[Condition]| -> Vec<String> {
            let heartbeat = Some(Heartbeat { troubles: troubles.to_vec(), ..example("a") });
            let pod = "a".into();
            let class = "c".into();
            let lasting = lasting.to_vec();
            let agent = AgentView { pod, class, liveness: Liveness::Live, heartbeat, lasting };
            let view = View { agents: [("a".into(), agent)].into(), ..View::default() };
            reported_warnings(&view, existing).into_iter().map(|alert| alert.message).collect()
        };
        let all = std::slice::from_ref(&trouble);
        assert_eq!(
            reported_warnings(&View::default(), &existing)[0].message,
            "before",
            "no heartbeat has arrived yet"
        );
        assert_eq!(warnings(all, &[], &existing), ["before"], "the trouble may persist");
        assert_eq!(warnings(all, all, &existing), ["Publishing decisions to Kafka has stalled: now"]);
        assert_eq!((warnings(all, &[], &[]), warnings(&[], &[], &existing)), (vec![], vec![]));
    }
}
