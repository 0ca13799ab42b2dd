//! Finds the settings in effect at the end of the log and decides whether to append new ones. No I/O.

use std::hash::{DefaultHasher, Hash, Hasher};

use decree_crds::engine::status::{SettingsStatus, TopicStatus};
use decree_wire::OLDEST_WRITTEN_LEVEL;
use decree_wire::settings::Settings;

use super::action::{Action, Plan};
use super::hooks::await_hooks;
use super::{code, generator, level, mirror, read_only, version};
use crate::controller::cache::engines::SettingsScan;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Problem;
use crate::model::sidecar_config::options::await_first_pods;
use crate::model::spec::Engine;

/// The next step for the log's settings.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The effective settings match the spec.
    Settled,
    /// The effective settings match the spec, but the status does not record that yet.
    Remember(SettingsStatus),
    /// The effective settings are unknown. Scan the log from this position.
    Read(u64),
    /// The spec differs from the effective settings.
    Append,
    /// The log has an unreadable or foreign settings entry.
    Refused(Problem),
}

/// Plans the first settings entry of a new log.
pub(crate) fn plan_first(engine: &Engine, fetched: &Fetched, plan: &mut Plan) {
    if !mirror::may_start_log(engine, fetched, plan) {
        return;
    }
    let settings = first_settings(engine, fetched);
    plan.code_gates = Some(code::gates(&settings));
    plan.actions.push(Action::AppendSettings(Box::new(settings)));
    plan.generators = Some(Vec::new());
}

/// The first settings entry of a new log. It is never read-only.
pub(super) fn first_settings(engine: &Engine, fetched: &Fetched) -> Settings {
    let mut settings = read_only::writable(engine.settings(&fetched.cluster));
    settings.level = Some(level::of_new_log(fetched));
    await_first_pods(&fetched.object.spec, &mut settings);
    generator::choose(&mut settings, fetched, |_| None);
    code::choose(&mut settings, engine, fetched, None);
    await_hooks(settings, fetched, None)
}

/// Like [`plan`], for a log topic that may have no settings entry yet. Adds the topic to the plan.
pub(crate) fn plan_topic(
    engine: &Engine,
    fetched: &Fetched,
    mut topic: TopicStatus,
    first: Option<(u64, Box<Settings>)>,
    plan: &mut Plan,
) -> Option<Settings> {
    let effective = match first {
        Some((position, first)) => {
            self::plan(engine, fetched, position, &first, &topic.id, &mut topic.settings, plan)
        }
        None => {
            plan_first(engine, fetched, plan);
            None
        }
    };
    plan.topic = Some(topic);
    effective
}

