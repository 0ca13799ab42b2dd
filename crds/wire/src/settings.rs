//! Settings that affect how replicas apply entries. They are stored in the log so that every replica switches
//! at the same position.
//!
//! The constants below say what each protocol level adds to the settings. Some levels also change other stored formats:
//!
//! | Level | Adds |
//! | --- | --- |
//! | 3 | Totals records |
//! | 4 | Snapshot control entries, and Raft's seal and unseal entries |
//! | 9 | Recorded calls, triggers, and ranges in totals |
//! | 10 | An import's records |
//! | 11 | An export's `unfinished` |
//! | 12 | Handover notes and stored revisions |
//! | 13 | Version 4 of the notes |
//! | 14 | Subscriptions' records |
//! | 16 | Version 2 of the subscriptions' records |
//! | 18 | Version 6 of the notes, version 2 of the stored revisions, and origins' manifests |
//! | 20 | Version 3 of the stored revisions, and resyncs' notes and manifests |
//! | 21 | Snapshots of blocks, and the notes for late hashes and pacing |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::OLDEST_WRITTEN_LEVEL;
use crate::entropy::EntropyKey;
use crate::hook::route::Routes;
use crate::key::{BASE_CONCURRENCY, Concurrency};
use crate::level::LogCapability;
use crate::origin::Origin;
use crate::position::{EngineName, Position};
use crate::receive::{Receive, ReceiveRule};
use crate::schedule::Schedule;
use crate::subscription::Subscription;

/// Minimum [`crate::PROTOCOL_LEVEL`] that a sidecar needs to read [`Settings::version`].
pub const VERSION_LEVEL: u32 = 2;
/// The protocol level of a log whose settings have no [`Settings::level`].
pub const BASE_LEVEL: u32 = 2;
/// The protocol level that adds [`Settings::level`], [`Settings::totals`] and totals records.
pub const TOTALS_LEVEL: u32 = 3;
/// The protocol level that adds snapshot entries, purged logs and seals.
pub const SNAPSHOT_LEVEL: u32 = 4;
/// The protocol level that adds [`ClassSettings::rules`], [`ClassSettings::final_statuses`] and
/// [`ClassSettings::digest_generation`].
pub const RULES_LEVEL: u32 = 5;
/// The protocol level that adds [`Settings::events`].
pub const EVENTS_LEVEL: u32 = 6;
/// The protocol level that adds [`ClassSettings::extensions`].
pub const DETERMINISTIC_LEVEL: u32 = 8;
/// The protocol level that adds [`ClassExtensions::recorded`].
pub const RECORDING_LEVEL: u32 = 9;
/// The protocol level that adds [`ClassExtensions::schedules`] and their triggers.
pub const SCHEDULES_LEVEL: u32 = 9;
/// The protocol level from which the fields of removed set members are [reclaimed](crate::crdt::Fields::reclaim).
pub const RECLAIM_LEVEL: u32 = 9;
/// The protocol level that adds the records of an import and [`ClassExtensions::origin`].
pub const IMPORT_LEVEL: u32 = 10;
/// The protocol level that adds [`ClassExtensions::read_only`].
pub const READ_ONLY_LEVEL: u32 = 10;
/// The protocol level that adds [`ClassExtensions::omit_invalid_attributes`], and from which emitted events omit them.
pub const ATTRIBUTES_LEVEL: u32 = 10;
/// The protocol level that adds [`ClassExtensions::ignore_field_order`].
pub const FIELD_ORDER_LEVEL: u32 = 11;
/// The protocol level that adds [`ClassExtensions::imports`].
pub const IMPORT_MARK_LEVEL: u32 = 11;
/// The protocol level that adds [`ClassExtensions::state_ignore`].
pub const STATE_IGNORE_LEVEL: u32 = 11;
/// The protocol level from which a recorded call follows redirects, and its identity ignores a multipart boundary.
pub const NORMALIZED_CALLS_LEVEL: u32 = 11;
/// The protocol level that adds [`ClassExtensions::handover`].
pub const HANDOVER_LEVEL: u32 = 12;
/// The protocol level that adds [`ClassExtensions::concurrency`].
pub const CONCURRENCY_LEVEL: u32 = 13;
/// The protocol level that adds [`ClassExtensions::subscriptions`] and their records.
pub const SUBSCRIPTIONS_LEVEL: u32 = 14;
/// The protocol level that adds [`ClassExtensions::receive`] and [`ClassExtensions::starts_now`].
pub const CLASSES_LEVEL: u32 = 14;
/// The protocol level that adds [`Subscription::any_spelling`] and [`Receive::any_spelling`].
pub const SPELLINGS_LEVEL: u32 = 16;
/// The protocol level from which subscriptions list their refused events and take [requests](crate::subscription::Action).
/// The events for one class then also keep their order across subscriptions, and have headers of a bounded size.
pub const EVENT_CONTROLS_LEVEL: u32 = 16;
/// The protocol level that adds [resyncs](crate::resync), [`ClassExtensions::awaits_origin`], and the snapshot that a new
/// revision [takes itself](crate::rollout::Rollout::stores_origin).
pub const ORIGIN_LEVEL: u32 = 18;
/// The protocol level that adds [`Concurrency::any_script`].
pub const SCRIPTS_LEVEL: u32 = 19;
/// The protocol level from which a [resync](crate::resync) counts only once another agent has loaded its snapshot.
pub const RESYNC_LEVEL: u32 = 20;
/// The protocol level from which an agent halts if its replay accepts a command that its own revision refused.
pub const REFUSALS_LEVEL: u32 = 20;
/// The protocol level from which a snapshot of a volume stores only the blocks that have changed. It also adds
/// [`ClassExtensions::snapshot_exclude`].
pub const BLOCKS_LEVEL: u32 = 21;
/// The protocol level from which agents report state hashes late, and agree on the intervals of snapshots and checks.
pub const PACING_LEVEL: u32 = 21;
/// The protocol level from which the hash of a volume leaves out Chroma, LanceDB and the indexes of FTS5.
pub const INDEXES_LEVEL: u32 = 21;
/// The protocol level that adds [`ClassExtensions::routed`].
pub const ROUTES_LEVEL: u32 = 22;
/// The protocol level that adds [`ClassExtensions::streamed`].
pub const STREAMED_CALLS_LEVEL: u32 = 22;
/// The protocol level from which [`Concurrency::limit`] may exceed [`BASE_CONCURRENCY`].
pub const HIGH_CONCURRENCY_LEVEL: u32 = 22;
/// The protocol level from which sidecars can use buckets in Azure and Google Cloud, and Amazon MSK's IAM.
pub const CLOUDS_LEVEL: u32 = 22;

