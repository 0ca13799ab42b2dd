//! Renders the sidecars' configuration with the operator's code, and writes it to the agents' directories.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use decree_crds::{DecisionEngine, DecisionEngineSpec};
use decree_operator::model::credentials::Data;
use decree_operator::model::local_api;
use decree_operator::model::sidecar_config::options;
use decree_operator::model::sidecar_config::{self, Log};
use decree_operator::model::snapshot_locations::StoredLocations;
use decree_operator::model::spec::Engine;
use decree_operator::model::validate::validate;
use decree_wire::command::{Command, Request};
use decree_wire::document::backtest::{Backtest, LiveCalls};
use decree_wire::document::group::{Fixed, FixedMember, Group, IdentityFiles};
use decree_wire::document::import::Import;
use decree_wire::document::skips::Place;
use decree_wire::document::snapshots::Source;
use decree_wire::document::{self, Document};
use decree_wire::entropy::EntropyKey;
use decree_wire::group::Durability;
use decree_wire::hook::route::is_same_origin;
use decree_wire::hook::{Capability, Runtime};
use decree_wire::identity::Peer;
use decree_wire::position::{Incarnation, Position};
use decree_wire::rollout::{Rollout, StateSharing};
use decree_wire::settings::{ClassSettings, Settings};

use super::agent::Agent;
use super::certificates::Authority;
use super::program::Program;
use super::sessions::Sessions;
use super::spec::LocalSpec;
use super::state::{Saved, remove_dir, write};
use super::upstream::LocalUpstream;
use crate::client::sidecar::entry::Entry;

/// The CA certificate, the agent's certificate and its key.
const IDENTITY_FILES: [&str; 3] = ["peers-ca.crt", "peer.crt", "peer.key"];
/// What a drain takes besides the final snapshot.
const DRAIN_TIME: Duration = Duration::from_secs(10);
/// How much history `--check-replay` keeps, and how many of the newest snapshots.
const CHECKED_HISTORY: Duration = Duration::from_secs(24 * 3600);
const CHECKED_SNAPSHOTS: u32 = 3;

#[derive(Debug)]
pub(super) struct Configuration {
    document: Document,
    /// What the run has asked of each class so far, by its name.
    requests: RefCell<BTreeMap<String, Requests>>,
    /// How the configuration differs from the manifests.
    pub(super) notice: Option<String>,
    files: Data,
    /// One for each of [`LocalSpec::classes`].
    pub(super) launches: Vec<Launch>,
}

#[derive(Debug, Default)]
struct Requests {
    wanted: Option<u64>,
    sharing: Option<StateSharing>,
}

/// What a pod template and injection would say about the agents of a class.
#[derive(Debug)]
pub(super) struct Launch {
    pub(super) class: String,
    pub(super) settings: ClassSettings,
    pub(super) program: Program,
    pub(super) apply_path: Option<String>,
    pub(super) apply_batch: Option<String>,
    /// Whether the application's files are its snapshot.
    pub(super) has_volume: bool,
    /// Whether restoring a snapshot differs from delivering every command again.
    pub(super) has_snapshot_source: bool,
    pub(super) has_state_check: bool,
    /// Whether that check compares the application's files.
    pub(super) compares_files: bool,
    /// The configured interval of that comparison.
    pub(super) file_check_ms: Option<u64>,
    /// The engine's upstreams, each with whether its calls are recorded.
    pub(super) upstreams: BTreeMap<String, bool>,
    pub(super) version: u32,
    pub(super) hook: Option<Runtime>,
    pub(super) environment: Vec<(String, String)>,
    /// The number of agents that run the program. Any other is a spare.
    pub(super) copies: usize,
    /// Set if the class has handovers.
    pub(super) rollout: Option<Rollout>,
    /// The subscriptions whose events the class receives, each with its path.
    pub(super) incoming: BTreeMap<String, Option<String>>,
    /// Whether commands carry the client's cookies.
    pub(super) stores_cookies: bool,
    /// What the front has seen of those cookies.
    pub(super) sessions: Sessions,
}

impl Launch {
    pub(super) fn has_keys(&self) -> bool {
        self.settings.extensions.concurrency.is_some()
    }

    /// Whether the hook keeps requests from a new worker process.
    pub(super) fn has_process_check(&self) -> bool {
        self.settings
            .extensions
            .deterministic
            .as_ref()
            .is_some_and(|hook| Capability::Handlers.is_in(hook.generator))
    }