/// Reconciles the effective settings of the log epoch `id` with the spec, and updates `recorded` for the status.
/// Returns the effective settings if they are known to equal the spec.
pub(crate) fn plan(
    engine: &Engine,
    fetched: &Fetched,
    first_position: u64,
    first: &Settings,
    id: &str,
    recorded: &mut Option<SettingsStatus>,
    plan: &mut Plan,
) -> Option<Settings> {
    let scan = fetched.read.as_ref();
    // In a trimmed log, the first entry can be the only one that has the version and the level.
    let known_version = version::known(recorded.as_ref(), scan).max(first.version);
    let known_level = level::known(recorded.as_ref(), scan).unwrap_or(0).max(first.level());
    let (version, version_alert) = version::next(engine, fetched, known_version);
    let gate = level::next(engine, fetched, known_level);
    // While the gate is closed, these settings differ from the log's at least in their level.
    let level = Some(gate.level.unwrap_or(OLDEST_WRITTEN_LEVEL));
    let mut wanted = Settings { version, level, ..engine.settings(&first.cluster) };
    let last = last_entry((first_position, first), recorded.as_ref(), scan);
    let effective = last.map(|(_, settings)| settings);
    // Until the scan ends, this is a guess. A wrong one matches no recorded hash, and nothing is appended before then.
    generator::choose(&mut wanted, fetched, |class| match effective {
        Some(settings) => settings.generator(class),
        None => fetched.object.generator(class),
    });
    code::choose(&mut wanted, engine, fetched, effective);
    let wanted = await_hooks(wanted, fetched, effective);
    let is_in_effect = is_read_only(&wanted, first, recorded.as_ref(), fetched);
    let recorded_at = recorded.as_ref().and_then(|recorded| u64::try_from(recorded.position).ok());
    let effective_at = last.map(|(position, _)| position).max(recorded_at).unwrap_or(first_position);
    let wanted = read_only::await_agents(wanted, fetched, is_in_effect, effective_at, &mut plan.alerts);
    let step = step(&wanted, (first_position, first), recorded.as_ref(), scan);
    // The log's version and level are unknown until the scan finishes.
    if !matches!(step, Step::Read(_)) {
        plan.alerts.extend(version_alert.into_iter().chain(gate.alerts));
        plan.alerts.extend(generator::report(engine, fetched, &wanted));
        plan.alerts.extend(code::report(engine, fetched, &wanted));
    }
    match step {
        Step::Settled => {
            publish(&wanted, plan);
            return Some(wanted);
        }
        Step::Remember(status) => {
            *recorded = Some(status);
            publish(&wanted, plan);
            return Some(wanted);
        }
        Step::Read(from) => plan.actions.push(Action::ReadSettings { id: id.to_owned(), from }),
        Step::Append if gate.level.is_none() => {
            if let Some((position, effective)) = last {
                *recorded = Some(status(position, effective));
                publish(effective, plan);
            }
        }
        Step::Append => {
            plan.actions.push(Action::AppendSettings(Box::new(wanted)));
            *recorded = recorded.take().map(SettingsStatus::invalidated);
        }
        Step::Refused(problem) => plan.problems.push(problem),
    }
    None
}

/// Records what the status and the configuration mirror of the `effective` settings.
fn publish(effective: &Settings, plan: &mut Plan) {
    plan.generators = Some(generator::status(effective));
    plan.code_gates = Some(code::gates(effective));
}

/// The last settings entry that has been read, and its position. The `first` one counts only if the status records none.
fn last_entry<'a>(
    first: (u64, &'a Settings),
    recorded: Option<&SettingsStatus>,
    scan: Option<&'a SettingsScan>,
) -> Option<(u64, &'a Settings)> {
    match scan.and_then(|scan| scan.last.as_ref()) {
        Some((position, settings)) => Some((*position, settings.as_ref())),
        None => recorded.is_none().then_some(first),
    }
}

/// Whether the effective settings are read-only. Returns `None` while [`step`] still has to scan for them.
fn is_read_only(
    wanted: &Settings,
    first: &Settings,
    recorded: Option<&SettingsStatus>,
    fetched: &Fetched,
) -> Option<bool> {
    let is_recorded = |settings: &Settings| recorded.is_some_and(|recorded| recorded.hash == hash(settings));
    if is_recorded(wanted) {
        return Some(wanted.is_read_only());
    }
    if is_recorded(&read_only::writable(wanted.clone())) {
        return Some(false);
    }
    Some(match &fetched.read.as_ref().filter(|scan| scan.end)?.last {
        Some((_, last)) => last.is_read_only(),
        // Someone may have deleted the recorded entry.
        None => first.is_read_only() || recorded.is_some() && read_only::was_in_effect(fetched),
    })
}

/// Chooses the next step. `first` is the log's first settings entry, `recorded` is the effective entry
/// according to the status, and `scan` is the progress of the scan from there.
///
/// If an operator appended an entry and exited before writing the status, the scan finds that entry, so it is
/// not appended twice.
pub fn step(
    wanted: &Settings,
    first: (u64, &Settings),
    recorded: Option<&SettingsStatus>,
    scan: Option<&SettingsScan>,
) -> Step {
    if recorded.is_some_and(|recorded| recorded.hash == hash(wanted)) {
        return Step::Settled;
    }
    // Include the recorded entry in the scan, so that a build that serializes or hashes it differently still
    // finds it unchanged.
    let from = recorded.map_or(first.0 + 1, |recorded| u64::try_from(recorded.position).unwrap_or(0));
    let Some(scan) = scan else { return Step::Read(from) };
    if let Some(reason) = &scan.unreadable {
        return Step::Refused(Problem::needs_action(
            "SettingsUnreadable",
            format!("Cannot parse a settings entry in the log: {reason}. Upgrade the operator."),
        ));
    }
    if !scan.end {
        return Step::Read(scan.next);
    }
    match last_entry(first, recorded, Some(scan)) {
        Some((position, last)) if last.engine != wanted.engine || last.cluster != wanted.cluster => {
            Step::Refused(foreign(position, last))
        }
        Some((position, last)) if last == wanted => Step::Remember(status(position, last)),
        Some(_) | None => Step::Append,
    }
}