/// The value of a `settings` control entry.
///
/// Unknown fields are rejected, because a replica that ignored one could diverge from its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Settings {
    /// The engine that owns the log.
    pub engine: EngineName,
    /// UID of the cluster's `kube-system` namespace. It distinguishes same-named engines in different
    /// clusters.
    pub cluster: String,
    /// The log's command version from this position on. A command with a higher version is void unless a
    /// sidecar proposed it. An agent with a lower version stops here. `None` disables version checks, as in
    /// logs that predate them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The protocol level by which records are decoded from this position on. It never decreases. A sidecar
    /// with a lower level stops here. `None` means [`BASE_LEVEL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<u32>,
    /// Enables totals records. Needs [`TOTALS_LEVEL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<TotalsSettings>,
    /// Makes the outcomes of later commands into events. Needs [`EVENTS_LEVEL`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<EventSettings>,
    /// Deduplication limits.
    pub dedup: Dedup,
    /// Per-class settings, by class name.
    pub classes: BTreeMap<String, ClassSettings>,
}

impl Settings {
    /// The log's protocol level.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level.unwrap_or(BASE_LEVEL)
    }

    /// The lowest level at which these settings are written: their own, but at least [`OLDEST_WRITTEN_LEVEL`].
    #[must_use]
    pub fn lowest_written_level(&self) -> u32 {
        self.level().max(OLDEST_WRITTEN_LEVEL)
    }

    /// Whether the log's protocol level has `capability`.
    #[must_use]
    pub fn has(&self, capability: LogCapability) -> bool {
        capability.is_in(self.level())
    }

    /// The generator of `class`, if it is deterministic.
    #[must_use]
    pub fn generator(&self, class: &str) -> Option<u32> {
        Some(self.classes.get(class)?.extensions.deterministic.as_ref()?.generator)
    }

    /// The settings for totals records, if the log accepts them.
    #[must_use]
    pub fn enabled_totals(&self) -> Option<&TotalsSettings> {
        if self.has(LogCapability::Totals) { self.totals.as_ref() } else { None }
    }

    /// The engine's schedules with their names, if the log accepts triggers.
    pub fn schedules(&self) -> impl Iterator<Item = (&String, &Schedule)> {
        let classes = self.has(LogCapability::Schedules).then(|| self.classes.values());
        classes.unwrap_or_default().flat_map(|class| &class.extensions.schedules)
    }

    /// The names of the classes with [`ClassExtensions::starts_now`].
    pub fn classes_starting_now(&self) -> impl Iterator<Item = &String> {
        self.classes.iter().filter(|(_, class)| class.extensions.starts_now).map(|(name, _)| name)
    }

    /// Returns whether every new command is void.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.has(LogCapability::ReadOnly) && self.classes.values().any(|class| class.extensions.read_only)
    }

    /// Where the log's earlier entries came from, if they were imported.
    #[must_use]
    pub fn origin(&self) -> Option<&Origin> {
        self.classes.values().find_map(|class| class.extensions.origin.as_deref())
    }

    /// Replaces the origin.
    pub fn set_origin(&mut self, origin: Origin) {
        if self.classes.is_empty() {
            self.classes.insert(String::new(), ClassSettings::default());
        }
        self.change_engine_settings(|engine| engine.origin = Some(origin));
    }

    /// The settings of the whole engine that are in effect at the log's level.
    #[must_use]
    pub fn engine_settings(&self) -> EngineSettings {
        let mut engine = EngineSettings::decode(self.classes.values());
        engine.read_only &= self.has(LogCapability::ReadOnly);
        engine.schedules.retain(|_, _| self.has(LogCapability::Schedules));
        engine
    }

    /// Changes the settings of the whole engine.
    pub fn change_engine_settings(&mut self, change: impl FnOnce(&mut EngineSettings)) {
        let mut engine = EngineSettings::decode(self.classes.values());
        change(&mut engine);
        engine.encode(self.classes.values_mut());
    }

    /// The first position of the deduplication window at `position`.
    #[must_use]
    pub fn window_start(&self, position: Position) -> Position {
        match self.origin() {
            Some(origin) => origin.count_back(position, self.dedup.window),
            None => Position(position.0.saturating_sub(self.dedup.window)),
        }
    }

    /// These settings as they are appended: with a new entropy key, which all deterministic classes share.
    #[must_use]
    pub fn with_new_key(mut self) -> Self {
        let mut key = None;
        for hook in self.classes.values_mut().filter_map(|class| class.extensions.deterministic.as_mut()) {
            hook.key = Some(key.get_or_insert_with(EntropyKey::random).clone());
        }
        self
    }

    /// These settings as they are shown, and compared with a spec: without the entropy key.
    #[must_use]
    pub fn without_key(mut self) -> Self {
        for hook in self.classes.values_mut().filter_map(|class| class.extensions.deterministic.as_mut()) {
            hook.key = None;
        }
        self
    }

    /// These settings for a log that already has some: without [`ClassExtensions::awaits_origin`].
    #[must_use]
    pub fn without_first_start(mut self) -> Self {
        for class in self.classes.values_mut() {
            class.extensions.awaits_origin = false;
        }
        self
    }

    /// Why a replica of this build could not give commands their entropy under these settings, if it could not.
    pub(crate) fn entropy_error(&self) -> Option<String> {
        let mut hooks = self.classes.values().filter_map(|class| class.extensions.deterministic.as_ref());
        let is_known = |generator| crate::hook::is_valid_generator(generator, self.level());
        hooks.find_map(|hook| match (is_known(hook.generator), &hook.key) {
            (true, Some(_)) => None,
            (true, None) => Some("a deterministic class has no entropy key".to_owned()),
            (false, _) => {
                Some(format!("protocol level {} has no generator {}", self.level(), hook.generator))
            }
        })
    }
}

