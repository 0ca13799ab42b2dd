//! The settings and the fault rates of one run.

use std::ops::Range;

use bytes::Bytes;
use decree_sidecar::simulation::{Configuration, VoterConfiguration};
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::document::StateCheck;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::Skips;
use decree_wire::document::snapshots::{S3, Snapshots, Source};
use decree_wire::key::Concurrency;
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::probe::Restart;
use decree_wire::settings::{ClassSettings, Dedup, EventSettings, Settings};
use fastrand::Rng;
use serde_json::{Value, json};

pub(crate) const CLASSES: [&str; 2] = ["rules", "model"];
/// The path of `snapshot.http.save`. The state check has another.
pub(crate) const SAVE_PATH: &str = "/save";
pub(crate) const UPSTREAM: &str = "llm";
const CLUSTER: &str = "simulation";

/// The first seeds whose commands have keys. The pattern repeats from the end of the range.
pub const KEYED_SEEDS: Range<u64> = 200..300;
/// The first seeds with subscriptions. The pattern repeats after `SUBSCRIPTION_PERIOD` seeds.
pub const SUBSCRIPTION_SEEDS: Range<u64> = 300..400;
pub(crate) const SUBSCRIPTION_PERIOD: u64 = 600;
/// The first seeds with keys, handovers, subscriptions and poison commands together. They repeat in the same way.
pub const COMBINED_SEEDS: Range<u64> = 400..500;
/// The first seeds with origins and resyncs. The pattern repeats after `SHARING_PERIOD` seeds.
pub const SHARING_SEEDS: Range<u64> = 600..700;
pub(crate) const SHARING_PERIOD: u64 = 1200;
/// The first seeds whose calls are streamed. Half of them have keys. The pattern repeats after `STREAM_PERIOD` seeds.
pub const STREAM_SEEDS: Range<u64> = 1350..1450;
pub(crate) const STREAM_PERIOD: u64 = 2400;
/// The seeds in which turns with streams are canceled. Half of them have keys.
pub const CANCEL_SEEDS: Range<u64> = 1950..2050;
/// The first seeds in which the pods' calls differ. They repeat like those with streams.
pub const DIFFERING_CALL_SEEDS: Range<u64> = 1280..1330;
/// The first seeds whose log starts at an old protocol level, with the features of the seeds from 0. Two thirds of them
/// are raised under load. The pattern repeats from the end of the range.
pub const OLD_LEVEL_SEEDS: Range<u64> = 3600..4800;
/// The first seeds in which applications fail acknowledged writes. The pattern repeats after `FAILED_WRITE_PERIOD` seeds.
pub const FAILED_WRITE_SEEDS: Range<u64> = 2400..2500;
pub(crate) const FAILED_WRITE_PERIOD: u64 = 4800;
/// The status of such a write. It is an outcome, as a server error is for a replicated request.
pub(crate) const FAILED_WRITE: u16 = 507;
/// The seeds that begin with turns of 150 seconds.
pub const LONG_TURN_SEEDS: Range<u64> = 2600..2604;
/// The class that has the keys in those seeds, and the commands between its snapshots.
pub(crate) const LONG_TURN_CLASS: ClassId = 0;
pub(crate) const LONG_TURN_SNAPSHOT_EVERY: u64 = 100;
/// The seeds in which dedicated voters trim the log. By the patterns above, each hundred has other features:
/// subscriptions, all features, keys, resyncs, and none of these.
pub const VOTER_SEEDS: Range<u64> = 2700..3200;
/// The seeds in which clients read. Each hundred has other features: keys, subscriptions, all features, and keys again.
pub const READ_SEEDS: Range<u64> = 3200..3600;
/// Every seed from here on is like those in [`COMBINED_SEEDS`].
pub(crate) const ONLY_COMBINED_FROM: u64 = 1_000_000;

/// An index into [`CLASSES`].
pub(crate) type ClassId = usize;
/// The class that gets new revisions, in a run with rollouts.
pub(crate) const ROLLING: ClassId = 0;

pub(crate) fn class_named(name: &str) -> Option<ClassId> {
    CLASSES.iter().position(|class| *class == name)
}

