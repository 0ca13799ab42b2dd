//! Finds faults that no response shows, from the files and sockets that the copies' processes have open.
//!
//! Copies that share their state always agree, and so do copies that have all lost it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail};
use decree_operator::model::reasons::Group;
use tokio::time::sleep;

use super::class::Class;
use super::class_flags;
use super::console::{Topic, announce, recap, report};
use super::options::Options;
use super::state::StateDir;
use super::upstream::LocalUpstream;

pub(super) mod before_commands;
mod databases;
mod open_files;
mod shared_files;
mod workers;

use open_files::{OpenFiles, Target};
use shared_files::SharedFiles;
use workers::Workers;

const INTERVAL: Duration = Duration::from_secs(1);
/// Only one in this many inspections searches the project and lists the machine's connections, which takes longer.
const THOROUGH_EVERY: u32 = 5;
/// Applies separately to possible logs, so that they cannot hide a database.
const MAX_REPORTED_FILES: usize = 5;
const UNCOMPARED_ADVICE: &str = "{dir} holds data, but the copies' files are not compared, so they can differ \
    unnoticed. If the application's whole state is in there, run decree dev again with:\n  --state-in-dir";

pub(super) struct ProcessChecks<'a> {
    classes: &'a [Class<'a>],
    upstreams: &'a [LocalUpstream],
    state: &'a StateDir,
    options: &'a Options,
    started: OnceCell<SystemTime>,
    workers: RefCell<Workers>,
    reported_files: RefCell<BTreeSet<PathBuf>>,
    has_explained_workers: Cell<bool>,
    has_reported_uncompared: Cell<bool>,
}

/// Fails if the copies of an earlier run shared a file, to which this run would apply the log again.
pub(super) fn ensure_resumable(state: &StateDir, allowed: &[PathBuf]) -> Result<()> {
    match state.shared_files()?.iter().find(|file| !shared_files::is_allowed(file, allowed)) {
        Some(file) => bail!("the log is not replayed, because {}", shared_files::explain(file)),
        None => Ok(()),
    }
}