/// The settings that apply to every class. They are stored in [`ClassExtensions`], because [`Settings`] cannot grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EngineSettings {
    /// The schedules, by name.
    pub schedules: BTreeMap<String, Schedule>,
    /// Every new command is void.
    pub read_only: bool,
    /// The log was started for `spec.import`.
    pub imports: bool,
    /// Where the log's earlier entries came from, if they were imported.
    pub origin: Option<Origin>,
}

impl EngineSettings {
    /// Collects the settings from an engine's classes.
    pub fn decode<'a>(classes: impl DoubleEndedIterator<Item = &'a ClassSettings>) -> Self {
        let mut engine = Self::default();
        for ClassSettings { extensions, .. } in classes.rev() {
            engine.schedules.extend(extensions.schedules.clone());
            engine.read_only |= extensions.read_only;
            engine.imports |= extensions.imports;
            engine.origin = extensions.origin.as_deref().cloned().or(engine.origin);
        }
        engine
    }

    /// Stores the flags in every class, and the rest in the first. Schedules stay in a class that already has some.
    pub fn encode<'a>(mut self, classes: impl Iterator<Item = &'a mut ClassSettings>) {
        let all: Vec<_> = classes.map(|class| &mut class.extensions).collect();
        let holder = all.iter().position(|extensions| !extensions.schedules.is_empty()).unwrap_or(0);
        for (index, extensions) in all.into_iter().enumerate() {
            extensions.read_only = self.read_only;
            extensions.imports = self.imports;
            extensions.origin = self.origin.take().map(Box::new);
            extensions.schedules = if index == holder { self.schedules.clone() } else { BTreeMap::new() };
        }
    }
}

