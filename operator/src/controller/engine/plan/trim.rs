//! Decides how far the log topic may be trimmed, and the next step toward that. No I/O.
//!
//! A trim takes up to three steps, each in its own round, so the operator may exit between any two:
//!
//! 1. Append the effective settings again if they would be deleted. Ownership and settings scans need them.
//! 2. Record the new start in `status.topic.trimmed`, which tells the operator's own trim from damage.
//! 3. Delete the records before the recorded position.
//!
//! The topic and `status.topic` count in offsets. The positions that agents report are higher by
//! `spec.import.firstPosition`, if the engine has one.

use std::time::Duration;

use decree_crds::engine::status::SettingsStatus;
use decree_wire::heartbeat::{State, reason};
use decree_wire::settings::Settings;

use super::action::{Action, Plan};
use crate::backend::log::Error;
use crate::controller::cache::engines::TrimAttempts;
use crate::controller::engine::observed::Fetched;
use crate::model::conditions::Alert;
use crate::model::import;
use crate::model::spec::{Class, Engine};
use crate::remediation::detector::suspect::{Liveness, View};

/// Minimum interval between two deletions, and between two renewals of the settings entry.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// The offsets that a trim depends on.
#[derive(Clone, Copy, Debug)]
struct Offsets {
    /// The topic's first retained offset.
    start: u64,
    /// `status.topic.trimmed` as stored by the API server, or 0.
    recorded: u64,
    /// The offset of the effective settings entry.
    settings: u64,
    /// The result of [`bound`], as an offset.
    bound: Option<u64>,
}

/// One step of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Append the effective settings again.
    RenewSettings,
    /// Record this offset in the status.
    Record(u64),
    /// Delete the records before this offset.
    Delete(u64),
}

/// Plans the next step in trimming the log. `effective` holds the effective settings if they equal the spec.
pub(crate) fn plan(
    engine: &Engine,
    fetched: &Fetched,
    start: u64,
    effective: Option<Settings>,
    plan: &mut Plan,
) {
    let Some(topic) = &mut plan.topic else { return };
    let position = |position: i64| u64::try_from(position).unwrap_or(0);
    let recorded =
        fetched.recorded_topic().filter(|stored| stored.id == topic.id).and_then(|stored| stored.trimmed);
    let recorded = recorded.map_or(0, position);
    if let Some(error) = &fetched.trims.failure
        && engine.trim_log
        && recorded > start
    {
        plan.alerts.push(warning(&topic.name, error));
    }
    let Some(effective) = effective else { return };
    let Some(entry) = &topic.settings else { return };
    let bound = bound(engine, &fetched.view, &topic.id).and_then(|bound| offset(bound, fetched));
    let offsets = Offsets { start, recorded, settings: position(entry.position), bound };
    match step(offsets, &fetched.trims) {
        None => {}
        Some(Step::RenewSettings) => {
            plan.actions.push(Action::AppendSettings(Box::new(effective)));
            topic.settings = topic.settings.take().map(SettingsStatus::invalidated);
            plan.renews_settings = true;
        }
        Some(Step::Record(before)) => topic.trimmed = topic.trimmed.max(i64::try_from(before).ok()),
        Some(Step::Delete(before)) => plan.actions.push(Action::TrimLog { id: topic.id.clone(), before }),
    }
}

/// The offset of the record at `position`. Returns `None` for an imported entry, which is stored in the topic's first
/// records.
fn offset(position: u64, fetched: &Fetched) -> Option<u64> {
    position.checked_sub(import::first_position(&fetched.object.spec)?.0)
}

/// The result of [`covered`], as an offset.
pub(crate) fn covered_offset(engine: &Engine, fetched: &Fetched, log: &str) -> Option<u64> {
    offset(covered(engine, &fetched.view, log)?, fetched)
}

/// The position before which the snapshots of every class replace the log with the incarnation `log`. Returns
/// `None` if any class still needs the log's start, or has no live, active agent that reports a snapshot.
fn covered(engine: &Engine, view: &View, log: &str) -> Option<u64> {
    engine.features.snapshots.as_ref()?;
    let of_class = |class: &Class| {
        let agents =
            view.live_in(log).filter(|(_, heartbeat)| heartbeat.class == class.name && heartbeat.is_active());
        let reports = agents.filter_map(|(_, heartbeat)| heartbeat.snapshot);
        // `None` sorts first, so it wins here and across the classes.
        reports.map(|report| report.trim_before.min(Some(report.position))).min()?
    };
    engine.classes.iter().map(of_class).min()?.map(|position| position.0)
}

