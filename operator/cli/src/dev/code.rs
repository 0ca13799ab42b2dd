//! Keeps edited code from replaying commands that other code has applied, which could change their results.
//!
//! A run compares the code on disk with the [`record`] before it starts anything. In a class without `rollout.strategy`:
//!
//! | The code has changed, and | The run |
//! | --- | --- |
//! | A snapshot of the state covers all commands | Starts a new revision, which takes over by a handover |
//! | The class has applied no command | Starts |
//! | Otherwise | Asks the [`question`] |
//!
//! A copy that restarts would load the code on disk too. If that has changed, the whole run therefore ends, with a final
//! snapshot where possible, and the next one decides as above.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;

use anyhow::Result;
use decree_crds::engine::agents::Agent as AgentSpec;
use tokio_util::sync::CancellationToken;

use super::agent::Agent;
use super::console::announce;
use super::options::{OnCodeChange, Options};
use super::program::Program;
use super::spec::LocalSpec;
use super::state::StateDir;

mod kinds;
mod question;
mod record;
mod search;
mod version;

use record::{Applied, Commands, Record};
pub(super) use version::Version;

/// The code of one run.
#[derive(Debug)]
pub(super) struct Code {
    /// One for each of [`LocalSpec::classes`].
    pub(super) classes: Vec<ClassCode>,
    /// Canceled if the run must end, so that the next can start with the code on disk.
    pub(super) restart: CancellationToken,
    record: RefCell<Record>,
}

#[derive(Debug)]
pub(super) struct ClassCode {
    class: String,
    program: Program,
    excluded: Vec<PathBuf>,
    /// With `strategy: Replay`, any code may start.
    allows_replay: bool,
    /// What the copies run.
    version: RefCell<Version>,
    /// Their revision, in a class with handovers.
    pub(super) revision: Cell<Option<u64>>,
    /// What the class had applied before this run.
    earlier_commands: Commands,
    pub(super) has_final_snapshot: Cell<bool>,
    restart: CancellationToken,
}

impl Code {
    /// Decides how the code on disk takes over, and records that. Returns `None` if the log is to be deleted first.
    pub(super) async fn admit(
        spec: &LocalSpec,
        options: &Options,
        state: &mut StateDir,
    ) -> Result<Option<Self>> {
        let mut record = Record::read(state.root(), &state.saved.id)?;
        if let Some(action) = options.on_code_change {
            record.on_change = action;
            record.save(state.root())?;
        }
        let mut versions = read_versions(spec, options).await?;
        if let Some(problem) = find_problem(spec, &versions, &record) {
            if choose(&problem, options, &mut record).await? == OnCodeChange::Reset {
                return record.save(state.root()).map(|()| None);
            }
            if options.accept_replay.is_none() {
                state.accept_replay_so_far()?;
            }
            // The user may have edited more while the question was open.
            versions = read_versions(spec, options).await?;
        }

        let restart = CancellationToken::new();
        let last_revision = state.last_revision()?;
        let mut new_revision = None;
        let mut classes = Vec::new();
        for ((class, agent), version) in spec.classes.iter().zip(&spec.engine.spec.agents).zip(versions) {
            let applied = record.classes.get(&class.name);
            let mut revision =
                applied.and_then(|applied| kept_revision(agent, applied, &version, last_revision));
            if agent.hands_over() && revision.is_none() {
                revision = Some(new_revision.map_or_else(|| state.next_revision(), Ok)?);
                new_revision = revision;
            }
            let unknown_commands = if state.is_new { Commands::None } else { Commands::Unsaved };
            classes.push(ClassCode {
                class: class.name.clone(),
                program: class.program.clone(),
                excluded: excluded_paths(options),
                allows_replay: !agent.follows_code() && !agent.hands_over(),
                version: version.into(),
                revision: revision.into(),
                earlier_commands: applied.map_or(unknown_commands, |applied| applied.commands),
                has_final_snapshot: Cell::new(false),
                restart: restart.clone(),
            });
        }
        let code = Self { classes, restart, record: record.into() };
        for class in &code.classes {
            code.store(class, class.earlier_commands, state)?;
        }
        Ok(Some(code))
    }

    /// Stores what `class` runs. Call it before its copies start, and after a handover. Until [`Self::finish`], the record
    /// assumes that they apply commands, because the run may be killed.
    pub(super) fn save(&self, class: &ClassCode, state: &StateDir) -> Result<()> {
        self.store(class, Commands::Unsaved, state)
    }

    /// Stores what the `agents` of `class` have applied, once they have stopped. They were ready if `has_caught_up`.
    pub(super) fn finish(
        &self,
        class: &ClassCode,
        agents: &[Agent],
        has_caught_up: bool,
        state: &StateDir,
    ) -> Result<()> {
        let has_read_whole_log = has_caught_up && agents.iter().all(|agent| !agent.has_restored.get());
        let mut commands = class.earlier_commands;
        if agents.iter().any(|agent| agent.has_applied_commands.get()) {
            commands = Commands::Unsaved;
        } else if has_read_whole_log && class.revision.get().is_none() {
            commands = Commands::None;
        }
        if commands == Commands::Unsaved && class.has_final_snapshot.get() {
            commands = Commands::Saved;
        }
        self.store(class, commands, state)
    }