/// Which commands have events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EventSettings {
    /// The position at which events were last turned on. A replica fills it in when it adopts the settings.
    pub since: Position,
}

/// How replicas apply the merged counters and sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TotalsSettings {
    /// The request that `replicate` classes receive. Without it, they receive nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliver: Option<Deliver>,
}

/// The method and target of the request that carries the totals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deliver {
    /// PUT, POST or PATCH.
    pub method: String,
    /// Path and query, beginning with `/`.
    pub path: String,
}

impl Deliver {
    /// Returns whether a request can be built from these values.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        matches!(self.method.as_str(), "PUT" | "POST" | "PATCH")
            && self.path.starts_with('/')
            && self.path.parse::<http::uri::PathAndQuery>().is_ok()
    }
}

/// Deduplication limits. The window is measured in positions, never in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dedup {
    /// Number of positions for which command identities are retained.
    pub window: u64,
    /// Number of most recent outcomes to retain.
    pub outcomes: u64,
    /// Maximum total size of the retained outcomes in bytes.
    pub outcome_bytes: u64,
}

impl Default for Dedup {
    fn default() -> Self {
        Self { window: 1_000_000, outcomes: 10_000, outcome_bytes: 64 << 20 }
    }
}

/// Replica settings for one agent class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClassSettings {
    /// What the digest covers.
    pub digest: DigestOf,
    /// Maximum delivery attempts per command before the agent halts.
    pub max_attempts: u32,
    /// Whether every in-doubt command may be redelivered.
    #[serde(default, skip_serializing_if = "is_false")]
    pub idempotent: bool,
    /// Per-request idempotency, in the order of the engine's rules. The first match wins. Empty if no rule is
    /// idempotent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub idempotent_rules: Vec<IdempotentRule>,
    /// How the outcomes of replicated requests are treated, in the order of the engine's rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<OutcomeRule>,
    /// Statuses that are outcomes of any command, although they would otherwise be retried.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub final_statuses: Vec<u16>,
    /// The digest starts over wherever this increases. It never decreases.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub digest_generation: u64,
    /// Further settings. Needs [`DETERMINISTIC_LEVEL`].
    #[serde(default, skip_serializing_if = "ClassExtensions::is_empty")]
    pub extensions: ClassExtensions,
}

