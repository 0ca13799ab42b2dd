//! Tests which commands the core starts together, and that their results equal those of a serial delivery.

use std::collections::{BTreeMap, HashMap};

use decree_wire::command::{Command, Fingerprint};
use decree_wire::document::skips::{Place, Skips};
use decree_wire::key::Concurrency;
use decree_wire::position::Incarnation;
use decree_wire::snapshot::{SnapshotEntry, Step};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::state::{ENTRIES_PER_COMMAND, MAX_BYTES, MAX_ENTRIES};
use super::*;
use crate::log::StoredEntry;
use crate::replica::core::identity::IdentityKey;
use crate::replica::core::tests::{barrier, command, decider_at, entry, outcome, settings_entry};
use crate::replica::schema::{Attempts, Chain, FailedBatch};
use crate::util::buffer::BufferPool;

const KEY: &str = "partitionkey";

fn settings(position: u64, limit: Option<u32>) -> StoredEntry {
    settings_entry(position, |settings| {
        let mut concurrency = limit.map(Concurrency::new);
        if let Some(concurrency) = &mut concurrency {
            concurrency.any_script = true;
        }
        settings.classes.get_mut("a").unwrap().extensions.concurrency = concurrency;
    })
}

fn keyed(position: u64, id: u64, key: char) -> StoredEntry {
    let extensions = [(KEY.to_owned(), key.to_string())].into();
    entry(position, Body::Command(Command { id: Some(id.to_string()), extensions, ..Command::default() }))
}

/// A command for each of these keys, from position 1 on.
fn commands(keys: &str) -> Vec<StoredEntry> {
    (1..).zip(keys.chars()).map(|(position, key)| keyed(position, position, key)).collect()
}

fn snapshot_start(position: u64, class: &str) -> StoredEntry {
    let step = Step::Start { after: Position(0), token: "t".into() };
    let start = SnapshotEntry { class: class.into(), agent: "a-0".into(), step };
    entry(position, Body::Control(Control::Snapshot(start)))
}

fn skip(position: u64) -> Place {
    Place { log: Incarnation("i".into()), position: Position(position) }
}

/// A core with a driver, a journal and an application.
struct Fixture {
    core: Core,
    journal: HashMap<IdentityKey, (Position, Fingerprint)>,
    skips: Skips,
    attempts: Attempts,
    overlap_from: Option<Position>,
    overlap_until: Option<Position>,
    is_key_blocked: bool,
    is_short_of_space: bool,
    /// The positions of the recorded entries that later commands did not wait for.
    overtaken: Vec<u64>,
    running: BTreeMap<u64, Arc<Decided>>,
    /// The application's state: the key and position of each applied command.
    applied: Vec<(Option<String>, u64)>,
    early: Vec<EarlyResult>,
    emitted: Vec<(Option<ApplyResult>, Chain)>,
}

impl Fixture {
    /// Starts after a settings entry at position 0.
    fn new(limit: u32, entries: impl IntoIterator<Item = StoredEntry>) -> Self {
        Self::after(settings(0, Some(limit)), entries)
    }

