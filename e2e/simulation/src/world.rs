//! The state that all simulated parts share: the random generator, the stored data, the model and the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::simulation::{self, CallError, StoredSnapshot};
use decree_wire::position::Position;
use fastrand::Rng;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::damage::Damage;
use crate::feed::Feed;
use crate::model::{Model, Revision};
use crate::scenario::{
    CANCEL_SEEDS, COMBINED_SEEDS, ClassId, DIFFERING_CALL_SEEDS, FAILED_WRITE_PERIOD, FAILED_WRITE_SEEDS,
    KEYED_SEEDS, LONG_TURN_SEEDS, Level, OLD_LEVEL_SEEDS, ONLY_COMBINED_FROM, READ_SEEDS, ROLLING,
    SHARING_PERIOD, SHARING_SEEDS, STREAM_PERIOD, STREAM_SEEDS, SUBSCRIPTION_PERIOD, SUBSCRIPTION_SEEDS,
    Scenario, VOTER_SEEDS,
};
use crate::shared_states::SharedStates;
use crate::window::Window;

pub(crate) type Shared = Arc<Mutex<World>>;

/// What happened in one run or in several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// How often each fault and feature occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// A hash of every step and every log entry.
    pub fingerprint: u64,
}

impl Report {
    /// Adds what happened in other runs.
    pub fn add(&mut self, other: &Self) {
        for (what, count) in &other.counts {
            *self.counts.entry(what).or_default() += count;
        }
        self.fingerprint ^= other.fingerprint;
    }
}

/// A recorded call: its class, its command, its number within that, and the rules that worded its request.
pub(crate) type CallId = (ClassId, Position, u8, u64);

/// A stream that the model has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamRecord {
    pub(crate) lines: usize,
    /// The model fails after those lines.
    pub(crate) breaks: bool,
    /// How many lines the first application got, and whether they ended without an error.
    pub(crate) received: Option<(usize, bool)>,
}

/// A command's class and position, and the rules that word its requests.
pub(crate) type TurnId = (ClassId, Position, u64);

/// What the [turns](crate::turns) of a run have got.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// What the first application that accepted a command had got.
    pub(crate) effects: BTreeMap<TurnId, Vec<Reply>>,
    pub(crate) succeeded: BTreeSet<(TurnId, String)>,
    pub(crate) rejected: BTreeSet<TurnId>,
}

/// What an application has got from one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) lines: Vec<Bytes>,
    /// Whether the stream was complete. `None` if the application has left it.
    pub(crate) end: Option<Result<bool, CallError>>,
}

/// A `Begin` note, which may have been void.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) agent: String,
    pub(crate) from: Revision,
    /// `None` for a final snapshot, and for a resync without a release.
    pub(crate) to: Option<Revision>,
    /// The pod whose state a resync takes.
    pub(crate) chosen: Option<String>,
    pub(crate) stores_origin: bool,
    /// How many active agents answered the roll call.
    pub(crate) voters: u64,
    /// Where each active agent first said that it stopped.
    pub(crate) stops: BTreeMap<String, Position>,
    /// It began after the faults had ended.
    pub(crate) is_late: bool,
    pub(crate) has_ended: bool,
}

impl Attempt {
    pub(crate) fn is_replay(&self) -> bool {
        self.voters == 0
    }

    pub(crate) fn changes_rules(&self) -> bool {
        self.to.is_some_and(|to| to.rules != self.from.rules)
    }
}

/// Each is a note in the log, except that `Load` is the import into the new application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandoverStep {
    RollCall,
    Begin,
    Stopped,
    Saved,
    Load,
    Activate,
    Abort,
}

#[derive(Debug)]
pub(crate) struct TakenStep {
    pub(crate) step: HandoverStep,
    /// The revision that was active before it.
    pub(crate) from: Revision,
    /// The pod that took it, and the one that asked for the handover.
    pub(crate) pods: Vec<String>,
}

/// What is known about the class that gets new revisions.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// Every revision, by its number.
    pub(crate) revisions: Vec<Revision>,
    /// A revision has claimed the class since handovers were turned on.
    pub(crate) is_claimed: bool,
    pub(crate) attempts: BTreeMap<Position, Attempt>,
    /// The responses that clients got, and from which revision.
    pub(crate) acknowledged: BTreeMap<Position, (Revision, Bytes)>,
    /// A replay may change the decisions up to this position.
    pub(crate) accepted_replay: Option<Position>,
    /// The commands that are poison for one revision.
    pub(crate) bugs: BTreeMap<Position, Revision>,
    /// The steps since the last opportunity for a crash.
    pub(crate) steps: Vec<TakenStep>,
}

