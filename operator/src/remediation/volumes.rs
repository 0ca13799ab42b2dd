//! Warnings for log volumes that are full or nearly full. Without `spec.snapshots` the log is never purged,
//! so it grows with every command.

use decree_wire::heartbeat::{Trouble, reason};

use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::remediation::detector::suspect::{AgentView, Liveness, View};

/// Returns a warning for each of the two states that a live agent reports.
pub(crate) fn volume_warnings(view: &View) -> Vec<Alert> {
    let nearly = agents_reporting(view, reason::VOLUME_NEARLY_FULL).map(|agents| Alert {
        reason: reason::VOLUME_NEARLY_FULL,
        message: format!("The log volume is nearly full: {agents}"),
    });
    let full = agents_reporting(view, reason::VOLUME_FULL).map(|agents| Alert {
        reason: reason::VOLUME_FULL,
        message: format!("The log volume is full, and ordering stops while the leader is affected: {agents}"),
    });
    nearly.into_iter().chain(full).collect()
}

/// Lists the live agents that report `reason`, each with its message.
fn agents_reporting(view: &View, reason: &str) -> Option<String> {
    let describe = |agent: &AgentView| {
        let troubles = agent.heartbeat.as_ref().map(|heartbeat| heartbeat.troubles.as_slice());
        let has_reason = |trouble: &&Trouble| trouble.reason == reason;
        let reported = troubles.unwrap_or_default().iter().find(has_reason)?;
        Some(format!("{} ({})", agent.pod, reported.message))
    };
    let live = view.members().filter(|agent| agent.liveness == Liveness::Live);
    let agents: Vec<String> = live.filter_map(describe).collect();
    (!agents.is_empty()).then(|| pods::format_names(agents.iter().map(String::as_str)))
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Heartbeat;

    use super::*;
    use crate::remediation::detector::suspect::example;

    fn agent(pod: &str, liveness: Liveness, reason: &str) -> (String, AgentView) {
        let troubles = vec![Trouble { reason: reason.into(), message: "96 MiB left".into() }];
        let heartbeat = Heartbeat { troubles, ..example(pod) };
        let class = "opa".to_owned();
        let view =
            AgentView { pod: pod.to_owned(), class, liveness, heartbeat: Some(heartbeat), lasting: vec![] };
        (pod.to_owned(), view)
    }

    #[test]
    fn live_agents_with_full_volumes_are_listed_with_their_messages() {
        let agents = [
            agent("opa-0", Liveness::Live, reason::VOLUME_NEARLY_FULL),
            agent("opa-1", Liveness::Live, "Another"),
            agent("opa-2", Liveness::Live, reason::VOLUME_FULL),
            agent("opa-3", Liveness::Suspect, reason::VOLUME_FULL),
        ];
        let view = View { agents: agents.into(), ..View::default() };
        let alerts = volume_warnings(&view);
        let reasons: Vec<&str> = alerts.iter().map(|alert| alert.reason).collect();
        assert_eq!(reasons, ["VolumeNearlyFull", "VolumeFull"]);
        assert!(alerts[0].message.ends_with("opa-0 (96 MiB left)"), "{alerts:?}");
        assert!(alerts[1].message.ends_with("opa-2 (96 MiB left)"), "{alerts:?}");
        assert!(volume_warnings(&View::default()).is_empty());
    }
}
