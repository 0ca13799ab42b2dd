//! Tests the effects that the core produces for its inputs.

use decree_wire::command::{Command, Request};
use decree_wire::control::Barrier;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::{Place, Skips};
use decree_wire::entry::Entry;
use decree_wire::position::{EngineName, Incarnation};
use decree_wire::settings::{Dedup, Settings};
use decree_wire::snapshot::{SnapshotEntry, Step};

use super::decision::{ActiveSettings, LogState, Role};
use super::*;
use crate::log::EntryFingerprint;
use crate::replica::schema::{Attempts, ReplayTarget};
use crate::snapshot::manifest::Lineage;
use crate::util::test_settings;

pub(crate) fn decider(dedup: Dedup, floor: Position) -> Decider {
    decider_from(Settings { dedup, ..test_settings::settings(&["a"]) }, floor)
}

/// A decider whose log begins at an older protocol level.
pub(super) fn decider_at(level: u32) -> Decider {
    decider_from(Settings { level: Some(level), ..test_settings::settings(&[]) }, Position(0))
}

fn decider_from(settings: Settings, floor: Position) -> Decider {
    let engine = settings.engine.clone();
    let lineage = Lineage { incarnation: Incarnation("i".into()), ancestors: Vec::new() };
    let role = Role { engine, class: "a".into(), version: 1, replicates: false, lineage };
    Decider::new(role, LogState { floor, ..LogState::initial(ActiveSettings::new(settings, "a")) })
}

/// An entry whose log time is 100 ms for each position.
pub(super) fn entry(position: u64, body: Body) -> StoredEntry {
    let entry = Entry { position: Position(position), log_time: 100 * position as i64, body };
    StoredEntry { entry, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } }
}

pub(crate) fn command(position: u64, id: u64) -> StoredEntry {
    let command = Command { source: Some("s".into()), id: Some(id.to_string()), ..Command::default() };
    entry(position, Body::Command(command))
}

pub(super) fn barrier(position: u64) -> StoredEntry {
    entry(position, Body::Control(Control::Barrier(Barrier { agent: "a-0".into() })))
}

pub(crate) fn outcome(status: u16) -> Outcome {
    Outcome { status, headers: Vec::new(), body: "body".into(), omitted: None }
}

/// A core with a journal and conditions of its own.
struct Fixture {
    core: Core,
    journal: HashMap<IdentityKey, (Position, Fingerprint)>,
    skips: Skips,
    attempts: Attempts,
    is_in_doubt: bool,
    batch: Option<usize>,
    state_check_interval_ms: Option<u64>,
    replay_target: Option<ReplayTarget>,
    /// The position, result and digest of every emitted entry.
    emitted: Vec<(u64, Option<ApplyResult>, Chain)>,
}

impl Fixture {
    fn new(entries: impl IntoIterator<Item = StoredEntry>) -> Self {
        let mut fixture = Self {
            core: Core::new(
                decider(Dedup { window: 8, ..Dedup::default() }, Position(0)),
                None,
                Chain::default(),
            ),
            journal: HashMap::new(),
            skips: Skips::default(),
            attempts: Attempts::default(),
            is_in_doubt: false,
            batch: None,
            state_check_interval_ms: None,
            replay_target: None,
            emitted: Vec::new(),
        };
        for stored in entries {
            fixture.append(stored);
        }
        fixture
    }

    fn append(&mut self, stored: StoredEntry) {
        let input = self.core.identify(stored).unwrap();
        let journaled = input.key().and_then(|key| self.journal.get(key).copied());
        self.core.append(input, journaled);
    }

    fn step(&mut self) -> Vec<String> {
        self.core.step(&Conditions {
            overlap_from: Some(Position(0)),
            overlap_until: None,
            is_key_blocked: false,
            is_short_of_space: false,
            skips: &self.skips,
            attempts: &self.attempts,
            is_in_doubt: self.is_in_doubt,
            batch_limits: self.batch.map(|max_commands| BatchLimits { max_commands, max_bytes: 1 }),
            state_check_interval_ms: self.state_check_interval_ms,
            replay_target: self.replay_target.as_ref(),
        });
        self.perform()
    }