/// The settings of a class that can grow without changing [`ClassSettings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ClassExtensions {
    /// Set if commands carry their time and entropy to a [hook](crate::hook).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deterministic: Option<HookSettings>,
    /// For each of [`ClassSettings::rules`], the JSON pointers that the digest leaves out. Empty if no rule has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub digest_ignore: Vec<Vec<String>>,
    /// The upstreams whose responses to a command's calls are recorded in the log. Needs [`RECORDING_LEVEL`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<String>,
    /// The recorded upstreams to which the hook sends a command's calls by their URL. Needs [`ROUTES_LEVEL`], and applies
    /// to commands whose generator has [`Routes`](crate::hook::Capability::Routes).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub routed: Routes,
    /// The recorded upstreams whose streamed responses are recorded in pieces. Needs [`STREAMED_CALLS_LEVEL`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub streamed: Vec<String>,
    /// See [`EngineSettings`]. Needs [`SCHEDULES_LEVEL`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
    /// See [`EngineSettings`]. Needs [`READ_ONLY_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// Commands are delivered without their [invalid attributes](crate::validity). Needs [`ATTRIBUTES_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub omit_invalid_attributes: bool,
    /// Digests and state hashes cover JSON with [sorted fields](crate::json_order). Needs [`FIELD_ORDER_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub ignore_field_order: bool,
    /// The JSON pointers that state hashes leave out. Needs [`STATE_IGNORE_LEVEL`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub state_ignore: Vec<String>,
    /// The [paths](crate::file_state::exclusion_error) in the volume that snapshots and hashes of files leave out. Needs
    /// [`BLOCKS_LEVEL`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshot_exclude: Vec<String>,
    /// Only the [active revision](crate::rollout) applies commands. Needs [`HANDOVER_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub handover: bool,
    /// No agent applies a later entry until one has stored the snapshot from which all others start. Only a log's first
    /// settings have this. Needs [`ORIGIN_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub awaits_origin: bool,
    /// Set if commands with different [keys](crate::key) overlap. Needs [`CONCURRENCY_LEVEL`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<Concurrency>,
    /// The subscriptions to this class's events, by name. Needs [`SUBSCRIPTIONS_LEVEL`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subscriptions: BTreeMap<String, Subscription>,
    /// Set if the class does not receive every command. Needs [`CLASSES_LEVEL`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive: Option<Receive>,
    /// The class starts empty at the settings entry that adds it, unless that is the log's first. Needs [`CLASSES_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub starts_now: bool,
    /// See [`EngineSettings`]. Needs [`IMPORT_MARK_LEVEL`].
    #[serde(skip_serializing_if = "is_false")]
    pub imports: bool,
    /// See [`EngineSettings`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<Origin>>,
}

impl ClassExtensions {
    /// The pointers that a hash of the volume's files leaves out. For a response, only [`Self::state_ignore`] applies.
    #[must_use]
    pub fn unhashed(&self) -> Vec<String> {
        self.state_ignore.iter().chain(&self.snapshot_exclude).cloned().collect()
    }

    /// Returns whether every setting has its default.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// How the commands of a deterministic class get their entropy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HookSettings {
    /// See [`crate::hook::is_valid_generator`].
    pub generator: u32,
    /// The requests whose handlers nothing waits for after the response. Needs [`crate::hook::GENERATOR_5`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<ReceiveRule>,
    /// Always set in the log. See [`Settings::with_new_key`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<EntropyKey>,
}

impl Default for HookSettings {
    fn default() -> Self {
        Self { generator: crate::hook::GENERATOR, detached: Vec::new(), key: None }
    }
}

