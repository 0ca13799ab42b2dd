//! Warnings that agents report about the group's log volumes and topics.
//!
//! A restarted operator has no heartbeats yet, or cannot tell yet whether a problem persists. Until it can,
//! the existing conditions are kept.

use decree_wire::heartbeat::{Heartbeat, reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::model::conditions::Alert;
use crate::remediation::detector::suspect::{Liveness, View};
use crate::remediation::{mirror_stalls, volumes};

const REPORTED_REASONS: [&str; 4] =
    [reason::VOLUME_NEARLY_FULL, reason::VOLUME_FULL, reason::INGEST_STALLED, reason::PUBLISH_STALLED];

/// Returns the current warnings. `before` holds the existing conditions.
#[must_use]
pub fn reported_warnings(view: &View, before: &[Condition]) -> Vec<Alert> {
    let mut alerts = [volumes::volume_warnings(view), mirror_stalls::stalled(view)].concat();
    let unheard = view.agents.values().all(|agent| agent.heartbeat.is_none());
    let live = view.agents.values().filter(|agent| agent.liveness == Liveness::Live);
    let live: Vec<&Heartbeat> = live.filter_map(|agent| agent.heartbeat.as_ref()).collect();
    let still = |reason: &str| live.iter().flat_map(|said| &said.troubles).any(|why| why.reason == reason);
    for reason in REPORTED_REASONS {
        let known = before.iter().find(|condition| condition.type_ == reason);
        let told = alerts.iter().any(|alert| alert.reason == reason);
        if let Some(known) = known.filter(|_| !told && (unheard || still(reason))) {
            alerts.push(Alert { reason, message: known.message.clone() });
        }
    }
    alerts
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Trouble;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::remediation::detector::suspect::{AgentView, example};

    #[test]
    fn what_was_said_stays_until_it_is_known_to_be_over() {
        let before = [Condition {
            type_: reason::PUBLISH_STALLED.into(),
            status: "True".into(),
            reason: reason::PUBLISH_STALLED.into(),
            message: "before".into(),
            observed_generation: None,
            last_transition_time: Time(Timestamp::UNIX_EPOCH),
        }];
        let why = Trouble { reason: reason::PUBLISH_STALLED.into(), message: "now".into() };
        let told = |troubles: &[Trouble], lasting: &[Trouble], before: &[Condition]| -> Vec<String> {
            let heartbeat = Some(Heartbeat { troubles: troubles.to_vec(), ..example("a") });
            let (pod, class, lasting) = ("a".into(), "c".into(), lasting.to_vec());
            let agent = AgentView { pod, class, liveness: Liveness::Live, heartbeat, lasting };
            let view = View { agents: [("a".into(), agent)].into(), ..View::default() };
            reported_warnings(&view, before).into_iter().map(|alert| alert.message).collect()
        };
        let all = std::slice::from_ref(&why);
        assert_eq!(reported_warnings(&View::default(), &before)[0].message, "before", "nobody was heard yet");
        assert_eq!(told(all, &[], &before), ["before"], "it may last");
        assert_eq!(told(all, all, &before), ["Publishing decisions to Kafka has stalled: now"]);
        assert_eq!((told(all, &[], &[]), told(&[], &[], &before)), (vec![], vec![]));
    }
}