impl Releases {
    /// The `Begin` entry of the resync that `pod` has stopped for, until that ends.
    pub(crate) fn resync_from(&self, pod: &str) -> Option<Position> {
        let (begin, attempt) = self.attempts.iter().rfind(|(_, attempt)| !attempt.stops.is_empty())?;
        (!attempt.has_ended && attempt.chosen.as_deref() == Some(pod)).then_some(*begin)
    }

    /// The attempts whose agent may have replayed the command at `position`.
    pub(crate) fn replays_of(&self, position: Position) -> impl Iterator<Item = &Attempt> {
        self.attempts.range(position..).map(|(_, attempt)| attempt).filter(|attempt| attempt.is_replay())
    }
}

/// What a run with [long turns](crate::long_turns) has seen.
#[derive(Debug, Default)]
pub(crate) struct LongTurns {
    /// The commands that take long. It is empty in a replay.
    pub(crate) slow: Vec<Position>,
    /// The rounds in which an agent has voted.
    pub(crate) rounds: Vec<Position>,
    /// The intervals between snapshots that agents have called for.
    pub(crate) intervals: Vec<Duration>,
}

/// The records of [`crate::differing_calls`].
#[derive(Debug, Default)]
pub(crate) struct DifferingCalls {
    /// The kind of pod whose calls have reached the upstream.
    pub(crate) kinds: BTreeMap<(ClassId, Position), u8>,
    pub(crate) answers: BTreeMap<(ClassId, Position, String), Bytes>,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) scenario: Scenario,
    /// Whether faults are injected. A poison command outlasts them.
    pub(crate) has_faults: bool,
    /// The poison commands that the administrator has fixed, each with the first build of the class that has the fix.
    pub(crate) fixes: BTreeMap<(ClassId, Position), usize>,
    pub(crate) log: MemoryLog,
    pub(crate) log_start: Position,
    pub(crate) objects: BTreeMap<String, Bytes>,
    /// Every snapshot that was ever stored.
    pub(crate) snapshots: Vec<StoredSnapshot>,
    pub(crate) long_turns: LongTurns,
    pub(crate) is_bucket_down: bool,
    /// Something that a rebuild needs may have gone since the last check.
    pub(crate) has_lost_data: bool,
    pub(crate) models: [Model; 2],
    pub(crate) releases: Releases,
    pub(crate) shared: SharedStates,
    pub(crate) feeds: BTreeMap<&'static str, Feed>,
    /// The payload of each command that a class receives from a subscription.
    pub(crate) event_payloads: BTreeMap<(ClassId, Position), Bytes>,
    /// When the last ballot or record was appended.
    pub(crate) last_subscription_entry: Duration,
    /// The first response that any application got to each of a command's calls.
    pub(crate) answers: BTreeMap<CallId, Bytes>,
    pub(crate) streams: Vec<StreamRecord>,
    pub(crate) turns: Turns,
    pub(crate) window: Window,
    pub(crate) differing_calls: DifferingCalls,
    pub(crate) upstream_outage_end: Duration,
    /// How many of each command's calls met an outage.
    pub(crate) failed_calls: BTreeMap<(ClassId, Position), u32>,
    /// The commands whose response one application has aborted by accident.
    pub(crate) accidental_aborts: BTreeSet<Position>,
    /// For each class, the commands that its later reads must include.
    pub(crate) acknowledged: [BTreeSet<Position>; 2],
    pub(crate) damage: [Damage; 2],
    pub(crate) report: Report,
    /// The first invariant that was broken.
    pub(crate) violation: Option<String>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut scenario = Scenario::new(&mut rng);
        if !seed.is_multiple_of(2) {
            scenario.add_rollouts(&mut rng, (seed / 2) as usize);
        }
        if KEYED_SEEDS.contains(&(seed % KEYED_SEEDS.end)) {
            scenario.add_keys(&mut rng);
        }
        if SUBSCRIPTION_SEEDS.contains(&(seed % SUBSCRIPTION_PERIOD)) {
            scenario.add_subscriptions(&mut rng, seed);
        }
        if COMBINED_SEEDS.contains(&(seed % SUBSCRIPTION_PERIOD)) || seed >= ONLY_COMBINED_FROM {
            scenario.combine(&mut rng, seed);
        }
        if SHARING_SEEDS.contains(&(seed % SHARING_PERIOD)) {
            scenario.add_sharing(&mut rng, seed);
        }
        if FAILED_WRITE_SEEDS.contains(&(seed % FAILED_WRITE_PERIOD)) && seed < ONLY_COMBINED_FROM {
            scenario.add_failed_writes(&mut rng, seed);
        }
        if OLD_LEVEL_SEEDS.contains(&(seed % OLD_LEVEL_SEEDS.end)) && seed < ONLY_COMBINED_FROM {
            scenario.level = if rng.u8(..3) == 0 { Level::Old } else { Level::Rising };
        } else if STREAM_SEEDS.contains(&(seed % STREAM_PERIOD)) {
            scenario.add_streams();
        } else if DIFFERING_CALL_SEEDS.contains(&(seed % STREAM_PERIOD)) {
            scenario.add_differing_calls();
        } else if CANCEL_SEEDS.contains(&seed) {
            scenario.add_cancellations();
        }
        if LONG_TURN_SEEDS.contains(&seed) {
            scenario.add_long_turns();
        }
        scenario.has_voters = VOTER_SEEDS.contains(&seed);
        scenario.has_reads = READ_SEEDS.contains(&seed);
        tracing::info!("{scenario:#?}");
        Self {
            feeds: Feed::by_name(&scenario.subscriptions),
            event_payloads: BTreeMap::new(),
            acknowledged: Default::default(),
            last_subscription_entry: Duration::ZERO,
            rng,
            has_faults: !scenario.fails_writes && !scenario.has_long_turns,
            long_turns: LongTurns::default(),
            scenario,
            fixes: BTreeMap::new(),
            log: MemoryLog::new(),
            log_start: Position(0),
            objects: BTreeMap::new(),
            snapshots: Vec::new(),
            is_bucket_down: false,
            has_lost_data: false,
            models: Default::default(),
            releases: Releases { revisions: vec![Revision::default()], ..Releases::default() },
            shared: SharedStates::default(),
            answers: BTreeMap::new(),
            streams: Vec::new(),
            turns: Turns::default(),
            differing_calls: DifferingCalls::default(),
            window: Window::default(),
            upstream_outage_end: Duration::ZERO,
            failed_calls: BTreeMap::new(),
            accidental_aborts: BTreeSet::new(),
            damage: Default::default(),
            report: Report::default(),
            violation: None,
        }
    }

    /// The build that a new pod runs. In the class that hands over, each revision is one.
    pub(crate) fn build(&self, class: ClassId, revision: Revision) -> usize {
        if self.scenario.hands_over(class) {
            return revision.number;
        }
        let fixes = self.fixes.iter().filter(|((fixed, _), _)| *fixed == class);
        fixes.map(|(_, build)| *build).max().unwrap_or(0)
    }

    /// Whether to inject a fault that has this probability.
    pub(crate) fn injects(&mut self, probability: f64) -> bool {
        self.has_faults && self.rng.f64() < probability
    }

    /// The same for a fault of a resync or an origin. A few of those follow the end of the others.
    pub(crate) fn injects_late(&mut self, probability: f64) -> bool {
        if self.has_faults {
            return self.injects(probability);
        }
        let is_due = self.shared.late_faults > 0 && self.rng.f64() < probability;
        self.shared.late_faults -= u32::from(is_due);
        is_due
    }

    /// Whether an application of the class has had a defect, or has replayed commands with other rules, since its repair.
    pub(crate) fn may_have_diverged(&self, class: ClassId) -> bool {
        let damage = &self.damage[class];
        damage.defects.len() > damage.repaired_defects
            || class == ROLLING && self.releases.replays_of(damage.repaired_at).any(Attempt::changes_rules)
    }

    pub(crate) fn count(&mut self, what: &'static str) {
        *self.report.counts.entry(what).or_default() += 1;
    }

    pub(crate) fn fingerprint(&mut self, bytes: &[u8]) {
        self.report.fingerprint = xxh3_64_with_seed(bytes, self.report.fingerprint);
    }

    pub(crate) fn fail(&mut self, message: &str) {
        self.violation.get_or_insert_with(|| format!("at {:.3?}, {message}", simulation::now()));
    }
}