    /// The parts of `entry` by which the class's rules match it. `None` unless it is a command, or an event for this class.
    pub(super) fn command(&self, entry: &Entry) -> Option<Command> {
        let mut command = (entry.id.is_some() && !entry.is_control()).then(|| entry.command())?;
        if let Some(name) = entry.subscription() {
            let post = |target| Request { method: "POST".into(), target, headers: Vec::new() };
            command.request = self.incoming.get(name)?.clone().map(post);
        }
        Some(command)
    }

    pub(super) fn handover_timeout(&self) -> Duration {
        Duration::from_millis(self.rollout.as_ref().map_or(0, |rollout| rollout.timeout_ms))
    }

    /// How long the sidecars of a class with handovers may take to drain.
    pub(super) fn termination_grace(&self) -> Duration {
        self.handover_timeout() + DRAIN_TIME
    }
}

impl Configuration {
    pub(super) fn render(
        spec: &LocalSpec,
        saved: &Saved,
        agents: &[Agent],
        upstreams: &[LocalUpstream],
    ) -> Result<Self> {
        let mut object = spec.engine.clone();
        let mut files = spec.files()?;
        local_api::add_token(None, &mut files);
        let stand_ins = replace_urls(&mut object, spec, upstreams);
        let mut engine = validate(&object).map_err(|problem| anyhow!(problem.message))?;
        for upstream in &mut engine.features.upstreams {
            if let Some(url) = stand_ins.get(&upstream.name) {
                upstream.url.clone_from(url);
            }
        }
        let log = Log::Group(Box::new(group(spec, &engine, saved, agents)));
        let mut document = sidecar_config::render(&object, &engine, &saved.id, log);
        let place =
            |position: &u64| Place { log: Incarnation(saved.id.clone()), position: Position(*position) };
        document.skips.skipped = saved.skipped.iter().map(place).collect();
        document.restrict_local_api = object.spec.restrict_local_api;
        // The spec decides that, in `await_first_copies`.
        document.each_pod = object.spec.agents.iter().map(|agent| agent.class.clone()).collect();
        document.stand_ins = stand_ins.into_keys().collect();
        for rollout in document.rollouts.values_mut() {
            rollout.stores_origin = true;
        }
        for (position, classes) in &saved.unaffected {
            for class in classes {
                document.unaffected_by_skips.insert(class, &place(position));
            }
        }
        // The annotation's position is one in a cluster's log.
        document.accept_replay = saved.accepted_replay.map(Position);
        document.import = saved
            .import
            .as_ref()
            .map(|saved| Import { first_position: Some(saved.first_position), ..Import::default() });
        let notice = keep_snapshots(agents, &mut document, &mut files)?;
        let sources = document.features.snapshots.as_ref().map(|snapshots| &snapshots.sources);
        let variables = object.spec.sidecar.env.iter();
        let mut launches = Vec::new();
        for ((local, class), validated) in spec.classes.iter().zip(&object.spec.agents).zip(&engine.classes) {
            let incoming = object
                .spec
                .subscriptions
                .iter()
                .filter(|subscription| subscription.to.class.as_ref() == Some(&local.name));
            launches.push(Launch {
                class: local.name.clone(),
                settings: validated.settings.clone(),
                program: local.program.clone(),
                apply_path: class.apply.as_ref().map(|apply| apply.path.clone()),
                apply_batch: validated.batch.map(|batch| batch.to_string()),
                has_volume: sources.and_then(|all| all.get(&local.name)) == Some(&Source::Volume {}),
                has_snapshot_source: sources
                    .and_then(|all| all.get(&local.name))
                    .is_some_and(replaces_commands),
                upstreams: object
                    .spec
                    .upstreams
                    .iter()
                    .map(|upstream| (upstream.name.clone(), upstream.record))
                    .collect(),
                has_state_check: class.app.state_check.is_some() || class.app.volume_check.is_some(),
                compares_files: class.app.volume_check.is_some(),
                file_check_ms: document.file_checks.get(&local.name).copied(),
                version: engine.version.unwrap_or(1),
                hook: class.app.deterministic.as_ref().map(|hook| hook.runtime.into()),
                environment: variables
                    .clone()
                    .map(|variable| (variable.name.clone(), variable.value.clone()))
                    .collect(),
                incoming: incoming
                    .map(|subscription| (subscription.name.clone(), subscription.to.path.clone()))
                    .collect(),
                stores_cookies: document.proxies.get(&local.name).is_some_and(|proxy| proxy.stores("cookie")),
                sessions: Sessions::default(),
                copies: local.copies.into(),
                rollout: document.rollouts.get(&local.name).cloned(),
            });
        }
        Ok(Self { document, requests: RefCell::default(), notice, files, launches })
    }

