//! The state directory: its lock, and what must stay the same across runs.
//!
//! ```text
//!   decree.json      the group's identity, peer ports, export, skipped commands and accepted differences
//!   progress.json    how far each agent got, which decides on --skip
//!   revision.json    the number of the last revision that was started
//!   code.json        the code that applied each class's commands, and what to do when it changes
//!   resync.json      a request of `decree resync` that the run has not taken yet
//!   shared.json      the data files that the copies have shared, which forbid a replay
//!   spec.json        the part of the engine's spec that an export carries
//!   flags.json       the flags of the last run, for `decree init --from-dev`
//!   agents.json      the running agents' addresses and process IDs
//!   upstreams.json   the same for the programs of --run-upstream
//!   agent-N/         the sidecar's configuration and log, and the application's files; CLASS-N/ with several classes
//! ```

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use decree_sidecar::backup::Summary;
use decree_wire::hook::DEFAULT_GENERATOR;
use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

use super::options::Options;
use super::ports::Ports;
use super::progress::Progress;
use super::spec::LocalSpec;
use crate::util::input::read_json;

mod migrate;
#[cfg(test)]
mod tests;

const SAVED: &str = "decree.json";
const PROGRESS: &str = "progress.json";
/// Format 2 adds the origin of each agent's revision, and 3 the commands that finished out of order.
const PROGRESS_FORMAT: u32 = 4;
const REVISION: &str = "revision.json";
const REVISION_FORMAT: u32 = 1;
const SHARED: &str = "shared.json";
const SHARED_FORMAT: u32 = 1;
const SPEC: &str = "spec.json";
const AGENTS: &str = "agents.json";
const UPSTREAMS: &str = "upstreams.json";

#[derive(Debug)]
pub(super) struct StateDir {
    root: PathBuf,
    pub(super) saved: Saved,
    pub(super) is_new: bool,
    progress: RefCell<Progress>,
    _lock: File,
}

#[derive(Serialize, Deserialize)]
struct SavedProgress {
    format: u32,
    /// The [`Saved::id`] of the log that it describes.
    id: String,
    progress: Progress,
}

#[derive(Serialize, Deserialize)]
struct SavedRevision {
    format: u32,
    last: u64,
}

#[derive(Serialize, Deserialize)]
struct SavedShared {
    format: u32,
    /// The [`Saved::id`] of the log that it describes.
    id: String,
    files: BTreeSet<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Saved {
    format: u64,
    /// Random. It serves as the namespace too, which keeps the run's Redis keys and S3 objects apart from those of
    /// a cluster with the same manifests.
    pub(super) id: String,
    /// The log records these two names, so those of the first run stay.
    pub(super) engine: String,
    pub(super) class: String,
    /// The number of agents of each class, if there are several. `class` is then one of them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    classes: BTreeMap<String, u8>,
    /// `class` was the only class at first, so its agents keep the names `agent-N`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_alone: bool,
    /// One for each agent. The log records them too.
    pub(super) peer_ports: Vec<u16>,
    pub(super) skipped: BTreeSet<u64>,
    /// The classes that do not receive a skipped command, by its position.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unaffected: BTreeMap<u64, Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) accepted_replay: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) import: Option<SavedImport>,
    /// The generator of a class that has none in the log yet.
    pub(super) generator: u32,
    pub(super) defaults: Defaults,
}

/// What a class does unless its manifest or a flag decides it. The first run on a log fixes these.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Defaults {
    /// A class with a snapshot volume compares its files.
    pub(super) compare_files: bool,
    /// A class with `replicate` gives clients their own writes.
    pub(super) read_your_writes: bool,
}

/// The export from which the log starts.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SavedImport {
    id: String,
    pub(super) first_position: Position,
    /// Whether all of it is in the log.
    complete: Cell<bool>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) subscriptions_resumed: bool,
}