/// The position before which records may be deleted now, or `None` if none may.
///
/// Agents that are applying the log must not need to restore a snapshot. Their last processed entry is kept,
/// because a replica reads it again when it resumes.
fn bound(engine: &Engine, view: &View, log: &str) -> Option<u64> {
    if !engine.trim_log {
        return None;
    }
    let covered = covered(engine, view, log)?;
    // An agent that restores a snapshot needs the log after it, however long that takes. One that unpacks
    // an import needs the log's start.
    let live = view.agents.values().filter(|agent| agent.liveness == Liveness::Live);
    let mut troubles =
        live.filter_map(|agent| agent.heartbeat.as_ref()).flat_map(|heartbeat| &heartbeat.troubles);
    if troubles.any(|trouble| [reason::RESTORING, reason::IMPORT_PENDING].contains(&trouble.reason.as_str()))
    {
        return None;
    }
    let applying = view.live_in(log).filter(|(_, heartbeat)| match heartbeat.state {
        State::Running | State::CatchingUp => true,
        State::Rebuilding => heartbeat.rebuild.is_some(),
        State::Waiting | State::Halted | State::Draining => false,
    });
    Some(applying.filter_map(|(_, heartbeat)| heartbeat.position).fold(covered, |bound, at| bound.min(at.0)))
}

/// The next step, if one is due. Call it only while the effective settings are known and equal the spec.
fn step(offsets: Offsets, attempts: &TrimAttempts) -> Option<Step> {
    let Offsets { start, recorded, settings, bound } = offsets;
    let due = |since: Option<Duration>| since.is_none_or(|since| since >= TRIM_INTERVAL);
    let may_renew = due(attempts.since_renewal);
    if settings < start {
        // Someone else deleted the entry, along with records that the snapshots cover.
        return may_renew.then_some(Step::RenewSettings);
    }
    let bound = bound?;
    if !due(attempts.since_deletion) {
        return None;
    }
    // Under load the bound can pass the entry that was just appended. Trimming up to it still makes progress.
    let target = bound.min(settings);
    if recorded.min(target) > start {
        Some(Step::Delete(recorded.min(target)))
    } else if settings < bound && may_renew {
        Some(Step::RenewSettings)
    } else {
        (target > start).then_some(Step::Record(target))
    }
}