#[derive(Clone, Debug)]
pub(crate) struct Class {
    pub(crate) agents: usize,
    pub(crate) restart: Restart,
    pub(crate) idempotent: bool,
    pub(crate) max_attempts: u32,
    pub(crate) skips_automatically: bool,
    pub(crate) batch: Option<usize>,
    /// How many commands with different keys may overlap.
    pub(crate) concurrency: Option<u32>,
    pub(crate) has_state_check: bool,
    /// Its snapshots are exports of its state, and not its commands.
    pub(crate) exports_state: bool,
    /// Its responses do not depend on its state, so the digest does not show a loss of it.
    pub(crate) is_opaque: bool,
    /// Some of its commands make recorded calls.
    pub(crate) makes_calls: bool,
    /// It aborts its responses to some commands, unless it takes batches.
    pub(crate) aborts: bool,
    /// How often its digests were reset.
    pub(crate) digest_generation: u64,
}

/// The body of the response to a command after which the state has `hash`.
pub(crate) fn response(class: &Class, hash: u64) -> Bytes {
    if class.is_opaque { Bytes::new() } else { Bytes::copy_from_slice(&hash.to_be_bytes()) }
}

impl Class {
    pub(crate) fn aborts_at(&self, position: Position) -> bool {
        self.aborts && position.0 % 30 == 10
    }

    /// Whether a wrong result of the command at `position` changes the digest.
    pub(crate) fn digest_covers_state_at(&self, position: Position) -> bool {
        !self.is_opaque && !self.idempotent && !self.aborts_at(position)
    }
}

/// How the class [`ROLLING`] is released.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rollouts {
    /// Selects the step of a handover at which most crashes strike, and the first party to crash there.
    pub(crate) focus: usize,
    pub(crate) max_surge: usize,
    pub(crate) timeout_ms: u64,
    /// About how many ticks the wanted revision takes to reach a running pod.
    pub(crate) configuration_delay: u32,
    /// The probability that a command is poison for the active revision only.
    pub(crate) bug_rate: f64,
}

/// A subscription to the first response to each of a class's commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Route {
    pub(crate) name: &'static str,
    pub(crate) source: ClassId,
    /// `None` for an endpoint.
    pub(crate) receiver: Option<ClassId>,
}

/// The log's protocol level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    Newest,
    /// The lowest that has the run's features.
    Old,
    /// Like `Old`, until the operator raises it to the newest.
    Rising,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) subscriptions: Vec<Route>,
    pub(crate) rollouts: Option<Rollouts>,
    /// The number of different keys, if commands have any.
    pub(crate) keys: Option<u8>,
    pub(crate) level: Level,
    pub(crate) classes: [Class; 2],
    pub(crate) dedup: Dedup,
    pub(crate) has_events: bool,
    pub(crate) snapshot_every: u64,
    keep: u32,
    /// The probability of a crash before an effect, and again after it.
    pub(crate) crash_rate: f64,
    /// The probability that a delivery fails or is in doubt.
    pub(crate) delivery_failure_rate: f64,
    /// The probability that a load or a state check fails.
    pub(crate) transfer_failure_rate: f64,
    /// The probability in a tick that an application loses its state, on top of `fault_rate`.
    pub(crate) state_loss_rate: f64,
    /// The probability of any other fault in a tick.
    pub(crate) fault_rate: f64,
    /// The probability that a command is poison for at least one class.
    pub(crate) poison_rate: f64,
    /// Some events are poison for the class that receives them.
    pub(crate) has_poison_events: bool,
    /// The administrator has set `rollout.strategy: Replay` for the time being.
    pub(crate) are_handovers_off: bool,
    /// The class [`ROLLING`] diverges and is resynced, and its revisions take their own origin.
    pub(crate) shares_state: bool,
    /// It has `rollout.initialState: FirstPod`.
    pub(crate) shares_first_start: bool,
    /// One call of each command is streamed.
    pub(crate) has_streams: bool,
    /// See [`crate::cancellations`].
    pub(crate) has_cancellations: bool,
    /// See [`crate::differing_calls`].
    pub(crate) has_differing_calls: bool,
    /// Applications of the class [`ROLLING`] fail acknowledged writes, and there are no random faults.
    pub(crate) fails_writes: bool,
    /// See [`crate::long_turns`].
    pub(crate) has_long_turns: bool,
    /// See [`crate::voters`].
    pub(crate) has_voters: bool,
    /// See [`crate::reads`].
    pub(crate) has_reads: bool,
}