    fn respond(&mut self, outcomes: usize) -> Vec<String> {
        self.core.responded(vec![outcome(200); outcomes], false);
        self.perform()
    }

    /// Performs the effects, apart from deliveries, and describes them.
    fn perform(&mut self) -> Vec<String> {
        let mut performed = Vec::new();
        while let Some(effect) = self.core.take_effect() {
            performed.push(match effect {
                Effect::Deliver(commands) => {
                    format!(
                        "deliver {:?}",
                        commands.iter().map(|entry| entry.position().0).collect::<Vec<_>>()
                    )
                }
                Effect::Record => {
                    for Applied { entry, .. } in self.core.unrecorded() {
                        self.journal
                            .extend(entry.window_row().map(|(key, print)| (key, (entry.position(), print))));
                    }
                    self.core.recorded(self.core.unrecorded().len());
                    "record".into()
                }
                Effect::Emit(entries) => {
                    let positions: Vec<_> =
                        entries.iter().map(|applied| applied.entry.position().0).collect();
                    let emitted = entries
                        .into_iter()
                        .map(|applied| (applied.entry.position().0, applied.result, applied.chain));
                    self.emitted.extend(emitted);
                    format!("emit {positions:?}")
                }
                Effect::Halt(Stop::Local(trouble)) => format!("halt {}", trouble.reason),
                effect => format!("{effect:?}"),
            });
        }
        performed
    }
}

#[test]
fn a_command_is_emitted_only_after_it_is_delivered_and_recorded() {
    let mut fixture = Fixture::new([command(0, 1)]);
    assert_eq!(fixture.step(), ["deliver [0]"]);
    assert_eq!(fixture.respond(1), ["record", "emit [0]"]);
    assert!(fixture.core.peek().is_none() && fixture.core.window.is_empty());
    assert!(fixture.core.identify(command(0, 1)).is_none(), "an entry that is read again is ignored");
}

#[test]
fn entries_appended_during_a_delivery_are_deduplicated_against_it_and_share_a_write() {
    let mut fixture = Fixture::new([command(0, 1)]);
    assert_eq!(fixture.step(), ["deliver [0]"]);
    for stored in [command(1, 1), barrier(2), command(3, 2)] {
        fixture.append(stored);
    }
    assert_eq!(fixture.respond(1), ["record", "emit [0]"]);
    assert_eq!(fixture.step(), ["record", "emit [1, 2]"]);
    assert_eq!(fixture.emitted[1].1, Some(ApplyResult::Duplicate(Position(0))));
    assert_eq!(fixture.step(), ["deliver [3]"]);
}

#[test]
fn a_batch_is_recorded_up_to_its_last_outcome_and_a_failed_one_is_retried_singly() {
    let entries =
        [command(0, 1), barrier(1), command(2, 2), barrier(3), command(4, 3), command(5, 4), command(6, 5)];
    let mut fixture = Fixture { batch: Some(3), ..Fixture::new(entries) };
    assert_eq!(fixture.step(), ["deliver [0, 2, 4]"]);
    assert_eq!(fixture.respond(2), ["record", "emit [0, 1, 2]"]);
    assert_eq!(fixture.step(), ["record", "emit [3]"]);
    assert_eq!(fixture.step(), ["deliver [4, 5, 6]"]);
    assert!(fixture.respond(0).is_empty());
    assert_eq!(fixture.step(), ["deliver [4]"]);
    fixture.respond(1);
    assert_eq!(fixture.step(), ["deliver [5, 6]"]);
}

#[test]
fn a_batch_ends_before_a_state_check_a_snapshot_entry_and_a_command_that_has_failed() {
    let step = Step::Start { after: Position(0), token: "t".into() };
    let start =
        Body::Control(Control::Snapshot(SnapshotEntry { class: "a".into(), agent: "a-0".into(), step }));
    let entries = (0..9).map(|n| if n == 3 { entry(n, start.clone()) } else { command(n, n) });
    let mut fixture = Fixture { batch: Some(9), state_check_interval_ms: Some(700), ..Fixture::new(entries) };
    fixture.attempts.fail(Position(2), 1, 8);
    assert_eq!(fixture.step(), ["deliver [0, 1]"]);
    fixture.respond(2);
    assert_eq!(fixture.step(), ["deliver [2]"]);
    fixture.respond(1);
    assert_eq!(fixture.step(), ["record", "emit [3]", "Capture"]);
    assert_eq!(fixture.step(), ["deliver [4, 5, 6]"]);
    fixture.respond(3);
    assert_eq!([fixture.step(), fixture.step()], [["CheckState"], ["deliver [7]"]]);
}