fn status(position: u64, settings: &Settings) -> SettingsStatus {
    SettingsStatus {
        position: i64::try_from(position).unwrap_or(i64::MAX),
        hash: hash(settings),
        version: settings.version.map(i64::from),
        level: settings.level.map(i64::from),
    }
}

fn foreign(position: u64, settings: &Settings) -> Problem {
    Problem::needs_action(
        "TopicConflict",
        format!(
            "Engine {} on the cluster with kube-system UID {} wrote a settings entry at position {position} \
             of this engine's log. Make sure that no two engines share a log, then create a new engine.",
            settings.engine, settings.cluster
        ),
    )
}

/// Hashes the settings. The hash may differ between builds, which only costs one more scan.
fn hash(settings: &Settings) -> String {
    let mut hasher = DefaultHasher::new();
    serde_json::to_string(settings).unwrap_or_default().hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

#[cfg(test)]
mod tests {
    use decree_wire::document::FILE;
    use serde_json::Value;

    use super::super::level::tests::{pinning, with_agents};
    use super::super::tests::{action_names, appended, store, with_last_settings};
    use super::*;
    use crate::model::spec::example;

    fn settings(attempts: u32) -> Settings {
        let mut engine = example();
        engine.classes[0].settings.max_attempts = attempts;
        engine.settings("cluster")
    }

    fn scan(last: Option<(u64, u32)>, next: u64, end: bool) -> SettingsScan {
        let last = last.map(|(position, attempts)| (position, Box::new(settings(attempts))));
        SettingsScan { last, next, end, unreadable: None }
    }

    fn recorded(step: Step) -> SettingsStatus {
        match step {
            Step::Remember(status) => status,
            other => panic!("expected a status to record, not {other:?}"),
        }
    }

    #[test]
    fn the_effective_settings_are_scanned_once_and_then_recorded() {
        let first = settings(8);
        let wanted = settings(8);
        assert_eq!(step(&wanted, (4, &first), None, None), Step::Read(5));
        assert_eq!(step(&wanted, (4, &first), None, Some(&scan(None, 7, false))), Step::Read(7));
        let status = recorded(step(&wanted, (4, &first), None, Some(&scan(None, 9, true))));
        assert_eq!(status.position, 4);
        assert_eq!(step(&wanted, (4, &first), Some(&status), None), Step::Settled);
    }

    #[test]
    fn a_changed_spec_is_appended_once() {
        let first = settings(8);
        let wanted = settings(3);
        let before = recorded(step(&first, (0, &first), None, Some(&scan(None, 1, true))));
        assert_eq!(step(&wanted, (0, &first), Some(&before), None), Step::Read(0));
        assert_eq!(step(&wanted, (0, &first), Some(&before), Some(&scan(None, 9, true))), Step::Append);
        // The spec is reverted before the appended entry has been read back.
        let in_doubt = before.clone().invalidated();
        assert_eq!(step(&first, (0, &first), Some(&in_doubt), None), Step::Read(0));
        assert_eq!(
            step(&first, (0, &first), Some(&in_doubt), Some(&scan(Some((9, 3)), 10, true))),
            Step::Append
        );
        // The operator exited after appending, and its successor finds the entry.
        let scanned = scan(Some((9, 3)), 10, true);
        let after = recorded(step(&wanted, (0, &first), Some(&before), Some(&scanned)));
        assert_eq!(after.position, 9);
        assert_eq!(step(&wanted, (0, &first), Some(&after), Some(&scanned)), Step::Settled);
        // Reverting the spec now needs another entry.
        let unchanged = scan(None, 12, true);
        assert_eq!(step(&first, (0, &first), Some(&after), Some(&unchanged)), Step::Append);
    }

    #[test]
    fn a_build_with_a_different_hash_appends_nothing() {
        let wanted = settings(3);
        let before =
            SettingsStatus { position: 9, hash: "of another build".into(), version: None, level: None };
        assert_eq!(step(&wanted, (0, &settings(8)), Some(&before), None), Step::Read(9));
        let scanned = scan(Some((9, 3)), 12, true);
        assert_eq!(recorded(step(&wanted, (0, &settings(8)), Some(&before), Some(&scanned))).position, 9);
    }

    #[test]
    fn a_recreated_engine_compares_its_spec_with_the_last_entry() {
        let first = settings(8);
        let scanned = scan(Some((5, 3)), 6, true);
        assert_eq!(step(&first, (0, &first), None, Some(&scanned)), Step::Append);
        assert_eq!(recorded(step(&settings(3), (0, &first), None, Some(&scanned))).position, 5);
    }

    #[test]
    fn a_foreign_or_unreadable_entry_is_not_overwritten() {
        let first = settings(8);
        let mut foreign = settings(8);
        foreign.cluster = "another".into();
        let scanned =
            SettingsScan { last: Some((5, Box::new(foreign))), next: 6, end: true, unreadable: None };
        assert!(matches!(step(&first, (0, &first), None, Some(&scanned)), Step::Refused(_)));
        let newer = SettingsScan { last: None, next: 6, end: true, unreadable: Some("a field".into()) };
        assert!(matches!(step(&first, (0, &first), None, Some(&newer)), Step::Refused(_)));
    }

    /// Settings at `level` that differ from the example's spec.
    fn outdated(level: u32) -> Fetched {
        with_last_settings(Settings { level: Some(level), ..settings(3) })
    }

    #[test]
    fn an_old_log_is_recorded_but_left_alone_until_one_entry_raises_it_and_applies_the_spec() {
        let reconcile = |state: &Fetched| super::super::plan(&example(), state);
        let mut state = with_agents(&[22, 21], outdated(15));
        let waiting = reconcile(&state);
        assert_eq!((appended(&waiting), &waiting.problems), (None, &vec![]));
        assert_eq!(waiting.alerts[0].reason, level::PENDING);
        store(&waiting, &mut state);
        assert_eq!(level::recorded(&state.object), 15);
        assert_eq!(reconcile(&state).topic, waiting.topic);

        let scan = state.read.take();
        assert_eq!(action_names(&reconcile(&state)).last(), Some(&"read"), "after a restart");
        state.read = scan;
        let raising = reconcile(&with_agents(&[decree_wire::PROTOCOL_LEVEL; 2], state));
        assert_eq!((appended(&raising), raising.alerts), (Some(settings(8)), vec![]));
    }

    #[test]
    fn settings_change_at_a_pinned_level_and_rise_with_the_configuration_once_the_pin_is_removed() {
        let reconcile = |state: &Fetched| super::super::plan(&example(), state);
        let upgraded = |state| with_agents(&[23], Fetched { newest_level: 23, ..state });
        let at = |level| Settings { level: Some(level), ..settings(8) };
        assert_eq!(appended(&reconcile(&pinning("22", upgraded(outdated(22))))), Some(at(22)));
        assert_eq!(appended(&reconcile(&pinning("22", upgraded(with_last_settings(at(22)))))), None);
        assert_eq!(appended(&reconcile(&upgraded(with_last_settings(at(22))))), Some(at(23)));

        let mut state = upgraded(with_last_settings(at(23)));
        // Both before and after the status has that level.
        for _ in 0..2 {
            let planned = reconcile(&state);
            let Action::ApplySecret(secret) = &planned.actions[0] else { panic!("{planned:?}") };
            let configuration: Value =
                serde_json::from_slice(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
            assert_eq!((&configuration["level"], appended(&planned)), (&23.into(), None));
            store(&planned, &mut state);
        }
    }
}