impl ClassSettings {
    /// These settings without the fields that the protocol `level` does not have.
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        self.extensions.read_only &= level >= READ_ONLY_LEVEL;
        self.extensions.omit_invalid_attributes &= level >= ATTRIBUTES_LEVEL;
        self.extensions.ignore_field_order &= level >= FIELD_ORDER_LEVEL;
        self.extensions.imports &= level >= IMPORT_MARK_LEVEL;
        self.extensions.handover &= level >= HANDOVER_LEVEL;
        self.extensions.awaits_origin &= level >= ORIGIN_LEVEL;
        for subscription in self.extensions.subscriptions.values_mut() {
            subscription.any_spelling &= level >= SPELLINGS_LEVEL;
        }
        if let Some(receive) = &mut self.extensions.receive {
            receive.any_spelling &= level >= SPELLINGS_LEVEL;
        }
        if let Some(concurrency) = &mut self.extensions.concurrency {
            concurrency.any_script &= level >= SCRIPTS_LEVEL;
            if level < HIGH_CONCURRENCY_LEVEL {
                concurrency.limit = concurrency.limit.min(BASE_CONCURRENCY);
            }
        }
        if let Some(hook) = &mut self.extensions.deterministic
            && level < crate::hook::GENERATOR_5_LEVEL
        {
            hook.detached.clear();
        }
        if level < ROUTES_LEVEL {
            self.extensions.routed.clear();
        }
        if level < STREAMED_CALLS_LEVEL {
            self.extensions.streamed.clear();
        }
        if level < BLOCKS_LEVEL {
            self.extensions.snapshot_exclude.clear();
        }
        if level < SUBSCRIPTIONS_LEVEL {
            self.extensions.subscriptions.clear();
        }
        if level < CLASSES_LEVEL {
            self.extensions.receive = None;
            self.extensions.starts_now = false;
        }
        if level < CONCURRENCY_LEVEL {
            self.extensions.concurrency = None;
        }
        if level < STATE_IGNORE_LEVEL {
            self.extensions.state_ignore.clear();
        }
        if level < RECORDING_LEVEL {
            self.extensions.recorded.clear();
        }
        if level < SCHEDULES_LEVEL {
            self.extensions.schedules.clear();
        }
        if level < DETERMINISTIC_LEVEL {
            self.extensions = ClassExtensions::default();
        }
        if level >= RULES_LEVEL {
            return self;
        }
        Self { rules: Vec::new(), final_statuses: Vec::new(), digest_generation: 0, ..self }
    }
}

/// How the outcomes of matching requests are treated. The first match wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OutcomeRule {
    /// HTTP methods.
    pub methods: Vec<String>,
    /// Path prefix. See [`crate::pattern`].
    pub path_prefix: String,
    /// What the digest covers. `None` means [`ClassSettings::digest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<DigestOf>,
    /// Statuses that are outcomes, although they would otherwise be retried.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub final_statuses: Vec<u16>,
}

/// Whether matching requests may be redelivered. A non-idempotent rule overrides later rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdempotentRule {
    /// HTTP methods, in upper case.
    pub methods: Vec<String>,
    /// Path prefix, matched at a segment boundary.
    pub path_prefix: String,
    /// Whether matching requests are idempotent.
    pub idempotent: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

impl Default for ClassSettings {
    fn default() -> Self {
        Self {
            digest: DigestOf::Outcome,
            max_attempts: 8,
            idempotent: false,
            idempotent_rules: Vec::new(),
            rules: Vec::new(),
            final_statuses: Vec::new(),
            digest_generation: 0,
            extensions: ClassExtensions::default(),
        }
    }
}

/// The part of each outcome that the digest covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DigestOf {
    /// Status code and body.
    #[default]
    Outcome,
    /// Status code only. For applications whose bodies contain a pod name or a timestamp.
    Status,
    /// Agents are not compared.
    None,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_engines_settings_leaves_the_others_where_they_are_stored() {
        let mut classes = [ClassSettings::default(), ClassSettings::default()];
        let schedules = BTreeMap::from([("expire".to_owned(), Schedule::default())]);
        let engine = EngineSettings { schedules, read_only: true, ..EngineSettings::default() };
        engine.clone().encode(classes.iter_mut().rev());
        assert_eq!(EngineSettings::decode(classes.iter()), engine);
        EngineSettings { read_only: false, imports: true, ..engine }.encode(classes.iter_mut());
        let stored = classes
            .map(|class| class.extensions)
            .map(|extensions| (extensions.schedules.len(), extensions.read_only, extensions.imports));
        assert_eq!(stored, [(0, false, true), (1, false, true)]);
    }
}