fn pick<T: Copy, const N: usize>(rng: &mut Rng, options: [T; N]) -> T {
    options[rng.usize(..N)]
}

impl Scenario {
    /// Many rates are zero in a run, so that one kind of fault does not always mask another.
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let mut class = |agents| Class {
            agents: rng.usize(agents),
            restart: pick(rng, [Restart::Container, Restart::Container, Restart::Container, Restart::Pod]),
            idempotent: rng.u8(..4) == 0,
            max_attempts: rng.u32(2..=4),
            skips_automatically: rng.u8(..3) == 0,
            batch: pick(rng, [None, None, Some(3), Some(20)]),
            concurrency: None,
            has_state_check: rng.u8(..3) > 0,
            exports_state: rng.bool(),
            is_opaque: rng.bool(),
            makes_calls: rng.u8(..4) == 0,
            aborts: rng.u8(..3) == 0,
            digest_generation: 0,
        };
        Self {
            subscriptions: Vec::new(),
            rollouts: None,
            keys: None,
            level: Level::Newest,
            classes: [class(2..=3), class(1..=2)],
            dedup: Dedup {
                window: pick(rng, [16, 64, 1000]),
                outcomes: pick(rng, [8, 1000]),
                outcome_bytes: 1 << 20,
            },
            has_events: rng.bool(),
            snapshot_every: pick(rng, [8, 16, 40]),
            keep: rng.u32(2..=3),
            crash_rate: pick(rng, [0.0, 0.001, 0.005]),
            delivery_failure_rate: pick(rng, [0.0, 0.003, 0.02]),
            fault_rate: pick(rng, [0.01, 0.04, 0.1]),
            poison_rate: pick(rng, [0.0, 0.02]),
            transfer_failure_rate: pick(rng, [0.0, 0.0, 0.1]),
            state_loss_rate: pick(rng, [0.0, 0.03]),
            has_poison_events: false,
            are_handovers_off: false,
            shares_state: false,
            shares_first_start: false,
            has_streams: false,
            has_cancellations: false,
            has_differing_calls: false,
            fails_writes: false,
            has_long_turns: false,
            has_voters: false,
            has_reads: false,
        }
    }

    pub(crate) fn add_rollouts(&mut self, rng: &mut Rng, focus: usize) {
        let class = &mut self.classes[ROLLING];
        class.agents = rng.usize(1..=3);
        class.exports_state = true;
        class.is_opaque = false;
        // A command that is poison for every revision blocks the class for much of a run.
        self.poison_rate /= 4.0;
        self.rollouts = Some(Rollouts {
            focus,
            max_surge: pick(rng, [1, 1, 3]),
            timeout_ms: pick(rng, [15_000, 120_000]),
            configuration_delay: pick(rng, [3, 20]),
            bug_rate: pick(rng, [0.0, 0.0, 0.02]),
        });
    }

    /// The second class sometimes ignores the keys, and applies the same log serially.
    pub(crate) fn add_keys(&mut self, rng: &mut Rng) {
        self.keys = Some(pick(rng, [3, 6, 40]));
        for class in &mut self.classes[..rng.usize(1..=2)] {
            class.concurrency = Some(pick(rng, [2, 4, 64]));
            class.batch = None;
            class.makes_calls |= rng.u8(..3) == 0;
        }
    }

    /// Each class has an endpoint, and one receives the other's events. The seed itself selects keys and skips, so that
    /// a few consecutive seeds have every combination.
    pub(crate) fn add_subscriptions(&mut self, rng: &mut Rng, seed: u64) {
        let source = rng.usize(..2);
        self.subscriptions = vec![
            Route { name: "pay", source: 0, receiver: None },
            Route { name: "audit", source: 1, receiver: None },
            Route { name: "learn", source, receiver: Some(1 - source) },
        ];
        if seed.is_multiple_of(5) {
            self.subscriptions.push(Route { name: "bill", source, receiver: Some(1 - source) });
        }
        if seed.is_multiple_of(3) {
            self.add_keys(rng);
        }
        if seed.is_multiple_of(4) {
            self.poison_rate = 0.04;
            for class in &mut self.classes {
                class.max_attempts = 2;
            }
        }
    }

    /// Adds every feature that the run lacks, and commands and events that halt a class.
    pub(crate) fn combine(&mut self, rng: &mut Rng, seed: u64) {
        if self.rollouts.is_none() {
            self.add_rollouts(rng, (seed / 2) as usize);
        }
        if !self.has_subscriptions() {
            self.add_subscriptions(rng, seed);
        }
        if self.keys.is_none() {
            self.add_keys(rng);
        }
        self.poison_rate = pick(rng, [0.0, 0.005, 0.02]);
        self.has_poison_events = rng.bool();
    }

    pub(crate) fn add_sharing(&mut self, rng: &mut Rng, seed: u64) {
        self.shares_state = true;
        self.shares_first_start = rng.u8(..3) > 0;
        let class = &mut self.classes[ROLLING];
        class.agents = pick(rng, [2, 3, 3]);
        class.exports_state = true;
        class.is_opaque = false;
        match seed % 5 {
            0 | 1 if !self.has_subscriptions() => self.add_subscriptions(rng, seed),
            2 if self.keys.is_none() => self.add_keys(rng),
            _ => {}
        }
        self.poison_rate = self.poison_rate.min(0.005);
    }

    pub(crate) fn add_failed_writes(&mut self, rng: &mut Rng, seed: u64) {
        self.fails_writes = true;
        match seed % 5 {
            0 | 1 => self.add_subscriptions(rng, seed),
            4 => self.add_sharing(rng, seed),
            _ => {}
        }
        let class = &mut self.classes[ROLLING];
        class.agents = pick(rng, [2, 3, 3]);
        class.aborts = false;
        // Neither the digest nor a state check shows the failure in most runs.
        class.idempotent = rng.u8(..4) > 0;
        class.has_state_check = rng.u8(..4) == 0;
    }

    /// Call it for a scenario with keys.
    pub(crate) fn add_long_turns(&mut self) {
        self.has_long_turns = true;
        self.rollouts = None;
        self.dedup.window = 1000;
        self.snapshot_every = LONG_TURN_SNAPSHOT_EVERY;
        let class = &mut self.classes[LONG_TURN_CLASS];
        class.concurrency = Some(64);
        class.aborts = false;
    }

    pub(crate) fn add_streams(&mut self) {
        self.has_streams = true;
        self.add_calls();
    }

    /// A canceled command's rejection is its outcome, so the model could not say whether a poison command is applied.
    pub(crate) fn add_cancellations(&mut self) {
        self.has_cancellations = true;
        self.add_streams();
        self.poison_rate = 0.0;
        if let Some(rollouts) = &mut self.rollouts {
            rollouts.bug_rate = 0.0;
        }
    }

    pub(crate) fn add_differing_calls(&mut self) {
        self.has_differing_calls = true;
        self.add_calls();
    }

    fn add_calls(&mut self) {
        self.crash_rate = self.crash_rate.max(0.002);
        for class in &mut self.classes {
            class.makes_calls = true;
        }
    }

    /// Whether the class's sidecars read and append the notes of handovers.
    pub(crate) fn has_revisions(&self, class: ClassId) -> bool {
        self.hands_over(class) || self.shares_state && class == ROLLING
    }

    pub(crate) fn has_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    pub(crate) fn hands_over(&self, class: ClassId) -> bool {
        self.rollouts.is_some() && class == ROLLING
    }

    pub(crate) fn incarnation() -> Incarnation {
        Incarnation("memory-1".into())
    }

    pub(crate) fn engine() -> EngineName {
        EngineName { namespace: "simulation".into(), name: "engine".into() }
    }

    /// The lowest level that has the run's features.
    fn old_level(&self) -> u32 {
        match (self.keys, self.rollouts) {
            _ if self.shares_state => 20,
            _ if self.has_subscriptions() => 16,
            (Some(_), _) => 13,
            (None, Some(_)) => 12,
            (None, None) => 9,
        }
    }

    /// The settings entry of the log.
    pub(crate) fn settings(&self) -> Settings {
        let is_newest = self.level == Level::Newest;
        let classes = CLASSES.iter().zip(&self.classes).enumerate().map(|(id, (name, class))| {
            let &Class { idempotent, max_attempts, makes_calls, .. } = class;
            let mut settings = ClassSettings { idempotent, max_attempts, ..ClassSettings::default() };
            settings.final_statuses.extend(self.fails_writes.then_some(FAILED_WRITE));
            settings.extensions.ignore_field_order = is_newest;
            settings.extensions.omit_invalid_attributes = is_newest && class.batch.is_some();
            settings.digest_generation = class.digest_generation;
            settings.extensions.recorded.extend(makes_calls.then(|| UPSTREAM.to_owned()));
            settings.extensions.streamed.extend(self.has_streams.then(|| UPSTREAM.to_owned()));
            settings.extensions.handover = self.hands_over(id) && !self.are_handovers_off;
            settings.extensions.concurrency = class.concurrency.map(Concurrency::new);
            if let Some(concurrency) = &mut settings.extensions.concurrency {
                concurrency.any_script = is_newest;
            }
            for route in self.subscriptions.iter().filter(|route| route.source == id) {
                let subscription = settings.extensions.subscriptions.entry(route.name.into()).or_default();
                subscription.class = route.receiver.map(|receiver| CLASSES[receiver].into());
                subscription.statuses = vec![(200, 200)];
            }
            ((*name).to_owned(), settings)
        });
        Settings {
            startup_seed: None,
            engine: Self::engine(),
            cluster: CLUSTER.into(),
            version: None,
            level: Some(if is_newest { PROTOCOL_LEVEL } else { self.old_level() }),
            totals: None,
            events: self.has_events.then(EventSettings::default),
            dedup: self.dedup,
            classes: classes.collect(),
        }
    }

    /// The parts of the engine's spec that the planners read.
    pub(crate) fn spec(&self) -> Value {
        let agents = CLASSES.iter().zip(&self.classes).enumerate().map(|(id, (name, class))| {
            let on_poison = if class.skips_automatically { "Skip" } else { "Halt" };
            let app = json!({"port": 8000, "maxAttempts": class.max_attempts, "onPoison": on_poison});
            let mut agent = json!({"class": name, "app": app, "apply": {"path": "/apply"}});
            if let Some(limit) = class.concurrency {
                agent["apply"]["concurrency"] = limit.into();
            }
            if self.has_revisions(id) {
                agent["snapshot"] = json!({"http": {"save": SAVE_PATH, "load": "/load"}});
            }
            if self.hands_over(id) {
                agent["rollout"] = json!({"strategy": "Handover"});
            }
            agent
        });
        let mut spec = json!({
            "kafka": {"bootstrapServers": ["kafka:9092"]},
            "snapshots": {"trimLog": !self.has_voters, "keep": self.keep, "s3": {"bucket": "bucket"}},
            "agents": agents.collect::<Vec<_>>(),
        });
        if self.has_subscriptions() {
            let subscriptions = self.subscriptions.iter().map(|route| {
                let to = match route.receiver {
                    Some(receiver) => json!({"class": CLASSES[receiver]}),
                    None => json!({"upstream": "hooks"}),
                };
                json!({"name": route.name, "from": {"class": CLASSES[route.source]}, "to": to})
            });
            spec["subscriptions"] = subscriptions.collect();
            spec["upstreams"] = json!([{"name": "hooks", "url": "http://hooks.example"}]);
        }
        spec
    }

    pub(crate) fn configuration(&self, pod: &str, id: ClassId, skips: &Skips) -> Configuration {
        let class = &self.classes[id];
        let source =
            class.exports_state.then(|| Source::Http { save: SAVE_PATH.into(), load: "/load".into() });
        Configuration {
            engine: Self::engine(),
            cluster: CLUSTER.into(),
            incarnation: Self::incarnation(),
            pod: pod.into(),
            class: CLASSES[id].into(),
            classes: CLASSES.map(String::from).into(),
            restart: class.restart,
            batch: class.batch.map(|max_commands| BatchLimits { max_commands, ..BatchLimits::default() }),
            state_check: class
                .has_state_check
                .then(|| StateCheck { path: "/state".into(), every_ms: 10_000 }),
            snapshots: Snapshots {
                sources: source.map(|source| (CLASSES[id].to_owned(), source)).into_iter().collect(),
                ..self.snapshots()
            },
            skips: skips.clone(),
        }
    }

    pub(crate) fn voter_configuration(&self) -> VoterConfiguration {
        VoterConfiguration {
            engine: Self::engine(),
            classes: CLASSES.map(String::from).into(),
            snapshots: self.snapshots(),
        }
    }

    fn snapshots(&self) -> Snapshots {
        Snapshots {
            every_commands: self.snapshot_every,
            keep: self.keep,
            s3: Some(S3::default()),
            ..Snapshots::default()
        }
    }
}
