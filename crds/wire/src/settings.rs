//! Settings that affect how replicas apply entries. They are stored in the log so that every replica switches
//! at the same position. [`crate::level`] says what their protocol level changes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::OLDEST_WRITTEN_LEVEL;
use crate::code::CodeSettings;
use crate::entropy::EntropyKey;
use crate::hook::Capability;
use crate::hook::direct::DirectAddresses;
use crate::hook::route::Routes;
use crate::key::Concurrency;
use crate::level::LogCapability;
use crate::origin::Origin;
use crate::position::{EngineName, Position};
use crate::receive::{Receive, ReceiveRule};
use crate::schedule::Schedule;
use crate::subscription::Subscription;

/// The protocol level of a log whose settings have no [`Settings::level`].
pub const BASE_LEVEL: u32 = 2;

/// The value of a `settings` control entry.
///
/// Unknown fields are rejected, because a replica that ignored one could diverge from its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Enables totals records. Needs [`LogCapability::Totals`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<TotalsSettings>,
    /// Makes the outcomes of later commands into events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<EventSettings>,
    /// The seed of the values that applications draw at [start-up](crate::hook#the-start-up-seed). Every entry has a new
    /// one from [`LogCapability::StartupSeed`] on, but a replica keeps that of the log's first settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub startup_seed: Option<EntropyKey>,
    /// Deduplication limits.
    pub dedup: Dedup,
    /// Per-class settings, by class name.
    pub classes: BTreeMap<String, ClassSettings>,
}

impl Settings {
    /// The log's protocol level.
    pub fn level(&self) -> u32 {
        self.level.unwrap_or(BASE_LEVEL)
    }

    /// The lowest level at which these settings are written: their own, but at least [`OLDEST_WRITTEN_LEVEL`].
    pub fn lowest_written_level(&self) -> u32 {
        self.level().max(OLDEST_WRITTEN_LEVEL)
    }

    /// Whether the log's protocol level has `capability`.
    pub fn has(&self, capability: LogCapability) -> bool {
        capability.is_in(self.level())
    }

    /// The generator of `class`, if it is deterministic.
    pub fn generator(&self, class: &str) -> Option<u32> {
        Some(self.classes.get(class)?.extensions.deterministic.as_ref()?.generator)
    }

    /// The settings for totals records, if the log accepts them.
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
    pub fn is_read_only(&self) -> bool {
        self.has(LogCapability::ReadOnly) && self.classes.values().any(|class| class.extensions.read_only)
    }

    /// Where the log's earlier entries came from, if they were imported.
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

    /// The first position of the deduplication window at `position`, if `uncounted` entries in it do not count.
    pub fn window_start(&self, position: Position, uncounted: u64) -> Position {
        let length = self.dedup.window.saturating_add(uncounted);
        match self.origin() {
            Some(origin) => origin.count_back(position, length),
            None => Position(position.0.saturating_sub(length)),
        }
    }

    /// These settings as they are appended: with a new entropy key, which all deterministic classes share, and a seed.
    #[must_use]
    pub fn with_new_key(mut self) -> Self {
        self.startup_seed = self.has(LogCapability::StartupSeed).then(EntropyKey::random);
        let mut key = None;
        for hook in self.classes.values_mut().filter_map(|class| class.extensions.deterministic.as_mut()) {
            hook.key = Some(key.get_or_insert_with(EntropyKey::random).clone());
        }
        self
    }

