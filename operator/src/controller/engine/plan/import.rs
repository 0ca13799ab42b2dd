//! Keeps an import out of an earlier engine's log, and reports an import that no agent reports yet. No I/O.

use decree_wire::heartbeat::reason::IMPORT_PENDING;
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use decree_wire::settings::Settings;

use super::log::Verdict;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::{Alert, Problem};
use crate::model::import;
use crate::remediation::detector::suspect::Liveness;

/// Whether the log with these settings was started for an import. `None` if they predate the mark, but not imports.
fn is_for_import(settings: &Settings) -> Option<bool> {
    let level = settings.level();
    let is_ambiguous = LogCapability::Imports.is_in(level) && !LogCapability::ImportMark.is_in(level);
    (!is_ambiguous).then(|| settings.engine_settings().imports)
}

/// Refuses a topic whose positions would change under this spec. The agents then do not get its ID, and so do not use it.
pub(crate) fn check_topic(verdict: Verdict, fetched: &Fetched, adopt: bool, adopt_field: &str) -> Verdict {
    let Verdict::Ours { topic, settings: Some((_, first)) } = &verdict else { return verdict };
    // The spec cannot gain or lose its import, so a topic is checked only until the status has its settings.
    if topic.settings.is_some() {
        return verdict;
    }
    let is_own = topic.created || fetched.recorded_topic().is_some_and(|recorded| recorded.id == topic.id);
    // Nothing else started a log at that level.
    let has_level_for_import = topic.trimmed.is_none()
        && first.events.is_none()
        && first.classes.values().all(|class| !class.extensions.omit_invalid_attributes);
    Verdict::Refused(match (&fetched.object.spec.import, is_for_import(first)) {
        (None, Some(true)) => import::missing(),
        (None, _) | (Some(_), Some(true)) => return verdict,
        (Some(_), Some(false)) => import::conflict(),
        (Some(_), None) if is_own => return verdict,
        (Some(spec), None) if spec.first_position.is_none() => import::conflict(),
        (Some(_), None) if has_level_for_import || adopt => return verdict,
        (Some(_), None) => import::unproven(adopt_field),
    })
}

/// Like [`check_topic`], for a group's log that starts at `start` and has the settings `first`.
pub(crate) fn group_conflict(fetched: &Fetched, start: Position, first: &Settings) -> Option<Problem> {
    if fetched.object.spec.import.is_none() {
        return (is_for_import(first) == Some(true)).then(import::missing);
    }
    let starts_earlier = import::first_position(&fetched.object.spec).is_none_or(|first| start < first);
    (starts_earlier || is_for_import(first) == Some(false)).then(import::conflict)
}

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
    use decree_crds::engine::status::TopicStatus;
    use decree_wire::PROTOCOL_LEVEL;
    use decree_wire::document::Document;
    use decree_wire::document::FILE;
    use decree_wire::heartbeat::{Heartbeat, Trouble};

    use super::super::tests::{action_names, fetched, importing, provisioned};
    use super::super::{Action, plan};
    use super::*;
    use crate::backend::log::Scan;
    use crate::model::spec::{Engine, example};
    use crate::remediation::detector::suspect::{self, example_view};

    fn engine() -> Engine {
        let mut engine = example();
        engine.classes[0].settings.extensions.imports = true;
        engine
    }

    /// A new engine with a first position, and a topic that begins with `settings`.
    fn recreated(settings: Settings) -> Fetched {
        importing(Some(700), with_first(Scan::Settings { position: 0, settings: Box::new(settings) }))
    }

    fn at_level(engine: &Engine, level: u32) -> Settings {
        Settings { level: Some(level), ..engine.settings("cluster") }
    }

    fn with_events(level: u32) -> Settings {
        Settings { events: Some(Default::default()), ..at_level(&example(), level) }
    }

    fn with_first(scan: Scan) -> Fetched {
        let mut topics = provisioned();
        topics.log.as_mut().unwrap().1 = scan;
        importing(None, fetched(Some(Ok(topics))))
    }

    #[test]
    fn a_waiting_engine_gets_its_secret_and_settings_without_any_agent() {
        let planned = plan(&engine(), &with_first(Scan::None { next: 0 }));
        let [Action::ApplySecret(secret), Action::Hurry, _, Action::AppendSettings(first)] =
            &planned.actions[..]
        else {
            panic!("{planned:?}")
        };
        assert!(Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap().import.is_some());
        assert_eq!((first.level, planned.problems.len()), (Some(PROTOCOL_LEVEL), 0));
        let [Alert { reason: "ImportPending", message }] = &planned.alerts[..] else { panic!("{planned:?}") };
        assert!(message.ends_with("decree import policy -n shop -f FILE"), "{message}");

        let settled = plan(&engine(), &with_first(Scan::Settings { position: 0, settings: first.clone() }));
        assert_eq!(settled.topic.unwrap().settings.unwrap().level, Some(i64::from(PROTOCOL_LEVEL)));
    }

    #[test]
    fn the_log_of_an_earlier_engine_is_left_alone() {
        for (level, first_position) in (9..=11).flat_map(|level| [(level, None), (level, Some(700))]) {
            let refused = plan(&engine(), &importing(first_position, recreated(with_events(level))));
            assert_eq!((refused.problems[0].reason, &refused.topic), ("ImportConflict", &None), "{level}");
            assert_eq!(action_names(&refused), ["secret", "hurry", "service"]);
        }
    }

    #[test]
    fn the_log_of_an_import_is_continued_only_with_spec_import() {
        let mut state = recreated(at_level(&engine(), 11));
        assert_eq!(plan(&engine(), &state).problems, []);
        state.object.spec.import = None;
        assert_eq!(plan(&example(), &state).problems, [import::missing()]);
    }

    #[test]
    fn an_unmarked_log_at_level_10_needs_a_status_an_adoption_or_no_other_reason_for_that_level() {
        let is_accepted = |first: Settings, topic: TopicStatus, adopt| {
            let verdict = Verdict::Ours { topic, settings: Some((0, Box::new(first.clone()))) };
            check_topic(verdict.clone(), &recreated(first), adopt, "adopt") == verdict
        };
        let plain = || at_level(&example(), 10);
        let new = TopicStatus::default;
        assert!(is_accepted(plain(), new(), false));
        assert!(!is_accepted(plain(), TopicStatus { trimmed: Some(5), ..new() }, false));
        assert!(is_accepted(
            with_events(10),
            TopicStatus { settings: Some(Default::default()), ..new() },
            false
        ));
        assert!(is_accepted(with_events(10), new(), true) && !is_accepted(with_events(11), new(), true));
    }

    #[test]
    fn a_groups_log_must_start_at_the_first_position_and_not_lack_the_mark() {
        let conflict =
            |start, first| group_conflict(&importing(Some(700), fetched(None)), Position(start), &first);
        assert_eq!(conflict(700, at_level(&engine(), 11)), None);
        assert_eq!(conflict(700, with_events(10)), None);
        assert_eq!(conflict(0, with_events(10)), Some(import::conflict()));
        assert_eq!(conflict(1 << 40, with_events(11)), Some(import::conflict()));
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
