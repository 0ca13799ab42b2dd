//! Warnings for log volumes that are full or nearly full. Without `spec.snapshots` the log is never purged,
//! so it grows with every command.

use decree_wire::heartbeat::{Trouble, reason};

use crate::kubernetes::pods;
use crate::model::conditions::Alert;
use crate::remediation::detector::suspect::{AgentView, Liveness, View};

/// Returns a warning for each of the two states that a live agent reports.
#[must_use]
pub fn volume_warnings(view: &View) -> Vec<Alert> {
    let nearly = agents_reporting(view, reason::VOLUME_NEARLY_FULL).map(|who| Alert {
        reason: reason::VOLUME_NEARLY_FULL,
        message: format!("The log volume is nearly full: {who}"),
    });
    let full = agents_reporting(view, reason::VOLUME_FULL).map(|who| Alert {
        reason: reason::VOLUME_FULL,
        message: format!("The log volume is full, and ordering stops while the leader is affected: {who}"),
    });
    nearly.into_iter().chain(full).collect()
}

/// Lists the live agents that report `reason`, each with its message.
fn agents_reporting(view: &View, reason: &str) -> Option<String> {
    let says = |agent: &AgentView| {
        let troubles = agent.heartbeat.as_ref().map(|heartbeat| heartbeat.troubles.as_slice());
        let is_it = |trouble: &&Trouble| trouble.reason == reason;
        let said = troubles.unwrap_or_default().iter().find(is_it)?;
        Some(format!("{} ({})", agent.pod, said.message))
    };
    let live = view.agents.values().filter(|agent| agent.liveness == Liveness::Live);
    let who: Vec<String> = live.filter_map(says).collect();
    (!who.is_empty()).then(|| pods::named(who.iter().map(String::as_str)))
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::Heartbeat;
    use serde_json::json;

    use super::*;

    fn agent(pod: &str, liveness: Liveness, reason: &str) -> (String, AgentView) {
        let heartbeat = json!({
            "level": 1, "pod": pod, "uid": pod, "class": "opa", "sequence": 1, "version": 1, "state": "Running",
            "ready": true, "troubles": [{"reason": reason, "message": "96 MiB left"}],
        });
        let heartbeat: Heartbeat = serde_json::from_value(heartbeat).unwrap();
        let (class, lasting) = ("opa".to_owned(), vec![]);
        let view = AgentView { pod: pod.to_owned(), class, liveness, heartbeat: Some(heartbeat), lasting };
        (pod.to_owned(), view)
    }

    #[test]
    fn those_that_are_heard_now_are_named_with_what_they_say() {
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