    /// These settings as they are shown, and compared with a spec: without the entropy key and the seed.
    #[must_use]
    pub fn without_key(mut self) -> Self {
        self.startup_seed = None;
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

/// The settings that apply to every class. The log stores them in [`ClassExtensions`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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
    /// Further settings.
    #[serde(default, skip_serializing_if = "ClassExtensions::is_empty")]
    pub extensions: ClassExtensions,
}

/// The settings of a class that the log stores under the key `extensions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClassExtensions {
    /// Set if commands carry their time and entropy to a [hook](crate::hook).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deterministic: Option<HookSettings>,
    /// For each of [`ClassSettings::rules`], the JSON pointers that the digest leaves out. Empty if no rule has any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub digest_ignore: Vec<Vec<String>>,
    /// The upstreams whose responses to a command's calls are recorded in the log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recorded: Vec<String>,
    /// The recorded upstreams to which the hook sends a command's calls by their URL. It applies to commands whose
    /// generator has [`Routes`](crate::hook::Capability::Routes).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub routed: Routes,
    /// The recorded upstreams whose streamed responses are recorded in pieces.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub streamed: Vec<String>,
    /// See [`EngineSettings`]. Needs [`LogCapability::Schedules`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub schedules: BTreeMap<String, Schedule>,
    /// See [`EngineSettings`]. Needs [`LogCapability::ReadOnly`].
    #[serde(skip_serializing_if = "is_false")]
    pub read_only: bool,
    /// Commands are delivered without their [invalid attributes](crate::validity).
    #[serde(skip_serializing_if = "is_false")]
    pub omit_invalid_attributes: bool,
    /// Digests and state hashes cover JSON with [sorted fields](crate::json_order).
    #[serde(skip_serializing_if = "is_false")]
    pub ignore_field_order: bool,
    /// The JSON pointers that state hashes leave out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub state_ignore: Vec<String>,
    /// The [paths](crate::file_state::exclusion_error) in the volume that snapshots and hashes of files leave out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshot_exclude: Vec<String>,
    /// Only the [active revision](crate::rollout) applies commands.
    #[serde(skip_serializing_if = "is_false")]
    pub handover: bool,
    /// Set if other code must not replay the class's commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<Box<CodeSettings>>,
    /// No agent applies a later entry until one has stored the snapshot from which all others start. Only a log's first
    /// settings have this.
    #[serde(skip_serializing_if = "is_false")]
    pub awaits_origin: bool,
    /// Set if commands with different [keys](crate::key) overlap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<Concurrency>,
    /// The subscriptions to this class's events, by name. Needs [`LogCapability::Subscriptions`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subscriptions: BTreeMap<String, Subscription>,
    /// Set if the class does not receive every command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receive: Option<Receive>,
    /// The class starts empty at the settings entry that adds it, unless that is the log's first.
    #[serde(skip_serializing_if = "is_false")]
    pub starts_now: bool,
    /// See [`EngineSettings`].
    #[serde(skip_serializing_if = "is_false")]
    pub imports: bool,
    /// See [`EngineSettings`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<Origin>>,
}

impl ClassExtensions {
    /// The pointers that a hash of the volume's files leaves out. For a response, only [`Self::state_ignore`] applies.
    pub fn unhashed(&self) -> Vec<String> {
        self.state_ignore.iter().chain(&self.snapshot_exclude).cloned().collect()
    }

    /// Returns whether a command may make recorded calls.
    pub fn records_calls(&self) -> bool {
        !self.recorded.is_empty()
            || self.deterministic.as_ref().is_some_and(|hook| Capability::AllCalls.is_in(hook.generator))
    }

    /// Returns whether every setting has its default.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// How the commands of a deterministic class get their entropy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HookSettings {
    /// See [`crate::hook::is_valid_generator`].
    pub generator: u32,
    /// The requests whose handlers nothing waits for after the response. Needs [`crate::hook::GENERATOR_5`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub detached: Vec<ReceiveRule>,
    /// Needs [`Capability::AllCalls`].
    #[serde(default, skip_serializing_if = "DirectAddresses::is_empty")]
    pub direct: DirectAddresses,
    /// Always set in the log. See [`Settings::with_new_key`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<EntropyKey>,
}

impl Default for HookSettings {
    fn default() -> Self {
        Self {
            generator: crate::hook::GENERATOR,
            detached: Vec::new(),
            direct: DirectAddresses::default(),
            key: None,
        }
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
