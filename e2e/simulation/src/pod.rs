//! A pod: its application, its sidecar, and the files that outlive both containers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::simulation::{self, CrashPoint, Sidecar, Surroundings};
use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::Heartbeat;
use tempfile::TempDir;
use tracing::Span;

use crate::application::Application;
use crate::process::Process;
use crate::scenario::{CLASSES, ClassId};
use crate::scheduler::Task;
use crate::world::Shared;
use crate::{bucket, log};

/// Files in memory make a run several times faster.
const TMPFS: &str = "/dev/shm";

#[derive(Debug)]
pub(crate) struct Pod {
    pub(crate) application: Arc<Application>,
    pub(crate) sidecar: Option<Arc<Sidecar>>,
    /// The skips in the pod's copy of the Secret. `None` until its containers start.
    pub(crate) skips: Option<Skips>,
    /// The last heartbeat, and when it was sent.
    pub(crate) heartbeat: Option<(Heartbeat, Duration)>,
    pub(crate) span: Span,
    directory: TempDir,
}

impl Pod {
    /// A pod whose containers have not started.
    pub(crate) fn new(world: &Shared, class: ClassId, number: usize) -> Self {
        let (name, process) = (format!("{}-{number}", CLASSES[class]), Arc::new(Process::new(world.clone())));
        let directory =
            if Path::new(TMPFS).is_dir() { tempfile::tempdir_in(TMPFS) } else { tempfile::tempdir() };
        Self {
            span: tracing::info_span!("pod", name),
            application: Arc::new(Application {
                pod: name,
                class,
                process,
                container: Default::default(),
                upstreams: Default::default(),
            }),
            sidecar: None,
            skips: None,
            heartbeat: None,
            directory: directory.expect("create a temporary directory"),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.application.pod
    }

    pub(crate) fn class(&self) -> ClassId {
        self.application.class
    }

    /// Starts the sidecar, and returns its tasks. There are none if it crashes at once.
    pub(crate) fn start_sidecar(&mut self, secret: &Skips) -> Vec<Task> {
        let (process, _entered) = (&self.application.process, self.span.clone().entered());
        tracing::info!("the sidecar starts");
        let (configuration, log) = {
            let (world, skips) = (process.world.lock(), self.skips.get_or_insert_with(|| secret.clone()));
            (
                world.scenario.configuration(&self.application.pod, self.application.class, skips),
                world.log.clone(),
            )
        };
        self.application.container.lock().connected = None;
        let crashing = process.clone();
        let surroundings = Surroundings {
            log: Arc::new(log::Connection { process: process.clone(), log }),
            application: self.application.clone(),
            bucket: Arc::new(bucket::Connection(process.clone())),
            journal_crashes: CrashPoint(Box::new(move || crashing.crash("crashes at a journal write"))),
            directory: self.directory.path(),
        };
        match Sidecar::start(configuration, surroundings) {
            Ok((sidecar, tasks)) => {
                let makes_calls = process.world.lock().scenario.classes[self.application.class].makes_calls;
                *self.application.upstreams.lock() = makes_calls.then(|| sidecar.upstreams());
                self.sidecar = Some(Arc::new(sidecar));
                tasks.into_iter().map(|task| Box::pin(async { Some(task.await) }) as Task).collect()
            }
            Err(_) if process.take_crash() => Vec::new(),
            Err(error) => {
                process.world.lock().fail(&format!("the sidecar in {} cannot start: {error}", self.name()));
                Vec::new()
            }
        }
    }

    pub(crate) fn send_heartbeat(&mut self) {
        let Some(sidecar) = &self.sidecar else { return };
        let sequence = self.heartbeat.as_ref().map_or(0, |(last, _)| last.sequence + 1);
        self.heartbeat = Some((sidecar.heartbeat(sequence), simulation::now()));
    }
}
