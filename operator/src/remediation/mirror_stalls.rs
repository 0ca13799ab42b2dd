//! Warnings for stalled ingest from the proposals topic and stalled publishing to the decisions topic, as
//! reported by the group's leader.

use decree_wire::heartbeat::reason;

use crate::model::conditions::Alert;
use crate::remediation::detector::suspect::{Liveness, View};

/// Returns a warning for each persistent stall that a live agent reports.
pub fn stalled(view: &View) -> Vec<Alert> {
    let live = view.members().filter(|agent| agent.liveness == Liveness::Live);
    let troubles: Vec<_> = live.flat_map(|agent| &agent.lasting).collect();
    let alert = |(reason, summary): (&'static str, &str)| {
        let trouble = troubles.iter().find(|trouble| trouble.reason == reason)?;
        Some(Alert { reason, message: format!("{summary}: {}", trouble.message) })
    };
    let topics = [
        (reason::INGEST_STALLED, "Ingesting proposals from Kafka has stalled"),
        (reason::PUBLISH_STALLED, "Publishing decisions to Kafka has stalled"),
    ];
    topics.into_iter().filter_map(alert).collect()
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Trouble;

    use super::*;
    use crate::remediation::detector::suspect::AgentView;

    #[test]
    fn a_persistent_stall_is_reported_only_from_a_live_agent() {
        let agent = |liveness, reason: &str| {
            let troubles = vec![Trouble { reason: reason.into(), message: "topic d: why".into() }];
            AgentView { pod: "a".into(), class: "c".into(), liveness, heartbeat: None, lasting: troubles }
        };
        let alerts_for =
            |agent: AgentView| stalled(&View { agents: [("u".into(), agent)].into(), ..View::default() });
        let alerts = alerts_for(agent(Liveness::Live, "PublishStalled"));
        assert_eq!((alerts.len(), alerts[0].reason), (1, "PublishStalled"));
        assert!(alerts[0].message.ends_with("topic d: why"), "{alerts:?}");
        assert!(alerts_for(agent(Liveness::Suspect, "PublishStalled")).is_empty());
        assert!(alerts_for(agent(Liveness::Live, "Another")).is_empty());
    }
}