#[test]
fn a_skipped_command_is_recorded_unless_the_application_may_have_received_it() {
    let skipped = vec![Place { log: Incarnation("i".into()), position: Position(0) }];
    let skips = Skips { skipped, withheld: None };
    let mut fixture = Fixture { skips, is_in_doubt: true, ..Fixture::new([command(0, 1), command(1, 1)]) };
    assert_eq!(fixture.step(), ["Halt(ReceivedSkipped(Position(0)))"]);
    fixture.is_in_doubt = false;
    assert_eq!(fixture.step(), ["Skip(Position(0))", "record", "emit [0]"]);
    fixture.step();
    let results: Vec<_> = fixture.emitted.into_iter().filter_map(|(_, result, _)| result).collect();
    assert_eq!(results, [ApplyResult::Skipped, ApplyResult::Duplicate(Position(0))]);
}

#[test]
fn a_replay_halts_where_the_log_differs_from_the_one_before_the_rebuild() {
    let last =
        LastEntry { position: Position(1), mark: EntryFingerprint { hash: [1; 32], leader_epoch: None } };
    let replay_target = Some(ReplayTarget { incarnation: Incarnation("i".into()), last, hash: [0; 32] });
    let mut fixture = Fixture { replay_target, ..Fixture::new([barrier(0), barrier(1)]) };
    assert_eq!(fixture.step(), ["record", "emit [0]"]);
    assert_eq!(fixture.step(), ["halt LogReplaced"]);
}

#[test]
fn results_and_digests_do_not_depend_on_batches_or_on_when_entries_arrive() {
    // IDs recur both within the window and beyond it.
    let entries = || (0..300).map(|n| if n % 7 == 0 { barrier(n) } else { command(n, n * n % 23) });
    let run = |batch: usize, ahead: usize| {
        let mut fixture = Fixture { batch: Some(batch), ..Fixture::new([]) };
        let mut entries = entries();
        while fixture.emitted.len() < 300 {
            let effects = fixture.step();
            for stored in entries.by_ref().take(ahead) {
                fixture.append(stored);
            }
            if let Some(positions) = effects.first().and_then(|effect| effect.strip_prefix("deliver")) {
                fixture.respond(positions.split(',').count().div_ceil(2));
            }
        }
        fixture.emitted
    };
    let expected = run(1, 1);
    let duplicates =
        expected.iter().filter(|(_, result, _)| matches!(result, Some(ApplyResult::Duplicate(_))));
    assert!((20..200).contains(&duplicates.count()));
    for (batch, ahead) in [(1, 300), (5, 3), (50, 20), (500, 300)] {
        assert!(run(batch, ahead) == expected, "batches of {batch}, {ahead} entries ahead");
    }
}

/// A settings entry that gives the class these extensions.
fn extensions_entry(position: u64, extensions: serde_json::Value) -> StoredEntry {
    let rules = serde_json::json!([{"methods": ["POST"], "pathPrefix": "/"}]);
    let settings = serde_json::json!({
        "engine": {"namespace": "shop", "name": "policy"}, "cluster": "c", "level": decree_wire::PROTOCOL_LEVEL, "dedup": Dedup::default(),
        "classes": {"a": {"digest": "Outcome", "maxAttempts": 8, "rules": rules, "extensions": extensions}},
    });
    entry(position, Body::Control(Control::decode("settings", settings.to_string().as_bytes())))
}