impl<'a> ProcessChecks<'a> {
    pub(super) fn new(
        classes: &'a [Class<'a>],
        upstreams: &'a [LocalUpstream],
        state: &'a StateDir,
        options: &'a Options,
    ) -> Self {
        Self {
            classes,
            upstreams,
            state,
            options,
            started: OnceCell::new(),
            workers: RefCell::default(),
            reported_files: RefCell::default(),
            has_explained_workers: Cell::new(false),
            has_reported_uncompared: Cell::new(false),
        }
    }

    /// Records the processes and the time from which changes count. Call this once all agents are ready.
    pub(super) async fn start(&self) {
        self.started.get_or_init(SystemTime::now);
        let copies = self.copies();
        let opened = tokio::task::spawn_blocking(|| OpenFiles::of_copies(copies)).await;
        for copy in opened.unwrap_or_default() {
            self.workers.borrow_mut().record(&copy);
        }
    }

    /// Runs until dropped.
    pub(super) async fn run(&self) {
        for round in (0..THOROUGH_EVERY).cycle() {
            sleep(INTERVAL).await;
            self.inspect(round == 0).await;
        }
    }

    /// Inspects the copies once more, so that the last commands count too.
    pub(super) async fn finish(&self) {
        self.inspect(true).await;
    }

    fn copies(&self) -> Vec<Target> {
        self.classes.iter().flat_map(|class| class.agents).filter_map(Target::of).collect()
    }

    async fn inspect(&self, is_thorough: bool) {
        let Some(&since) = self.started.get() else { return };
        let copies = self.copies();
        let upstreams: Vec<u32> = self.upstreams.iter().filter_map(|upstream| upstream.pid.get()).collect();
        let search = SharedFiles {
            since,
            project: std::env::current_dir().ok().filter(|_| is_thorough),
            allowed: self.options.allow_shared.clone(),
        };
        let hooks =
            self.classes.iter().filter_map(|class| class.launch.settings.extensions.deterministic.as_ref());
        let direct = hooks.flat_map(|hook| &hook.direct.allowed).chain(&self.options.fields.allow_direct);
        let direct: Vec<String> = direct.cloned().collect();
        let read = move || {
            let opened = OpenFiles::of_copies(copies);
            let files = search.find(&opened, &open_files::written_by(&upstreams));
            let database = if is_thorough { databases::find_shared(&opened, &direct) } else { None };
            (opened, files, database)
        };
        let Ok((opened, files, database)) = tokio::task::spawn_blocking(read).await else { return };

        self.report_files(&files);
        if let Some(why) = database {
            for agent in self.classes.iter().flat_map(|class| class.agents) {
                agent.replay_refusal.get_or_init(|| why.clone());
                agent.shared_database.get_or_init(|| why.clone());
            }
        }
        self.report_workers(&opened);
        self.check_reloaded_workers(&opened).await;
        if is_thorough && !self.has_reported_uncompared.get() {
            self.report_uncompared().await;
        }
    }

    /// Advises comparing the files, unless the class's settings say where else its state is.
    async fn report_uncompared(&self) {
        for class in self.classes {
            let launch = class.launch;
            if launch.has_state_check || launch.has_snapshot_source || launch.copies < 2 {
                continue;
            }
            let directories: Vec<PathBuf> = class.agents.iter().map(|agent| agent.files_dir()).collect();
            let search = move || directories.iter().any(|directory| shared_files::holds_data(directory));
            if tokio::task::spawn_blocking(search).await.unwrap_or(false) {
                self.has_reported_uncompared.set(true);
                let advice = class_flags::adapt(&launch.class, UNCOMPARED_ADVICE);
                class.announce(&advice);
                recap().add(Group::Advice, Topic::Run, &advice);
            }
        }
    }

    fn report_files(&self, files: &[PathBuf]) {
        let mut reported = self.reported_files.borrow_mut();
        for file in files {
            let may_be_log = shared_files::may_be_log(file);
            let similar =
                reported.iter().filter(|other| shared_files::may_be_log(other) == may_be_log).count();
            if similar >= MAX_REPORTED_FILES || !reported.insert(file.clone()) {
                continue;
            }
            if may_be_log {
                announce(&format!("warning: SHARED FILE: {}", shared_files::explain_possible_log(file)));
                continue;
            }
            let why = shared_files::explain(file);
            report(Group::CopiesDiffer, &format!("SHARED FILE: {why}"));
            self.state.add_shared_file(file).unwrap_or_else(|error| announce(&format!("{error:#}")));
            for agent in self.classes.iter().flat_map(|class| class.agents) {
                agent.replay_refusal.get_or_init(|| why.clone());
            }
        }
    }

    /// With a snapshot volume, a new worker continues from the files. Edited code must do that through a handover.
    async fn check_reloaded_workers(&self, opened: &[OpenFiles]) {
        for class in self.classes.iter().filter(|class| class.launch.has_volume) {
            for (index, agent) in class.agents.iter().enumerate() {
                let Some(copy) = opened.iter().find(|copy| copy.target.name == agent.name) else { continue };
                let is_ready = class.statuses.borrow()[index].as_ref().is_some_and(|status| status.ready);
                let was_replaced = self.workers.borrow_mut().was_replaced(copy, is_ready);
                if was_replaced {
                    self.workers.borrow_mut().record(copy);
                    class.code.restart_if_edited(agent).await;
                }
            }
        }
    }

    fn report_workers(&self, opened: &[OpenFiles]) {
        // With a snapshot volume, the state outlives a worker.
        for class in self.classes.iter().filter(|class| !class.launch.has_volume) {
            for (agent, status) in class.agents.iter().zip(class.statuses.borrow().iter()) {
                let is_ready = status.as_ref().is_some_and(|status| status.ready);
                if let Some(copy) = opened.iter().find(|copy| copy.target.name == agent.name)
                    && self.workers.borrow_mut().was_replaced(copy, is_ready)
                {
                    if !self.has_explained_workers.replace(true) {
                        let text = workers::explain(&agent.name, class.launch.has_process_check());
                        report(Group::DataAtRisk, &class_flags::adapt(&agent.class, &text));
                    }
                    agent.lost_worker.notify_waiters();
                }
            }
        }
    }
}
