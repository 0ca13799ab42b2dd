//! Reports an import that no agent reports yet. No I/O.

use decree_wire::heartbeat::reason::IMPORT_PENDING;

use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;
use crate::model::import;
use crate::remediation::detector::suspect::Liveness;

/// Returns a warning until an agent has processed an entry. There may be no pods, and a group sends no heartbeats
/// before it starts.
pub(super) fn pending(fetched: &Fetched) -> Option<Alert> {
    let first_position = fetched.object.spec.import.as_ref()?.first_position;
    let agents = || fetched.view.agents.values();
    let mut troubles =
        agents().filter(|agent| agent.liveness == Liveness::Live).flat_map(|agent| &agent.lasting);
    if troubles.any(|trouble| trouble.reason == IMPORT_PENDING) {
        return None; // The status shows the agents' own message.
    }
    let recorded = fetched.object.status.as_ref().and_then(|status| status.agents.as_ref()?.slowest.as_ref());
    let reported = agents().find_map(|agent| agent.heartbeat.as_ref()?.position);
    (first_position.is_none() || recorded.is_none() && reported.is_none())
        .then(|| Alert { reason: IMPORT_PENDING, message: import::pending_message(&fetched.object) })
}

#[cfg(test)]
mod tests {
    use decree_wire::document::FILE;
    use decree_wire::document::extensions::Extensions;
    use decree_wire::heartbeat::{Heartbeat, Trouble};
    use decree_wire::position::Position;
    use decree_wire::settings::Settings;

    use super::super::tests::{action_names, fetched, importing, provisioned};
    use super::super::{Action, plan};
    use super::*;
    use crate::backend::log::Scan;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{self, example_view};

    fn with_first(scan: Scan) -> Fetched {
        let mut topics = provisioned();
        topics.log.as_mut().unwrap().1 = scan;
        importing(None, fetched(Some(Ok(topics))))
    }

    #[test]
    fn a_waiting_engine_gets_its_secret_and_settings_at_level_10_without_any_agent() {
        let planned = plan(&example(), &with_first(Scan::None { next: 0 }));
        let [Action::ApplySecret(secret), Action::Hurry, _, Action::AppendSettings(first)] =
            &planned.actions[..]
        else {
            panic!("{planned:?}")
        };
        assert!(Extensions::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap().import.is_some());
        assert_eq!((first.level, planned.problems.len()), (Some(10), 0));
        let [Alert { reason: "ImportPending", message }] = &planned.alerts[..] else { panic!("{planned:?}") };
        assert!(message.ends_with("decree import policy -n shop -f FILE"), "{message}");

        let settled = plan(&example(), &with_first(Scan::Settings { position: 0, settings: first.clone() }));
        assert_eq!(settled.topic.unwrap().settings.unwrap().level, Some(10));
    }

    #[test]
    fn the_log_of_an_earlier_engine_is_left_alone() {
        let settings = Box::new(Settings { level: Some(9), ..example().settings("cluster") });
        let refused = plan(&example(), &with_first(Scan::Settings { position: 0, settings }));
        assert_eq!(refused.problems[0].reason, "ImportConflict");
        assert_eq!(action_names(&refused), ["secret", "hurry", "service"]);
    }

    #[test]
    fn the_operator_reports_the_import_until_an_agent_does_or_has_processed_an_entry() {
        let is_pending = |heartbeat| {
            pending(&Fetched { view: example_view([heartbeat]), ..importing(Some(700), fetched(None)) })
                .is_some()
        };
        let troubles = vec![Trouble { reason: IMPORT_PENDING.into(), message: String::new() }];
        assert!(is_pending(suspect::example("a")));
        assert!(!is_pending(Heartbeat { troubles, ..suspect::example("a") }));
        assert!(!is_pending(Heartbeat { position: Some(Position(3)), ..suspect::example("a") }));
        assert_eq!(pending(&fetched(None)), None);
    }
}