#[test]
fn commands_have_entropy_only_between_the_settings_entries_that_turn_it_on_and_off() {
    let entropies = |key: &str| {
        let on = serde_json::json!({"deterministic": {"generator": 1, "key": key.repeat(64)}});
        let on = extensions_entry(1, on);
        let off = extensions_entry(4, serde_json::json!({}));
        let mut decider = decider(Dedup::default(), Position(0));
        let entropy = |stored| {
            let decided = decider.decide(decider.identify(stored), None);
            Some(decided.command()?.extensions.get("decreeentropy").cloned())
        };
        let entries = [command(0, 0), on, command(2, 2), command(3, 3), off, command(5, 5)];
        entries.into_iter().filter_map(entropy).collect::<Vec<_>>()
    };
    let found = entropies("a");
    assert_eq!(found.iter().map(Option::is_some).collect::<Vec<_>>(), [false, true, true, false]);
    assert_ne!(found[1], found[2]);
    assert_eq!(found, entropies("a"));
    assert_ne!(found[1], entropies("b")[1]);
}

#[test]
fn a_command_has_the_generator_of_the_settings_before_it() {
    let mut decider = decider(Dedup::default(), Position(0));
    let cases = [(0, 1, None, 1_u32), (2, 2, None, 2), (4, 2, Some(8), 3), (6, 2, None, 2)];
    for (position, configured, limit, generator) in cases {
        let hook = serde_json::json!({
            "deterministic": {"generator": configured, "key": "a".repeat(64)},
            "concurrency": limit.map(decree_wire::key::Concurrency::new),
        });
        decider.decide(decider.identify(extensions_entry(position, hook)), None);
        let next = entry(position + 1, Body::Command(Command::default()));
        let decided = decider.decide(decider.identify(next), None);
        let attribute = &decided.command().unwrap().extensions["decreeentropy"];
        let (found, entropy) = decree_wire::hook::decode_entropy(attribute).unwrap();
        assert_eq!((found, entropy.len()), (generator, 64));
    }
}