    /// Makes the sidecar write its outcomes to `file`, and accept any difference from the imported history. `key` is
    /// for an export that has no entropy key of its own.
    pub(super) fn set_backtest(
        &mut self,
        file: &Path,
        key: &EntropyKey,
        live_calls: Option<LiveCalls>,
        whole_outcome: Option<Position>,
    ) {
        self.document.whole_outcome = whole_outcome;
        self.document.live_calls = live_calls;
        let backtest = |launch: &Launch| Backtest { file: file.into(), class: launch.settings.clone() };
        self.document.backtest = self.launches.first().map(backtest);
        self.document.accept_replay = self.document.import.as_ref().and_then(|import| import.first_position);
        let fixed = self.document.group.iter_mut().flat_map(|group| &mut group.fixed);
        let classes = fixed.flat_map(|fixed| fixed.settings.classes.values_mut());
        for hook in classes.filter_map(|class| class.extensions.deterministic.as_mut()) {
            hook.key = Some(key.clone());
        }
    }

    /// Keeps the log and the snapshots from which the replay check rebuilds a copy.
    pub(super) fn retain_history(&mut self) {
        if let Some(snapshots) = &mut self.document.features.snapshots {
            snapshots.keep = snapshots.keep.max(CHECKED_SNAPSHOTS);
            // A longer period could exceed the time limit.
            if self.document.erase_after_ms.is_none() {
                self.document.retain_ms =
                    self.document.retain_ms.max(Some(CHECKED_HISTORY.as_millis() as u64));
            }
        }
    }

    /// The settings that the leader appends to the log, unless it has them.
    pub(super) fn settings(&self) -> Option<&Settings> {
        Some(&self.document.group.as_ref()?.fixed.as_ref()?.settings)
    }

    /// Tells the `agents` of a class which revision should be active. Its number is also the generation.
    pub(super) fn set_wanted(&self, launch: &Launch, agents: &[Agent], revision: Option<u64>) -> Result<()> {
        self.update(launch, agents, |requests| requests.wanted = revision)
    }

    /// Gives the `agents` of a class a request for a resync, or withdraws it.
    pub(super) fn set_sharing(
        &self,
        launch: &Launch,
        agents: &[Agent],
        sharing: Option<StateSharing>,
    ) -> Result<()> {
        self.update(launch, agents, |requests| requests.sharing = sharing)
    }

    /// Applies `rollout.initialState`. The leader ignores that if the log already has settings.
    pub(super) fn await_first_copies(&mut self, spec: &DecisionEngineSpec) {
        if let Some(fixed) = self.document.group.as_mut().and_then(|group| group.fixed.as_mut()) {
            options::await_first_pods(spec, &mut fixed.settings);
        }
    }

    fn update(&self, launch: &Launch, agents: &[Agent], change: impl FnOnce(&mut Requests)) -> Result<()> {
        let mut all = self.requests.borrow_mut();
        let requests = all.entry(launch.class.clone()).or_default();
        change(requests);
        let mut document = self.document.clone();
        if let Some((rollout, revision)) = document.rollouts.get_mut(&launch.class).zip(requests.wanted) {
            rollout.wanted = Some(revision.to_string());
            rollout.generation = revision;
        }
        document
            .state_sharing
            .extend(requests.sharing.clone().map(|sharing| (launch.class.clone(), sharing)));
        for agent in agents {
            write(&agent.config_dir(), document::FILE, &self.for_agent(agent, document.clone())?)
                .with_context(|| format!("cannot write the configuration of {}", agent.name))?;
        }
        Ok(())
    }

    fn for_agent(&self, agent: &Agent, mut document: Document) -> Result<serde_json::Value> {
        document.order_file = agent.order_file();
        // Only if the other copies have no pin can its effect on a command show as a difference.
        document.pins_any_size = document.pin_sqlite.contains(&agent.class) && agent.name.ends_with("-0");
        document.restore_before = agent.restore_before.get().map(Position);
        Ok(serde_json::to_value(document)?)
    }