/// The warning for a failed deletion. The log only keeps growing, so the engine stays ready.
fn warning(topic: &str, error: &Error) -> Alert {
    let message = match error {
        Error::Unauthorized(_) => format!(
            "The operator may not delete records from topic {topic}. Grant its principal the DELETE ACL on the \
             topic, or set spec.snapshots.trimLog to false."
        ),
        error => format!("Failed to delete records from topic {topic}: {error}. The operator will retry."),
    };
    Alert { reason: "LogTrimFailed", message }
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::TopicStatus;
    use decree_wire::document::snapshots::Snapshots;
    use decree_wire::heartbeat::{Heartbeat, Trouble};
    use decree_wire::position::{Incarnation, Position};
    use decree_wire::snapshot::SnapshotReport;

    use super::super::plan;
    use super::super::tests::{action_names, fetched, importing, provisioned};
    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;
    use crate::backend::kafka::topics::{NewTopic, Scan, Topics};
    use crate::controller::cache::engines::EngineCache;
    use crate::model::spec::example;
    use crate::remediation::detector::suspect::{self, example_view};

    fn trimming() -> Engine {
        let mut engine = Engine { trim_log: true, ..example() };
        engine.features.snapshots = Some(Snapshots::default());
        engine
    }

    fn agent(uid: &str, trim_before: Option<u64>) -> Heartbeat {
        let trim_before = trim_before.map(Position);
        Heartbeat {
            incarnation: Some(Incarnation("id-1".into())),
            position: Some(Position(100)),
            snapshot: Some(SnapshotReport {
                position: Position(90),
                bytes: 1,
                time: 0,
                trim_before,
                erased_before: None,
            }),
            ..suspect::example(uid)
        }
    }

    #[test]
    fn every_class_must_have_a_snapshot_behind_the_bound() {
        let mut engine = trimming();
        engine.classes.push(Class { name: "other".into(), ..engine.classes[0].clone() });
        let other = Heartbeat { class: "other".into(), ..agent("c", Some(60)) };
        let with = |second: Heartbeat| {
            bound(&engine, &example_view([agent("a", Some(70)), second, other.clone()]), "id-1")
        };
        assert_eq!(with(agent("b", Some(80))), Some(60));
        assert_eq!(with(agent("b", Some(50))), Some(50));
        assert_eq!(with(agent("b", None)), None);
        let rollout = serde_yaml::from_str("role: Retired").unwrap();
        assert_eq!(with(Heartbeat { rollout, ..agent("b", None) }), Some(60));
        assert_eq!(with(Heartbeat { snapshot: None, ..agent("b", None) }), Some(60));
        assert_eq!(
            with(Heartbeat { incarnation: Some(Incarnation("old".into())), ..agent("b", None) }),
            Some(60)
        );
        let mut view = example_view([agent("a", Some(70)), other.clone()]);
        view.agents.get_mut("c").unwrap().liveness = Liveness::Suspect;
        assert_eq!(bound(&engine, &view, "id-1"), None);
    }

    #[test]
    fn agents_that_apply_the_log_keep_their_position() {
        let view =
            |state| example_view([Heartbeat { state, position: Some(Position(5)), ..agent("a", Some(70)) }]);
        let bounds = [State::Running, State::CatchingUp, State::Halted]
            .map(|state| bound(&trimming(), &view(state), "id-1"));
        assert_eq!(bounds, [Some(5), Some(5), Some(70)]);
        let troubles = vec![Trouble { reason: reason::RESTORING.into(), message: String::new() }];
        let restoring = Heartbeat { troubles, incarnation: None, ..agent("b", None) };
        assert_eq!(bound(&trimming(), &example_view([agent("a", Some(70)), restoring]), "id-1"), None);
        let keeping = Engine { trim_log: false, ..trimming() };
        let view = view(State::Running);
        assert_eq!((bound(&keeping, &view, "id-1"), covered(&keeping, &view, "id-1")), (None, Some(70)));
    }

    #[test]
    fn records_are_deleted_only_behind_the_settings_and_the_recorded_position() {
        let idle = TrimAttempts::default();
        let recently = Some(Duration::from_secs(1));
        let at = |start, recorded, settings| Offsets { start, recorded, settings, bound: Some(50) };
        assert_eq!(step(at(0, 0, 10), &idle), Some(Step::RenewSettings));
        assert_eq!(step(at(0, 0, 60), &idle), Some(Step::Record(50)));
        assert_eq!(step(at(0, 40, 45), &idle), Some(Step::Delete(40)), "an unfinished trim comes first");
        assert_eq!(step(at(0, 55, 60), &idle), Some(Step::Delete(50)), "the bound has decreased");
        assert_eq!(step(at(50, 50, 60), &idle), None);
        assert_eq!(step(Offsets { bound: None, ..at(0, 50, 60) }, &idle), None);
        assert_eq!(step(Offsets { bound: None, ..at(20, 20, 10) }, &idle), Some(Step::RenewSettings));
        assert_eq!(step(at(0, 50, 60), &TrimAttempts { since_deletion: recently, ..idle.clone() }), None);
        assert_eq!(
            step(at(0, 0, 10), &TrimAttempts { since_renewal: recently, ..idle }),
            Some(Step::Record(10))
        );
    }

    /// Plans and executes rounds against an in-memory topic. The operator loses its cache before the round
    /// `restart`. Returns the positions of the settings entries that remain, and the topic's start.
    async fn trim_with_restart(restart: usize) -> (Vec<u64>, u64) {
        let engine = trimming();
        let kafka = MemoryTopics::default();
        let now = std::time::Instant::now();
        let id = kafka.create("log", &NewTopic { replication: 3, config: [].into() }).await.unwrap().id;
        kafka.append_settings("log", &engine.settings("cluster")).await.unwrap();
        for _ in 0..100 {
            kafka.append_command("log");
        }
        let cache = EngineCache::default();
        let mut status = None;
        for round in 0..16 {
            if round == restart {
                cache.forget(&engine.name);
            }
            cache.observe_generation(&engine.name, &("uid".into(), 1));
            let mut topics = provisioned();
            let (topic, scan) = topics.log.as_mut().unwrap();
            topic.id = id.clone();
            *scan = kafka.scan("log", &id, None).await.unwrap();
            topics.start = kafka.start("log").await.unwrap();
            let mut fetched = fetched(Some(Ok(topics)));
            fetched.object.status.get_or_insert_default().topic.clone_from(&status);
            fetched.view = example_view([agent("a", Some(70))]);
            fetched.read = cache.settings_scan(&engine.name, &id);
            fetched.trims = cache.trims(&engine.name, now);
            let plan = plan(&engine, &fetched);
            assert_eq!(plan.problems, []);
            for action in &plan.actions {
                match action {
                    Action::AppendSettings(settings) => {
                        cache.record_append_attempt(&engine.name);
                        kafka.append_settings("log", settings).await.unwrap();
                    }
                    Action::ReadSettings { from, .. } => {
                        cache.advance_settings_scan(
                            &engine.name,
                            &id,
                            kafka.scan("log", &id, Some(*from)).await.unwrap(),
                        );
                    }
                    Action::TrimLog { id, before } => {
                        assert_eq!(
                            status.as_ref().unwrap().trimmed,
                            Some(70),
                            "recorded before the deletion"
                        );
                        kafka.trim("log", id, *before).await.unwrap();
                    }
                    _ => {}
                }
            }
            status = plan.topic;
        }
        let mut entries: Vec<u64> = Vec::new();
        while let Ok(Scan::Settings { position, .. }) =
            kafka.scan("log", &id, entries.last().map(|last| last + 1)).await
        {
            entries.push(position);
        }
        (entries, kafka.start("log").await.unwrap())
    }

    #[tokio::test]
    async fn a_trim_appends_the_settings_once_wherever_the_operator_restarts() {
        for restart in 0..10 {
            assert_eq!(trim_with_restart(restart).await, (vec![101], 70), "restart before round {restart}");
        }
    }

    /// Plans for an engine whose own log starts at `first_position`. The topic starts at offset `start`, has its settings
    /// at offset 5000, and the status records the trim `trimmed`.
    fn plan_imported(
        first_position: Option<i64>,
        start: u64,
        trimmed: Option<i64>,
        heartbeats: Vec<Heartbeat>,
    ) -> Plan {
        let mut topics = provisioned();
        let (topic, first) = topics.log.as_mut().unwrap();
        let settings = Box::new(trimming().settings("cluster"));
        topic.id = "id-1".into();
        *first = Scan::Settings { position: 5000, settings };
        topics.start = start;
        let mut fetched = importing(first_position, fetched(Some(Ok(topics))));
        let settings = Some(SettingsStatus { position: 5000, ..SettingsStatus::default() });
        let topic = TopicStatus { id: "id-1".into(), trimmed, settings, ..TopicStatus::default() };
        fetched.object.status.get_or_insert_default().topic = Some(topic);
        let last = Some((5000, Box::new(trimming().settings("cluster"))));
        fetched.read.as_mut().unwrap().last = last;
        fetched.view = example_view(heartbeats);
        plan(&trimming(), &fetched)
    }

    /// An agent at `position` whose oldest kept snapshot needs the log from `trim_before`.
    fn agent_at(uid: &str, position: u64, trim_before: u64) -> Heartbeat {
        let position = Position(position);
        let trim_before = Some(Position(trim_before));
        let snapshot = Some(SnapshotReport {
            position: Position(1090),
            bytes: 1,
            time: 0,
            trim_before,
            erased_before: None,
        });
        Heartbeat { position: Some(position), snapshot, ..agent(uid, None) }
    }

    #[test]
    fn the_topic_of_an_imported_engine_is_trimmed_by_offsets() {
        let agents = || vec![agent_at("a", 1100, 1070)];
        assert_eq!(plan_imported(Some(1000), 0, None, agents()).topic.unwrap().trimmed, Some(70));
        for (recorded, before) in [(70, 70), (40, 40), (1070, 70)] {
            let planned = plan_imported(Some(1000), 0, Some(recorded), agents());
            assert_eq!(planned.actions.last(), Some(&Action::TrimLog { id: "id-1".into(), before }));
        }
        let slow = vec![agent_at("a", 1100, 1070), agent_at("b", 1020, 1070)];
        assert_eq!(plan_imported(Some(1000), 0, None, slow).topic.unwrap().trimmed, Some(20));
    }

    #[test]
    fn nothing_is_trimmed_while_the_imported_entries_are_needed() {
        let troubles = vec![Trouble { reason: reason::IMPORT_PENDING.into(), message: String::new() }];
        let unpacking = Heartbeat { troubles, state: State::Waiting, ..suspect::example("b") };
        for (why, first_position, agents) in [
            ("an imported snapshot is kept", Some(1000), vec![agent_at("a", 1100, 600)]),
            ("an agent replays them", Some(1000), vec![agent_at("a", 1100, 1070), agent_at("b", 600, 1070)]),
            ("an agent unpacks them", Some(1000), vec![agent_at("a", 1100, 1070), unpacking]),
            ("the first position is unknown", None, vec![agent_at("a", 1100, 1070)]),
        ] {
            let planned = plan_imported(first_position, 0, Some(10), agents);
            assert_eq!(action_names(&planned), ["secret", "hurry", "service"], "{why}");
            assert_eq!((planned.problems, planned.topic.unwrap().trimmed), (vec![], Some(10)), "{why}");
        }
    }

    #[test]
    fn records_that_an_imported_engine_lost_are_compared_with_its_snapshots_by_offsets() {
        let problem = |start, trim_before| {
            let planned = plan_imported(Some(1000), start, None, vec![agent_at("a", 1100, trim_before)]);
            planned.problems.first().map(|problem| problem.reason)
        };
        let problems = [problem(70, 1070), problem(71, 1070), problem(1, 600)];
        assert_eq!(problems, [None, Some("LogTrimmed"), Some("LogTrimmed")]);
    }

    /// A topic without agents that starts at position 70, and whose first scan has this result.
    fn trimmed(first: Scan) -> Fetched {
        let mut topics = provisioned();
        topics.start = 70;
        topics.log.as_mut().unwrap().1 = first;
        fetched(Some(Ok(topics)))
    }

    fn latest_settings() -> Box<Settings> {
        Box::new(Settings { level: Some(22), version: Some(2), ..example().settings("cluster") })
    }

    #[test]
    fn a_recreated_engine_keeps_the_level_and_version_of_its_trimmed_log() {
        let plan = plan(&trimming(), &trimmed(Scan::Settings { position: 101, settings: latest_settings() }));
        assert_eq!(action_names(&plan), ["secret", "service"]);
        let topic = plan.topic.unwrap();
        let settings = topic.settings.unwrap();
        assert_eq!((topic.trimmed, settings.level, settings.version), (Some(70), Some(22), Some(2)));
    }

    #[test]
    fn settings_that_were_deleted_are_appended_with_their_recorded_level_and_version() {
        let mut fetched = trimmed(Scan::None { next: 100 });
        let settings =
            Some(SettingsStatus { position: 1, hash: String::new(), version: Some(2), level: Some(22) });
        let topic = TopicStatus { id: "one".into(), trimmed: Some(70), settings, ..TopicStatus::default() };
        fetched.object.status.get_or_insert_default().topic = Some(topic);
        fetched.newest_level = 23;
        assert_eq!(
            plan(&trimming(), &fetched).actions.last(),
            Some(&Action::AppendSettings(latest_settings()))
        );
    }

    #[test]
    fn a_log_that_waits_for_its_level_is_not_trimmed() {
        let old = Box::new(Settings { level: Some(21), ..*latest_settings() });
        let mut fetched = trimmed(Scan::Settings { position: 75, settings: old });
        let incarnation = Some(Incarnation("one".into()));
        fetched.view = example_view([Heartbeat { level: 21, incarnation, ..agent("a", Some(80)) }]);
        let plan = plan(&trimming(), &fetched);
        assert_eq!(action_names(&plan), ["secret", "service"]);
        assert_eq!(plan.topic.unwrap().trimmed, Some(70));
    }

    #[test]
    fn a_denied_deletion_is_only_a_warning() {
        let mut fetched = trimmed(Scan::Settings { position: 101, settings: latest_settings() });
        let topic = TopicStatus { id: "one".into(), trimmed: Some(80), ..TopicStatus::default() };
        fetched.object.status.get_or_insert_default().topic = Some(topic);
        fetched.trims.failure = Some(Error::Unauthorized("denied".into()));
        let plan = plan(&trimming(), &fetched);
        assert_eq!(plan.problems, []);
        assert!(
            plan.alerts
                .iter()
                .any(|alert| alert.reason == "LogTrimFailed" && alert.message.contains("DELETE"))
        );
    }
}