#[test]
fn ignored_fields_do_not_change_the_digest_but_others_do() {
    let digest = |body: &'static str| {
        let request = Request { method: "POST".into(), target: "/evaluate".into(), headers: Vec::new() };
        let command = Body::Command(Command { request: Some(request), ..Command::default() });
        let settings = extensions_entry(0, serde_json::json!({"digestIgnore": [["/elapsed"]]}));
        let mut fixture = Fixture::new([settings, entry(1, command)]);
        fixture.step();
        fixture.step();
        fixture.core.responded(vec![Outcome { body: body.into(), ..outcome(200) }], false);
        fixture.perform();
        fixture.emitted[1].2.hash
    };
    assert_eq!(digest(r#"{"fee": 1, "elapsed": 5}"#), digest(r#"{"fee": 1, "elapsed": 7}"#));
    assert_ne!(digest(r#"{"fee": 1, "elapsed": 5}"#), digest(r#"{"fee": 2, "elapsed": 5}"#));
}

/// The settings of [`decider`], with a window of 8.
pub(super) fn settings_entry(position: u64, change: impl FnOnce(&mut Settings)) -> StoredEntry {
    let dedup = Dedup { window: 8, ..Dedup::default() };
    let mut settings = Settings { dedup, ..test_settings::settings(&["a"]) };
    change(&mut settings);
    entry(position, Body::Control(Control::Settings(settings)))
}

#[test]
fn invalid_attributes_are_delivered_until_a_settings_entry_omits_them() {
    let invalid = |position| {
        let extensions = ["region", "tenant-id"].map(|name| (name.to_owned(), "x".to_owned())).into();
        entry(
            position,
            Body::Command(Command { time: Some("yesterday".into()), extensions, ..Command::default() }),
        )
    };
    let omit = settings_entry(2, |settings| {
        settings.classes.get_mut("a").unwrap().extensions.omit_invalid_attributes = true;
    });
    let queue = Fixture::new([settings_entry(0, |_| {}), invalid(1), omit, invalid(3)]).core.queue;
    let before = queue[1].command().unwrap();
    let after = queue[3].command().unwrap();
    assert_eq!((before.time.as_deref(), before.extensions.len()), (Some("yesterday"), 2));
    assert_eq!(after.time, None);
    assert_eq!(after.extensions.keys().collect::<Vec<_>>(), ["region"]);
}

fn actions(entries: impl IntoIterator<Item = StoredEntry>) -> Vec<Action> {
    let queue = Fixture::new(entries).core.queue;
    queue
        .iter()
        .filter(|entry| matches!(entry.body(), Body::Command(_)))
        .map(|entry| entry.action.clone())
        .collect()
}

#[test]
fn a_read_only_log_voids_new_commands_without_using_up_their_ids() {
    let fence =
        settings_entry(1, |settings| settings.classes.get_mut("a").unwrap().extensions.read_only = true);
    assert_eq!(
        actions([
            command(0, 1),
            fence,
            command(2, 1),
            command(3, 2),
            settings_entry(4, |_| {}),
            command(5, 2)
        ]),
        [
            Action::Deliver,
            Action::Duplicate(Position(0)),
            Action::Void(diagnosis::READ_ONLY.into()),
            Action::Deliver
        ]
    );
}

#[test]
fn an_import_keeps_the_default_source_and_the_window_and_voids_earlier_commands() {
    let mut origin =
        decree_wire::origin::Origin::new(EngineName { namespace: "old".into(), name: "name".into() });
    origin.add_gap(Position(2)..Position(1005));
    let with_source = |position, id: &str, source: Option<&str>| {
        entry(
            position,
            Body::Command(Command {
                id: Some(id.into()),
                source: source.map(Into::into),
                ..Command::default()
            }),
        )
    };
    let found = actions([
        settings_entry(0, |settings| settings.set_origin(origin)),
        with_source(1, "imported", Some("/decree/old/name")),
        settings_entry(1000, |_| {}),
        with_source(1001, "early", None),
        with_source(1006, "imported", None),
        with_source(1007, "early", None),
    ]);
    assert!(
        matches!(
            found[..],
            [Action::Deliver, Action::Void(_), Action::Duplicate(Position(1)), Action::Deliver]
        ),
        "{found:?}"
    );
}

#[test]
fn the_records_of_an_import_halt_an_engine_that_expects_none() {
    let record = Command { kind: Some(decree_wire::attributes::TYPE_IMPORT.into()), ..Command::default() };
    let mut old = decider_at(9);
    let input = old.identify(entry(0, Body::Command(record.clone())));
    assert!(matches!(old.decide(input, None).action, Action::Void(_)), "a log below level 10 has no imports");
    let found = actions([entry(0, Body::Command(record))]);
    assert!(
        matches!(&found[..], [Action::HaltAll(trouble)] if trouble.reason == "UnexpectedImport"),
        "{found:?}"
    );
}

#[test]
fn the_state_is_checked_once_after_an_aborted_response() {
    let mut fixture = Fixture::new([command(1, 1), command(2, 2), command(3, 3)]);
    fixture.state_check_interval_ms = Some(60_000);
    assert_eq!(fixture.step(), ["deliver [1]"]);
    let headers = vec![("decree-aborted".into(), "true".into())];
    fixture.core.responded(vec![Outcome { headers, ..outcome(200) }], false);
    fixture.perform();
    assert_eq!([fixture.step(), fixture.step()], [["CheckState"], ["deliver [2]"]]);
    fixture.respond(1);
    assert_eq!(fixture.step(), ["deliver [3]"]);
}

#[test]
fn the_limit_of_a_handover_stops_the_core_also_before_appended_entries() {
    let mut core = Core::new(decider(Dedup::default(), Position(0)), None, Chain::default());
    core.set_limit(Some(Position(3)));
    assert!(core.can_append(Position(2)) && !core.can_append(Position(3)));
    assert_eq!(core.check_limit(None), Ok(()));
    assert_eq!(
        core.check_limit(Some(Position(3))),
        Err(Stop::Handover),
        "the log skips the positions before it"
    );

    core.append(core.identify(command(2, 0)).unwrap(), None);
    assert_eq!(core.check_limit(Some(Position(3))), Ok(()));
    core.set_limit(Some(Position(2)));
    assert_eq!(core.check_limit(None), Err(Stop::Handover));
    core.set_limit(None);
    assert_eq!(core.check_limit(None), Ok(()));
}