    fn store(&self, class: &ClassCode, commands: Commands, state: &StateDir) -> Result<()> {
        let applied = Applied {
            version: class.version.borrow().clone(),
            commands,
            revision: class.revision.get(),
            last_revision: state.last_revision()?,
        };
        let mut record = self.record.borrow_mut();
        record.classes.insert(class.class.clone(), applied);
        record.save(state.root())
    }
}

impl ClassCode {
    pub(super) async fn on_disk(&self) -> Result<Version> {
        Version::of(&self.program, &self.excluded).await
    }

    /// Names what a restarted copy would run differently, unless the class allows that.
    pub(super) async fn edits(&self) -> Option<String> {
        if self.allows_replay {
            return None;
        }
        match self.on_disk().await {
            Ok(version) => version.changes_since(&self.version.borrow()),
            Err(error) => Some(format!("{error:#}")),
        }
    }

    /// Call it when the application of `agent` is about to load its code, or has done so by itself. Ends the run if that
    /// code has changed, and returns whether it has.
    pub(super) async fn restart_if_edited(&self, agent: &Agent) -> bool {
        let Some(edits) = self.edits().await else { return false };
        if !self.restart.is_cancelled() {
            announce(&format!(
                "{} restarts, but the code has changed ({edits}); stopping all copies",
                agent.name
            ));
            self.restart.cancel();
        }
        true
    }

    /// Notes that a handover has made `version` the active code.
    pub(super) fn activate(&self, version: Version, revision: u64) {
        self.version.replace(version);
        self.revision.set(Some(revision));
    }
}

async fn read_versions(spec: &LocalSpec, options: &Options) -> Result<Vec<Version>> {
    let mut versions = Vec::new();
    for class in &spec.classes {
        versions.push(Version::of(&class.program, &excluded_paths(options)).await?);
    }
    Ok(versions)
}

/// The paths that are no code even if a source names them: the shared ones, and the manifests.
fn excluded_paths(options: &Options) -> Vec<PathBuf> {
    let manifests = options.filename.iter().filter(|path| path.is_file());
    options.allow_shared.iter().chain(manifests).cloned().collect()
}

/// Explains which classes would replay commands with other code.
fn find_problem(spec: &LocalSpec, versions: &[Version], record: &Record) -> Option<String> {
    let mut changes = Vec::new();
    for (agent, version) in spec.engine.spec.agents.iter().zip(versions) {
        let Some(applied) = record.classes.get(&agent.class) else { continue };
        if agent.follows_code()
            && replays(agent, applied)
            && let Some(edits) = version.changes_since(&applied.version)
        {
            changes.push(if versions.len() > 1 { format!("class {}: {edits}", agent.class) } else { edits });
        }
    }
    (!changes.is_empty()).then(|| {
        format!(
            "the code has changed since it applied the log ({}), and no snapshot has the latest state. A replay could \
             change earlier results.",
            changes.join("; ")
        )
    })
}

/// Whether a start delivers commands that the class has applied before.
fn replays(agent: &AgentSpec, applied: &Applied) -> bool {
    match applied.commands {
        Commands::None => false,
        Commands::Saved => !agent.hands_over(),
        Commands::Unsaved => true,
    }
}

/// The revision that continues without a handover: with the same code, or with a replay that the user has chosen.
fn kept_revision(agent: &AgentSpec, applied: &Applied, version: &Version, last_revision: u64) -> Option<u64> {
    let continues = applied.version == *version || replays(agent, applied);
    let is_known = applied.last_revision == last_revision;
    applied.revision.filter(|_| agent.follows_code() && agent.hands_over() && continues && is_known)
}

/// Takes the answer from the flags, from the record or from the user.
async fn choose(problem: &str, options: &Options, record: &mut Record) -> Result<OnCodeChange> {
    if options.replay || options.accept_replay.is_some() {
        announce("the code has changed; replaying the log with it");
        return Ok(OnCodeChange::Replay);
    }
    let action = match record.on_change {
        OnCodeChange::Replay => "replaying the log with it",
        // Whoever skips a command wants to keep the others.
        OnCodeChange::Reset if options.skip.is_empty() => "deleting the log",
        OnCodeChange::Reset | OnCodeChange::Ask => {
            let answer = question::ask(problem).await?;
            if answer.is_remembered {
                record.on_change = answer.choice;
            }
            return Ok(answer.choice);
        }
    };
    announce(&format!(
        "the code has changed; {action}, as you have chosen. To be asked, pass --on-code-change ask."
    ));
    Ok(record.on_change)
}