    /// Replaces each agent's configuration directory.
    pub(super) fn install(&self, agents: &[Agent]) -> Result<()> {
        let authority = Authority::new()?;
        let Document { engine, cluster, .. } = &self.document;
        for agent in agents {
            let peer = Peer {
                cluster: cluster.clone(),
                namespace: engine.namespace.clone(),
                engine: engine.name.clone(),
                pod: agent.name.clone(),
                uid: agent.name.clone(),
            };
            let mut files = self.files.clone();
            let directory = agent.config_dir();
            files.extend(
                IDENTITY_FILES.map(String::from).into_iter().zip(authority.issue(&peer)?.map(Vec::from)),
            );
            let whole = self.for_agent(agent, self.document.clone())?;
            files.insert(document::FILE.into(), serde_json::to_vec_pretty(&whole)?);
            remove_dir(&directory)?;
            std::fs::create_dir(&directory)?;
            for (name, bytes) in files {
                let path = directory.join(name);
                let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
                let written = file.and_then(|mut file| file.write_all(&bytes));
                written.with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        Ok(())
    }
}

/// Points the upstreams of `engine` to their local replacements. Returns those that validation would refuse instead,
/// because they have another origin than their `matchUrl`.
fn replace_urls(
    engine: &mut DecisionEngine,
    spec: &LocalSpec,
    programs: &[LocalUpstream],
) -> BTreeMap<String, String> {
    let mut stand_ins = BTreeMap::new();
    for upstream in &mut engine.spec.upstreams {
        let mut url = spec.stand_ins.get(&upstream.name).unwrap_or(&upstream.url).clone();
        if let Some(program) = programs.iter().find(|program| program.name == upstream.name) {
            url = program.replace_origin(&url);
        }
        upstream.url = match upstream.match_url.clone() {
            Some(prefix) if !is_same_origin(&prefix, &url) => {
                stand_ins.insert(upstream.name.clone(), url);
                prefix
            }
            _ => url,
        };
    }
    stand_ins
}

fn replaces_commands(source: &Source) -> bool {
    match source {
        Source::Http { .. } | Source::Volume {} => true,
        Source::Commands { rules } => rules.iter().any(|rule| rule.compact),
    }
}

/// Keeps the last run's snapshots reachable, because they may have replaced the start of the log. Returns a note if
/// that overrides the manifests.
fn keep_snapshots(agents: &[Agent], document: &mut Document, files: &mut Data) -> Result<Option<String>> {
    let mut stored = Data::new();
    for entry in agents.iter().take(1).flat_map(|agent| agent.config_dir().read_dir()).flatten() {
        let entry = entry?;
        stored.insert(entry.file_name().to_string_lossy().into(), std::fs::read(entry.path())?);
    }
    let stored = StoredLocations::read(stored);
    let snapshots = &mut document.features.snapshots;
    let is_removed = snapshots.is_none();
    if is_removed {
        *snapshots = stored.keep_settings(files);
    }
    let Some(current) = snapshots else { return Ok(None) };
    document.previous_buckets = stored.previous_buckets(current, files);
    Ok(is_removed.then(|| {
        let location = current.location();
        format!("the snapshots in {location} stay in use, because the log may need them; --reset starts without them")
    }))
}

fn group(spec: &LocalSpec, engine: &Engine, saved: &Saved, agents: &[Agent]) -> Group {
    let milliseconds = |duration: kube::core::Duration| Duration::from(duration).as_millis() as u64;
    let member = |agent: &Agent| FixedMember { pod: agent.name.clone(), address: agent.peers.to_string() };
    let [authorities, certificate, key] = IDENTITY_FILES.map(String::from);
    let settings = Settings { version: engine.version, ..engine.settings(&saved.id) };
    Group {
        name: saved.engine.clone(),
        election_timeout_ms: milliseconds(spec.group.election_timeout),
        heartbeat_interval_ms: milliseconds(spec.group.heartbeat_interval),
        identity: Some(IdentityFiles { authorities, certificate, key }),
        fixed: Some(Fixed {
            incarnation: Incarnation(saved.id.clone()),
            members: agents.iter().map(member).collect(),
            settings,
            update_settings: true,
            durability: Durability::Quorum,
        }),
        ..Group::default()
    }
}