impl StateDir {
    pub(super) fn open(
        options: &Options,
        spec: &LocalSpec,
        export: Option<&Summary>,
        ports: &mut Ports,
    ) -> Result<Self> {
        let mut open = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&options.state_dir)?;
            let root = options.state_dir.canonicalize()?;
            let lock = File::open(&root)?;
            ensure!(
                lock.try_lock().is_ok(),
                "another decree dev is using it. Stop that, or pass another --state-dir."
            );
            let found = read(&root, options.reset)?;
            let is_new = found.is_none();
            let mut saved = found.map_or_else(|| Saved::new(spec, export, ports), Ok)?;
            saved.ensure_same_export(export)?;
            saved.add_classes(spec, ports)?;
            saved.add_spares(spec, ports)?;
            saved.ensure_same_agents(spec)?;
            saved.update(options, is_new)?;
            // A backtest has an export but no --from, and may cross handovers.
            if is_new
                && options.from.is_some()
                && let Some(export) = export
            {
                let classes: Vec<_> = spec.classes.iter().map(|class| class.name.clone()).collect();
                export.check_revisions(&classes, options.accept_replay.map(Position))?;
            }
            write(&root, SAVED, &saved)?;
            fs::write(root.join(".gitignore"), "*\n")?;
            let progress = read_progress(&root, &saved).unwrap_or_default().into();
            Ok(Self { root, saved, is_new, progress, _lock: lock })
        };
        open().with_context(|| format!("cannot use the state directory {}", options.state_dir.display()))
    }

    /// Adds `skips` to the skipped commands, unless one is refused, and returns warnings about them.
    pub(super) fn start_run(&mut self, skips: &[u64]) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for &position in skips {
            if !self.saved.skipped.contains(&position) {
                warnings.extend(self.permit_skip(position)?);
                self.saved.add_skip(position, self.progress.get_mut().unaffected_by(position));
            }
        }
        self.progress.get_mut().start_run();
        write(&self.root, SAVED, &self.saved).with_context(|| format!("cannot write {SAVED}"))?;
        Ok(warnings)
    }

    /// Whether the next run would accept `--skip` for `position`, as things stand.
    pub(super) fn may_skip(&self, position: u64) -> bool {
        self.permit_skip(position).is_ok()
    }

    fn permit_skip(&self, position: u64) -> Result<Option<String>> {
        let is_imported = self.saved.import.as_ref().is_some_and(|import| position < import.first_position.0);
        self.progress.borrow().permit_skip(position, self.saved.skipped.len(), is_imported)
    }

    pub(super) fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    /// Stores `progress` if it has changed. That is too frequent for a sync, and a lost file only refuses skips.
    pub(super) fn save_progress(&self, progress: Progress) -> Result<()> {
        if self.progress.replace(progress.clone()) == progress {
            return Ok(());
        }
        let saved = SavedProgress { format: PROGRESS_FORMAT, id: self.saved.id.clone(), progress };
        let path = self.root.join(PROGRESS);
        let temporary = path.with_added_extension("new");
        let written =
            fs::write(&temporary, serde_json::to_vec(&saved)?).and_then(|()| fs::rename(&temporary, &path));
        // An outdated record could permit a wrong skip.
        written
            .inspect_err(|_| drop(fs::remove_file(&path)))
            .with_context(|| format!("cannot write {PROGRESS}"))
    }

    /// Accepts that a replay differs from the history, as far as earlier runs have applied it.
    pub(super) fn accept_replay_so_far(&mut self) -> Result<()> {
        self.saved.accepted_replay = self.saved.accepted_replay.max(self.progress.get_mut().furthest());
        write(&self.root, SAVED, &self.saved).with_context(|| format!("cannot write {SAVED}"))
    }

    /// The highest number that a revision on this log has had, or 0.
    pub(super) fn last_revision(&self) -> Result<u64> {
        let path = self.root.join(REVISION);
        let Some(saved) = read_json::<SavedRevision>(&path)? else { return Ok(0) };
        ensure!(saved.format == REVISION_FORMAT, "another version of decree wrote {}", path.display());
        Ok(saved.last)
    }

    /// A number that no revision on this log has had.
    pub(super) fn next_revision(&self) -> Result<u64> {
        let next = || {
            let last = self.last_revision()?.saturating_add(1);
            write(&self.root, REVISION, &SavedRevision { format: REVISION_FORMAT, last })?;
            // With a repeated number, new code would replay the commands of the old.
            File::open(&self.root)?.sync_all()?;
            anyhow::Ok(last)
        };
        next().with_context(|| format!("cannot update {}", self.root.join(REVISION).display()))
    }

    /// The data files that copies have shared in any run on this log.
    pub(super) fn shared_files(&self) -> Result<BTreeSet<PathBuf>> {
        let path = self.root.join(SHARED);
        let read = || {
            let saved: SavedShared = match fs::read(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
                bytes => serde_json::from_slice(&bytes?)?,
            };
            ensure!(saved.format == SHARED_FORMAT, "another version of decree wrote it");
            Ok(if saved.id == self.saved.id { saved.files } else { BTreeSet::new() })
        };
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    pub(super) fn add_shared_file(&self, file: &Path) -> Result<()> {
        let mut files = self.shared_files()?;
        files.insert(file.to_owned());
        let saved = SavedShared { format: SHARED_FORMAT, id: self.saved.id.clone(), files };
        write(&self.root, SHARED, &saved).with_context(|| format!("cannot write {SHARED}"))
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn agent_dir(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn save_spec(&self, spec: &impl Serialize) -> Result<()> {
        write(&self.root, SPEC, spec).with_context(|| format!("cannot write {SPEC}"))
    }

    /// The spec of the last run on this log.
    pub(super) fn last_spec(&self) -> Option<serde_json::Value> {
        if self.is_new {
            return None;
        }
        migrate::spec(&fs::read(self.root.join(SPEC)).ok()?)
    }

    /// Whether the log still lacks a part of its export.
    pub(super) fn is_importing(&self) -> bool {
        self.saved.import.as_ref().is_some_and(|import| !import.complete.get())
    }

    pub(super) fn finish_import(&self) -> Result<()> {
        if let Some(import) = &self.saved.import {
            import.complete.set(true);
        }
        write(&self.root, SAVED, &self.saved).with_context(|| format!("cannot write {SAVED}"))
    }

    pub(super) fn list_processes(&self, agents: &impl Serialize, upstreams: &impl Serialize) -> Result<()> {
        write(&self.root, AGENTS, agents).and_then(|()| write(&self.root, UPSTREAMS, upstreams))
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        // Their process IDs are no longer valid.
        for name in [AGENTS, UPSTREAMS] {
            let _ = fs::remove_file(self.root.join(name));
        }
    }
}

impl Saved {
    fn new(spec: &LocalSpec, export: Option<&Summary>, ports: &mut Ports) -> Result<Self> {
        let classes = several_classes(spec);
        let agents = spec.classes.iter().flat_map(|class| 0..class.agents);
        Ok(Self {
            format: migrate::FORMAT,
            id: format!("dev-{:08x}", uuid::Uuid::new_v4().as_fields().0),
            engine: spec.engine.metadata.name.clone().unwrap_or_default(),
            class: spec.classes.first().map(|class| class.name.clone()).unwrap_or_default(),
            classes,
            was_alone: false,
            peer_ports: agents.map(|_| Ok(ports.choose()?.port())).collect::<Result<_>>()?,
            skipped: BTreeSet::new(),
            unaffected: BTreeMap::new(),
            accepted_replay: None,
            generator: DEFAULT_GENERATOR,
            defaults: Defaults { compare_files: true, read_your_writes: true },
            import: export.map(|export| SavedImport {
                id: export.id.clone(),
                first_position: export.first_position,
                complete: Cell::new(false),
                subscriptions_resumed: false,
            }),
        })
    }

    /// The name and class of each agent, in the order of `peer_ports`.
    pub(super) fn agents(&self) -> Vec<(String, &str)> {
        if self.classes.is_empty() {
            return (0..self.peer_ports.len())
                .map(|index| (format!("agent-{index}"), &*self.class))
                .collect();
        }
        let all = self.classes.iter().flat_map(|(class, count)| (0..*count).map(move |index| (class, index)));
        all.map(|(class, index)| {
            let prefix = if self.was_alone && *class == self.class { "agent" } else { class.as_str() };
            (format!("{prefix}-{index}"), class.as_str())
        })
        .collect()
    }

    fn add_skip(&mut self, position: u64, unaffected: &[String]) {
        self.skipped.insert(position);
        if !unaffected.is_empty() {
            self.unaffected.insert(position, unaffected.to_vec());
        }
    }

    fn ensure_same_export(&self, export: Option<&Summary>) -> Result<()> {
        match (&self.import, export) {
            (None, None) => {}
            (Some(import), None) => ensure!(
                import.complete.get(),
                "its import is not complete. Pass the same --from again, or --reset to delete the log."
            ),
            (import, Some(export)) => ensure!(
                import.as_ref().is_some_and(|import| import.id == export.id),
                "its log does not start from this export. Pass another --state-dir, or --reset to delete the log."
            ),
        }
        Ok(())
    }

    /// Adds the agents of each new class with `startAt: Now`. The leader adds them to the group.
    fn add_classes(&mut self, spec: &LocalSpec, ports: &mut Ports) -> Result<()> {
        // An only class may have changed its name.
        if spec.classes.iter().all(|class| class.name != self.class) {
            return Ok(());
        }
        for (class, declared) in spec.classes.iter().zip(&spec.engine.spec.agents) {
            if !declared.starts_now() || class.name == self.class || self.classes.contains_key(&class.name) {
                continue;
            }
            if self.classes.is_empty() {
                self.classes.insert(self.class.clone(), self.peer_ports.len().try_into()?);
                self.was_alone = true;
            }
            ensure!(
                !self.was_alone || class.name != "agent",
                "it has an agent-0. Give the new class another name."
            );
            let index = self.agents().iter().filter(|(_, name)| *name < class.name.as_str()).count();
            for _ in 0..class.agents {
                self.insert_port(index, ports)?;
            }
            self.classes.insert(class.name.clone(), class.agents);
        }
        Ok(())
    }

    fn insert_port(&mut self, index: usize, ports: &mut Ports) -> Result<()> {
        // `Agent::create_all` reports a port that is in use.
        for port in &self.peer_ports {
            let _ = ports.keep(*port);
        }
        self.peer_ports.insert(index.min(self.peer_ports.len()), ports.choose()?.port());
        Ok(())
    }

    /// Adds the spare of each class that had one agent before it used handovers. The leader adds it to the group.
    fn add_spares(&mut self, spec: &LocalSpec, ports: &mut Ports) -> Result<()> {
        for class in spec.classes.iter().filter(|class| class.agents > class.copies) {
            let is_this_class = |name: &str| self.classes.is_empty() || name == class.name;
            let members = self.agents().into_iter().enumerate().filter(|(_, (_, name))| is_this_class(name));
            let indexes: Vec<_> = members.map(|(index, _)| index).collect();
            let [only] = indexes[..] else { continue };
            self.insert_port(only + 1, ports)?;
            self.classes.entry(class.name.clone()).and_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Apart from spares and new classes, the members of a local group never change.
    fn ensure_same_agents(&self, spec: &LocalSpec) -> Result<()> {
        const RESET: &str = "or --reset to delete the log";
        const ADD: &str = "A further class needs startAt: Now.";
        let agents = self.peer_ports.len();
        if !self.classes.is_empty() {
            let flags = self.classes.iter().map(|(class, count)| format!("--agents {class}={count}"));
            ensure!(
                self.classes == several_classes(spec),
                "its log belongs to other classes or agents. Pass {} with a --run for each, {RESET}. {ADD}",
                flags.collect::<Vec<_>>().join(" ")
            );
        } else if let [only] = spec.classes.as_slice() {
            ensure!(
                agents == usize::from(only.agents),
                "its log belongs to {agents} agents. Pass --agents {agents}, {RESET}."
            );
        } else {
            bail!(
                "its log belongs to the class {} alone. Pass another --state-dir, {RESET}. {ADD}",
                self.class
            );
        }
        Ok(())
    }

    fn update(&mut self, options: &Options, is_new: bool) -> Result<()> {
        ensure!(!is_new || options.skip.is_empty(), "it has no log, so there is nothing to --skip");
        ensure!(
            !is_new || options.from.is_some() || options.accept_replay.is_none(),
            "it has no log, so there is no replay to accept"
        );
        self.accepted_replay = options.accept_replay.or(self.accepted_replay);
        if options.resume_subscriptions
            && let Some(import) = &mut self.import
        {
            import.subscriptions_resumed = true;
        }
        Ok(())
    }
}

/// The value of [`Saved::classes`] for `spec`.
fn several_classes(spec: &LocalSpec) -> BTreeMap<String, u8> {
    if spec.classes.len() < 2 {
        return BTreeMap::new();
    }
    spec.classes.iter().map(|class| (class.name.clone(), class.agents)).collect()
}

/// Returns `None` if the directory is empty or was reset. Nothing is deleted in a directory without [`SAVED`].
fn read(root: &Path, reset: bool) -> Result<Option<Saved>> {
    let bytes = match fs::read(root.join(SAVED)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            ensure!(
                root.read_dir()?.next().is_none(),
                "it holds other files. Pass a new or empty directory."
            );
            return Ok(None);
        }
        bytes => bytes?,
    };
    let saved = migrate::saved(&bytes).and_then(|saved| Saved::deserialize(saved).ok());
    let Some(saved) = saved else { bail!("its {SAVED} is not one that this version of decree wrote") };
    if !reset {
        return Ok(Some(saved));
    }
    for (name, _) in saved.agents() {
        remove_dir(&root.join(name))?;
    }
    // If it stays, the new log only continues the numbering.
    let _ = fs::remove_file(root.join(REVISION));
    // If it stays, it names another log.
    let _ = fs::remove_file(root.join(SHARED));
    Ok(None)
}

fn read_progress(root: &Path, saved: &Saved) -> Option<Progress> {
    let SavedProgress { format, id, progress } =
        serde_json::from_slice(&fs::read(root.join(PROGRESS)).ok()?).ok()?;
    ((1..=PROGRESS_FORMAT).contains(&format) && id == saved.id).then_some(progress)
}

/// Whether any run keeps its state in `directory`.
pub(super) fn is_state_dir(directory: &Path) -> bool {
    directory.join(SAVED).exists()
}

/// Deletes a directory if it exists.
pub(super) fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot delete {}", path.display())),
    }
}

/// Replaces a file atomically.
pub(super) fn write(root: &Path, name: &str, value: &impl Serialize) -> Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(root)?;
    writeln!(file, "{}", serde_json::to_string_pretty(value)?)?;
    file.as_file().sync_all()?;
    file.persist(root.join(name))?;
    Ok(())
}