    /// Starts after `first`, which holds the log's first settings.
    fn after(first: StoredEntry, entries: impl IntoIterator<Item = StoredEntry>) -> Self {
        let Body::Control(Control::Settings(settings)) = &first.entry.body else { panic!("{first:?}") };
        let mut fixture = Self {
            core: Core::new(decider_at(settings.level()), None, Chain::default()),
            journal: HashMap::new(),
            skips: Skips::default(),
            attempts: Attempts::default(),
            overlap_from: Some(Position(0)),
            overlap_until: None,
            is_key_blocked: false,
            is_short_of_space: false,
            overtaken: Vec::new(),
            running: BTreeMap::new(),
            applied: Vec::new(),
            early: Vec::new(),
            emitted: Vec::new(),
        };
        fixture.append(first);
        assert_eq!(fixture.step(), ["record [0]"]);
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

    /// Responds with the applied commands that share state with this one.
    fn apply(&mut self, entry: &Decided) -> Outcome {
        let key = entry.command().unwrap().extensions.get(KEY).cloned();
        let shared =
            self.applied.iter().filter(|(other, _)| key.is_none() || other.is_none() || *other == key);
        let mut seen: Vec<_> = shared.map(|(_, position)| *position).collect();
        seen.sort_unstable();
        self.applied.push((key, entry.position().0));
        Outcome { body: format!("{seen:?}").into(), ..outcome(200) }
    }

    fn finish(&mut self, position: u64) -> &mut Self {
        let entry = self.running.remove(&position).unwrap();
        let outcome = self.apply(&entry);
        self.core.finished(entry, outcome);
        self
    }

    fn give_back(&mut self, position: u64) -> &mut Self {
        self.core.returned(self.running.remove(&position).unwrap());
        self
    }

    /// Performs a step's effects and describes them. A command that is delivered alone finishes at once.
    fn step(&mut self) -> Vec<String> {
        self.core.step(&Conditions {
            skips: &self.skips,
            attempts: &self.attempts,
            is_in_doubt: false,
            batch_limits: None,
            state_check_interval_ms: None,
            replay_target: None,
            overlap_from: self.overlap_from,
            overlap_until: self.overlap_until,
            is_key_blocked: self.is_key_blocked,
            is_short_of_space: self.is_short_of_space,
        });
        let mut performed = Vec::new();
        while let Some(effect) = self.core.take_effect() {
            performed.extend(self.perform(effect));
        }
        performed
    }

    fn perform(&mut self, effect: Effect) -> Option<String> {
        let (name, entries): (_, Vec<Arc<Decided>>) = match effect {
            Effect::Start(entries) => {
                self.running.extend(entries.iter().map(|entry| (entry.position().0, Arc::clone(entry))));
                ("start", entries)
            }
            Effect::Deliver(entries) => {
                assert!(self.running.is_empty());
                let outcome = self.apply(&entries[0]);
                self.core.responded(vec![outcome], false);
                ("alone", entries)
            }
            Effect::RecordEarly(results) => {
                for (entry, outcome) in &results {
                    self.early.push(EarlyResult { entry: entry.last(), outcome: outcome.clone() });
                }
                ("early", results.into_iter().map(|(entry, _)| entry).collect())
            }
            Effect::Record => {
                let entries: Vec<_> =
                    self.core.unrecorded().iter().map(|unrecorded| Arc::clone(&unrecorded.entry)).collect();
                for entry in &entries {
                    self.journal
                        .extend(entry.window_row().map(|(key, print)| (key, (entry.position(), print))));
                }
                self.core.recorded(entries.len());
                ("record", entries)
            }
            Effect::Emit(entries) => {
                let overtaken = entries.iter().filter(|applied| applied.is_overtaken);
                self.overtaken.extend(overtaken.map(|applied| applied.entry.position().0));
                self.emitted.extend(entries.into_iter().map(|applied| (applied.result, applied.chain)));
                return None;
            }
            Effect::ResolveDuplicate { position, of } => return Some(format!("{position} repeats {of}")),
            Effect::Halt(Stop::Local(trouble)) => return Some(format!("halt {}", trouble.reason)),
            effect => return Some(format!("{effect:?}")),
        };
        let positions: Vec<_> = entries.iter().map(|entry| entry.position().0).collect();
        Some(format!("{name} {positions:?}"))
    }
}

#[test]
fn different_keys_overlap_up_to_the_limit_and_are_recorded_in_log_order() {
    let mut fixture = Fixture::new(2, commands("aabcb"));
    assert_eq!(fixture.step(), ["start [1, 3]"]);
    assert!(fixture.step().is_empty());
    assert_eq!(fixture.core.oldest_waiting().map(Decided::position), Some(Position(4)));
    assert_eq!(fixture.finish(3).step(), ["early [3]", "start [4]"]);
    assert_eq!(fixture.finish(1).finish(4).step(), ["early [4]", "record [1]", "start [2, 5]"]);
    assert_eq!(fixture.finish(5).finish(2).step(), ["record [2, 3, 4, 5]"]);
}

#[test]
fn a_command_without_a_key_settings_and_a_snapshot_need_a_quiet_point() {
    for (quiet, effects) in [
        (command(3, 3), vec!["alone [3]", "record [3]"]),
        (settings(3, Some(4)), vec!["record [3]"]),
        (snapshot_start(3, "a"), vec!["record [3]", "Capture"]),
    ] {
        let mut fixture = Fixture::new(8, [keyed(1, 1, 'a'), keyed(2, 2, 'b'), quiet, keyed(4, 4, 'c')]);
        assert_eq!(fixture.step(), ["start [1, 2]"]);
        assert_eq!(fixture.finish(1).step(), ["record [1]"]);
        assert_eq!(fixture.finish(2).step(), ["record [2]"]);
        assert_eq!(fixture.step(), effects);
        assert_eq!(fixture.step(), ["start [4]"]);
        assert!(!fixture.overtaken.contains(&3));
    }
}

#[test]
fn keys_change_to_those_of_level_19_at_its_settings_entry_with_nothing_in_flight() {
    let first = settings_entry(0, |settings| {
        settings.level = Some(13);
        settings.classes.get_mut("a").unwrap().extensions.concurrency = Some(Concurrency::new(8));
    });
    let upgrade = settings(4, Some(8));
    let later = (5..).zip("가яЯю".chars()).map(|(position, key)| keyed(position, position, key));
    let mut fixture = Fixture::after(first, commands("я가a").into_iter().chain([upgrade]).chain(later));
    assert_eq!(fixture.step(), ["alone [1]", "record [1]"]);
    assert_eq!(fixture.step(), ["start [2, 3]"]);
    assert_eq!(fixture.finish(3).step(), ["early [3]"]);
    assert_eq!(fixture.finish(2).step(), ["record [2, 3]"]);
    assert_eq!(fixture.step(), ["record [4]"]);
    assert_eq!(fixture.step(), ["start [5, 6, 8]"]);
    assert_eq!(fixture.finish(6).step(), ["early [6]", "start [7]"]);
}

#[test]
fn a_snapshot_gives_way_to_a_blocked_key_and_stays_overtaken_in_the_next_pass() {
    let entries =
        || [keyed(1, 1, 'a'), snapshot_start(2, "a"), keyed(3, 3, 'b'), command(4, 4), keyed(5, 5, 'c')];
    let mut first = Fixture::new(8, entries());
    assert_eq!(first.step(), ["start [1]"]);
    assert!(!first.core.has_started_all_keys(Position(4)));
    first.is_key_blocked = true;
    assert_eq!(first.step(), ["start [3]"]);
    assert_eq!([4, 5].map(|end| first.core.has_started_all_keys(Position(end))), [true, false]);
    assert_eq!(first.finish(3).step(), ["early [3]"]);
    assert_eq!(first.finish(1).step(), ["record [1, 2, 3]"]);

    let mut second = Fixture::new(8, entries());
    second.core = second.core.with_early_results(first.early);
    assert_eq!(second.step(), ["start [1]"]);
    assert_eq!(second.finish(1).step(), ["record [1]"]);
    assert_eq!(second.step(), ["record [2]", "Capture"]);
    assert!(first.overtaken.contains(&2) && second.overtaken.contains(&2));
}

#[test]
fn only_the_oldest_command_starts_while_space_is_short() {
    let mut fixture = Fixture::new(8, commands("abcd"));
    fixture.is_short_of_space = true;
    assert_eq!(fixture.step(), ["start [1]"]);
    assert_eq!(fixture.finish(1).step(), ["record [1]", "start [2]"]);
    fixture.is_short_of_space = false;
    assert_eq!(fixture.step(), ["start [3, 4]"]);
}

#[test]
fn a_request_for_a_snapshot_that_has_lost_stops_no_key() {
    let requests = [snapshot_start(2, "a"), keyed(3, 3, 'b'), snapshot_start(4, "a"), keyed(5, 5, 'c')];
    let mut fixture = Fixture::new(8, commands("a").into_iter().chain(requests));
    assert_eq!(fixture.step(), ["start [1]"]);
    assert!(fixture.core.is_draining_for_snapshot());
    assert_eq!(fixture.finish(1).step(), ["record [1]"]);
    assert_eq!(fixture.step(), ["record [2]", "Capture"]);
    assert_eq!(fixture.step(), ["start [3, 5]"]);
    assert!(!fixture.core.is_draining_for_snapshot());
}

#[test]
fn more_than_128_commands_overlap_only_as_far_as_the_replica_allows() {
    let command = |position: u64| {
        let extensions = [(KEY.to_owned(), position.to_string())].into();
        entry(position, Body::Command(Command { extensions, ..Command::default() }))
    };
    let mut fixture = Fixture::new(300, (1..=400).map(command));
    for (extra, running) in [(0, 128), (72, 200), (896, 300)] {
        fixture.core.set_extra_commands(extra);
        fixture.step();
        assert_eq!(fixture.running.len(), running);
    }
}

#[test]
fn duplicates_notes_and_other_classes_drain_nothing_and_a_retry_waits_for_its_original() {
    let later = [keyed(3, 2, 'b'), barrier(4), snapshot_start(5, "other"), keyed(6, 6, 'c')];
    let mut fixture = Fixture::new(8, commands("ab").into_iter().chain(later));
    assert_eq!(fixture.step(), ["start [1, 2, 6]"]);
    assert_eq!(fixture.finish(2).step(), ["early [2]", "3 repeats 2"]);
    assert_eq!(fixture.finish(1).finish(6).step(), ["record [1, 2, 3, 4, 5, 6]"]);
}

#[test]
fn a_returned_command_is_delivered_alone_before_any_later_one_starts() {
    let mut fixture = Fixture::new(3, commands("aabcd"));
    assert_eq!(fixture.step(), ["start [1, 3, 4]"]);
    assert!(fixture.give_back(3).step().is_empty());
    assert_eq!(fixture.finish(1).step(), ["record [1]", "start [2]"]);
    assert_eq!(fixture.finish(2).step(), ["record [2]"]);
    assert_eq!(fixture.finish(4).step(), ["early [4]"]);
    assert_eq!(fixture.step(), ["alone [3]", "record [3]"]);
    assert_eq!(fixture.step(), ["record [4]", "start [5]"]);
}

#[test]
fn the_commands_that_were_in_flight_at_a_crash_are_delivered_singly() {
    let mut fixture = Fixture::new(8, commands("abcd"));
    fixture.attempts.batch = Some(FailedBatch { positions: Position(1)..=Position(2), received: false });
    assert_eq!(fixture.step(), ["alone [1]", "record [1]"]);
    assert_eq!(fixture.step(), ["alone [2]", "record [2]"]);
    assert_eq!(fixture.step(), ["start [3, 4]"]);
}

/// A second pass over `commands("abb")`, after the first finished only position 2.
fn second_pass(change: impl FnOnce(&mut EarlyResult)) -> Fixture {
    let mut first = Fixture::new(8, commands("abb"));
    let mut second = Fixture::new(8, commands("abb"));
    first.step();
    first.finish(2).step();
    change(&mut first.early[0]);
    second.core = second.core.with_early_results(first.early);
    assert_eq!(second.step(), ["start [1, 3]"]);
    second
}

#[test]
fn an_early_result_of_an_earlier_pass_is_recorded_without_another_delivery() {
    let mut fixture = second_pass(|early| early.outcome = outcome(201));
    assert_eq!(fixture.finish(1).step(), ["record [1, 2]"]);
    assert_eq!(fixture.emitted[2].0, Some(ApplyResult::Applied(outcome(201))));
}

#[test]
fn an_early_result_halts_the_replica_if_its_entry_has_changed_or_is_skipped() {
    let mut changed = second_pass(|early| early.entry.mark.hash = [1; 32]);
    assert_eq!(changed.finish(1).step(), ["record [1]", "halt LogReplaced"]);
    let mut skipped = second_pass(|_| {});
    skipped.skips.skipped.push(skip(2));
    assert_eq!(skipped.finish(1).step(), ["record [1]", "Halt(ReceivedSkipped(Position(2)))"]);
}

#[test]
fn commands_after_a_held_prefix_run_one_at_a_time() {
    let mut fixture = Fixture::new(8, commands("abcde"));
    fixture.overlap_until = Some(Position(2));
    assert_eq!(fixture.step(), ["start [1, 2]"]);
    assert_eq!(fixture.finish(2).step(), ["early [2]"]);
    assert_eq!(fixture.finish(1).step(), ["record [1, 2]", "start [3]"]);
    fixture.overlap_until = None;
    assert_eq!(fixture.step(), ["start [4, 5]"]);
    assert_eq!(fixture.core.furthest_started(), Position(5));
}

#[test]
fn a_key_is_settled_once_its_commands_and_those_without_a_key_are_finished() {
    let mut fixture = Fixture::new(8, commands("ab").into_iter().chain([command(3, 3)]));
    fixture.step();
    let key = fixture.running[&2].key.unwrap();
    let settled = |core: &Core| [1, 2, 3].map(|last| core.is_key_settled(key, Position(last)));
    assert_eq!(settled(&fixture.core), [true, false, false]);
    fixture.finish(2).step();
    assert_eq!(settled(&fixture.core), [true, true, false]);
}

#[test]
fn delivery_runs_ahead_by_a_bounded_number_of_entries_and_bytes() {
    let mut fixture = Fixture::new(8, commands("a").into_iter().chain((2..MAX_ENTRIES as u64).map(barrier)));
    assert!(fixture.core.has_capacity());
    fixture.append(barrier(MAX_ENTRIES as u64));
    assert!(!fixture.core.has_capacity());
    fixture.core.set_extra_commands(1);
    for position in 1..=ENTRIES_PER_COMMAND {
        assert!(fixture.core.has_capacity());
        fixture.append(barrier((MAX_ENTRIES + position) as u64));
    }
    assert!(!fixture.core.has_capacity());

    let mut fixture = Fixture::new(2, commands("aabc"));
    assert_eq!(fixture.step(), ["start [1, 3]"]);
    let large = Outcome { body: vec![0_u8; 2 * MAX_BYTES as usize].into(), ..outcome(200) };
    fixture.core.finished(fixture.running.remove(&3).unwrap(), large);
    assert_eq!(fixture.step(), ["early [3]"]);
    assert!(!fixture.core.has_capacity());
    assert_eq!(fixture.finish(1).step(), ["record [1]", "start [2]"], "the oldest command still runs");
}

#[test]
fn outcomes_on_disk_do_not_fill_the_queue_behind_a_slow_command() {
    let folder = tempfile::tempdir().unwrap();
    let pool = BufferPool::with_spool(folder.path(), None);
    let mut fixture = Fixture::new(4, commands("abcd"));
    assert_eq!(fixture.step(), ["start [1, 2, 3, 4]"]);
    for position in 2..=4 {
        let mut body = pool.buffer();
        body.push(&vec![0; MAX_BYTES as usize / 2]);
        let large = Outcome { body: body.freeze(), ..outcome(200) };
        fixture.core.finished(fixture.running.remove(&position).unwrap(), large);
    }
    assert!(fixture.core.has_capacity());
    assert_eq!(fixture.finish(1).step().last().unwrap(), "record [1, 2, 3, 4]");
    assert_eq!(fixture.core.overlap.bytes, 0);
}

#[test]
fn recorded_responses_do_not_fill_the_queue_behind_a_slow_command() {
    let data = "A".repeat(1 << 20);
    let note = |data: &str| {
        let call = format!(
            r#""position":1,"hash":"h","occurrence":0,"caller":"c","part":{{"index":0,"count":1,"data":"{data}"}}"#
        );
        let agent = format!(r#"a-0 {{"class":"a","keyedCall":{{{call}}}}}"#);
        Body::Control(Control::Barrier(decree_wire::control::Barrier { agent }))
    };
    let responses = (2..2 + MAX_BYTES / data.len() as u64).map(|position| entry(position, note(&data)));
    let fixture = Fixture::new(2, commands("a").into_iter().chain(responses));
    assert!(fixture.core.has_capacity());
    let last = fixture.core.queue.back().unwrap();
    assert_eq!((last.body(), last.removed_bytes), (&note(""), data.len()));
}

#[test]
fn the_pieces_of_streams_do_not_hold_back_other_keys() {
    let agent = r#"a-0 {"class":"a","callBatch":[]}"#.to_owned();
    let piece = Body::Control(Control::Barrier(decree_wire::control::Barrier { agent }));
    let mut fixture = Fixture::new(2, commands("a"));
    assert_eq!(fixture.step(), ["start [1]"]);
    let end = 4 * MAX_ENTRIES as u64;
    for position in 2..end {
        assert!(fixture.core.has_capacity(), "{position}");
        fixture.append(entry(position, piece.clone()));
        fixture.step();
    }
    fixture.append(entry(end, commands("ab").remove(1).entry.body));
    assert_eq!(fixture.step(), [format!("start [{end}]")]);
    fixture.finish(end).finish(1).step();
    assert_eq!((fixture.core.position, fixture.core.overlap.bytes), (Some(Position(end)), 0));
}

/// Returns numbers below the given bound.
fn generator(mut state: u64) -> impl FnMut(u64) -> u64 {
    move |bound| {
        state = xxh3_64_with_seed(b"next", state);
        state % bound
    }
}

/// IDs recur both within the window and beyond it, and settings turn keys off and on.
fn random_entry(position: u64, random: &mut impl FnMut(u64) -> u64) -> StoredEntry {
    let id = random(40);
    match random(40) {
        0 => settings(position, [None, Some(2), Some(4), Some(4)][random(4) as usize]),
        1 => snapshot_start(position, "a"),
        2..4 => command(position, id),
        4..8 => barrier(position),
        _ => keyed(position, id, char::from(b'a' + (id % 6) as u8)),
    }
}

#[test]
fn results_and_digests_equal_those_of_a_serial_delivery_for_any_order_of_responses() {
    let mut early_results = 0;
    for seed in 0..200 {
        let mut random = generator(seed);
        let log: Vec<_> = (1..100).map(|position| random_entry(position, &mut random)).collect();
        let mut serial = Fixture::new(4, log.clone());
        let mut fixture = Fixture::new(4, []);
        serial.skips.skipped.push(skip(random(100)));
        serial.overlap_from = None;
        fixture.skips = serial.skips.clone();
        while !serial.step().is_empty() {}
        assert_eq!((serial.emitted.len(), serial.early.len()), (100, 0));

        let mut log = log.into_iter();
        while fixture.emitted.len() < serial.emitted.len() {
            for stored in log.by_ref().take(1 + random(4) as usize) {
                fixture.append(stored);
            }
            for position in fixture.running.clone().into_keys() {
                match random(40) {
                    0 => _ = fixture.give_back(position),
                    1..16 => _ = fixture.finish(position),
                    _ => {}
                }
            }
            fixture.overlap_until = (random(8) == 0).then(|| fixture.core.furthest_started());
            assert!(!fixture.step().is_empty() || !fixture.running.is_empty(), "seed {seed} is stuck");
            for entry in fixture.running.values() {
                let limit = entry.settings.class.extensions.concurrency.as_ref().unwrap().limit as usize;
                let same_key = fixture.running.values().filter(|other| other.key == entry.key).count();
                assert!(fixture.running.len() <= limit && same_key == 1, "seed {seed}");
            }
        }
        assert!(fixture.emitted == serial.emitted, "seed {seed}");
        assert_eq!(fixture.applied.len(), serial.applied.len(), "seed {seed}");
        let overlap = &fixture.core.overlap;
        assert_eq!((overlap.bytes, overlap.keys.len(), overlap.finished.len()), (0, 0, 0), "seed {seed}");
        early_results += fixture.early.len();
        for EarlyResult { entry, outcome } in fixture.early {
            let (expected, _) = &serial.emitted[entry.position.0 as usize];
            assert_eq!(*expected, Some(ApplyResult::Applied(outcome)), "seed {seed}");
        }
    }
    assert!(early_results > 500, "only {early_results} commands finished out of order");
}
