//! A pod: its application, its sidecar, and the files that outlive both containers.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::simulation::{self, CrashPoint, Sidecar, Surroundings};
use decree_wire::document::Document;
use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::{Heartbeat, Trouble};
use decree_wire::rollout::Rollout;
use tempfile::TempDir;
use tracing::Span;

use crate::application::Application;
use crate::damage::Defect;
use crate::instance::Instance;
use crate::model::Revision;
use crate::process::Process;
use crate::scenario::{CLASSES, ClassId};
use crate::scheduler::Task;
use crate::world::Shared;
use crate::{bucket, endpoint, log, reads};

/// Files in memory make a run several times faster.
const TMPFS: &str = "/dev/shm";
/// How long a sidecar may take for its final snapshot.
const GRACE_PERIOD: Duration = Duration::from_secs(25);

#[derive(Debug)]
pub(crate) struct Pod {
    pub(crate) application: Arc<Application>,
    pub(crate) sidecar: Option<Arc<Sidecar>>,
    /// The skips in the pod's copy of the Secret. `None` until its containers start.
    pub(crate) skips: Option<Skips>,
    /// The other keys in that copy.
    pub(crate) document: Document,
    /// The same for the rollout, if the class hands over.
    pub(crate) rollout: Option<Rollout>,
    /// Set once the pod is deleted: whether its shutdown has ended.
    shutdown: Option<Rc<Cell<bool>>>,
    /// The last heartbeat, and when it was sent.
    pub(crate) heartbeat: Option<(Heartbeat, Duration)>,
    /// No container starts before this time.
    pub(crate) starts_at: Duration,
    /// Set once the sidecar has cut its calls in order to stop.
    pub(crate) exits_at: Option<Duration>,
    pub(crate) span: Span,
    directory: TempDir,
}

pub(crate) fn state_directory() -> TempDir {
    let directory = if Path::new(TMPFS).is_dir() { tempfile::tempdir_in(TMPFS) } else { tempfile::tempdir() };
    directory.expect("create a temporary directory")
}

impl Pod {
    /// A pod whose containers have not started.
    pub(crate) fn new(world: &Shared, class: ClassId, revision: Revision, number: usize) -> Self {
        let name = format!("{}-{number}", CLASSES[class]);
        let process = Arc::new(Process::new(world.clone()));
        Self {
            span: tracing::info_span!("pod", name, revision = revision.number),
            application: Arc::new(Application {
                pod: name,
                class,
                revision,
                build: world.lock().build(class, revision),
                process,
                container: Default::default(),
                connection: Default::default(),
                in_flight: Default::default(),
                upstreams: Default::default(),
            }),
            sidecar: None,
            skips: None,
            document: Document::default(),
            rollout: None,
            shutdown: None,
            heartbeat: None,
            starts_at: Duration::ZERO,
            exits_at: None,
            directory: state_directory(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.application.pod
    }

    pub(crate) fn class(&self) -> ClassId {
        self.application.class
    }

    pub(crate) fn revision(&self) -> Revision {
        self.application.revision
    }

    /// Whether its application is running and meets a condition.
    pub(crate) fn has_instance(&self, condition: impl FnOnce(&Instance) -> bool) -> bool {
        self.application.container.lock().running.as_ref().is_some_and(condition)
    }

    /// The running application's own defect.
    pub(crate) fn defect(&self) -> Option<Defect> {
        let id = self.application.container.lock().running.as_ref()?.defect?;
        Some(self.application.process.world.lock().damage[self.class()].defects[id].clone())
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.sidecar
            .as_ref()
            .is_some_and(|sidecar| sidecar.serving_before().is_some() && sidecar.activation().is_some())
    }

    /// The troubles in its last heartbeat.
    pub(crate) fn troubles(&self) -> &[Trouble] {
        self.heartbeat.as_ref().map_or(&[], |(heartbeat, _)| &heartbeat.troubles)
    }

    pub(crate) fn reports(&self, reason: &str) -> bool {
        self.troubles().iter().any(|trouble| trouble.reason == reason)
    }

    /// Flips a bit in the journal's rows or in its deduplication window. The sidecar must not be running.
    pub(crate) fn damage_journal(&self) {
        let rng = &mut self.application.process.world.lock().rng;
        let path =
            self.directory.path().join("journal-boot").join(if rng.bool() { "rows" } else { "window/0" });
        tracing::info!(parent: &self.span, "{} is damaged", path.display());
        let mut content = fs::read(&path).expect("read the journal");
        let at = rng.usize(..content.len());
        content[at] ^= 1 << rng.u8(..8);
        fs::write(&path, content).expect("write the journal");
    }

    /// Deletes the pod, and returns the task that shuts its sidecar down. Its containers no longer restart.
    pub(crate) fn terminate(&mut self) -> Task {
        let sidecar = self.sidecar.clone();
        let has_ended = Rc::new(Cell::new(false));
        self.shutdown = Some(has_ended.clone());
        Box::pin(async move {
            if let Some(sidecar) = sidecar {
                let _ = tokio::time::timeout(GRACE_PERIOD, sidecar.leave()).await;
            }
            has_ended.set(true);
            None
        })
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.shutdown.is_some()
    }

    pub(crate) fn has_terminated(&self) -> bool {
        self.shutdown.as_ref().is_some_and(|has_ended| has_ended.get() || self.sidecar.is_none())
    }

    /// Starts the sidecar, and returns its tasks. There are none if it crashes at once.
    pub(crate) fn start_sidecar(
        &mut self,
        secret: &Skips,
        document: &Document,
        rollout: &Rollout,
    ) -> Vec<Task> {
        if self.skips.is_none() {
            self.document = document.clone();
        }
        let process = &self.application.process;
        let _entered = self.span.clone().entered();
        tracing::info!("the sidecar starts");
        let (configuration, log) = {
            let world = process.world.lock();
            let skips = self.skips.get_or_insert_with(|| secret.clone());
            (
                world.scenario.configuration(&self.application.pod, self.application.class, skips),
                world.log.clone(),
            )
        };
        *self.application.connection.lock() = None;
        let crashing = process.clone();
        let surroundings = Surroundings {
            log: Arc::new(log::Connection { process: process.clone(), log }),
            application: self.application.clone(),
            bucket: Arc::new(bucket::Connection(process.clone())),
            journal_crashes: CrashPoint(Box::new(move || crashing.crash("crashes at a journal write"))),
            directory: self.directory.path(),
        };
        let hands_over = process.world.lock().scenario.hands_over(self.class());
        let has_revisions = process.world.lock().scenario.has_revisions(self.class());
        let started = if has_revisions {
            Sidecar::start_revision(configuration, surroundings, self.revision().number.to_string())
        } else {
            Sidecar::start(configuration, surroundings)
        };
        match started {
            Ok((sidecar, tasks)) => {
                let mut tasks = Vec::from(tasks);
                sidecar.set_document(&self.document);
                if hands_over && !process.world.lock().scenario.are_handovers_off {
                    sidecar.set_rollout(self.rollout.get_or_insert_with(|| rollout.clone()).clone());
                }
                if has_revisions {
                    tasks.push(sidecar.follow_handovers());
                }
                if process.world.lock().scenario.has_subscriptions() {
                    let endpoint =
                        endpoint::Connection { process: process.clone(), pod: self.application.pod.clone() };
                    tasks.push(sidecar.run_subscriptions(Box::new(endpoint)));
                }
                let makes_calls = process.world.lock().scenario.classes[self.application.class].makes_calls;
                let (upstreams, calling) = sidecar.upstreams();
                *self.application.upstreams.lock() = makes_calls.then_some(upstreams);
                if process.world.lock().scenario.has_streams {
                    tasks.push(calling);
                }
                let has_reads = process.world.lock().scenario.has_reads;
                tasks.extend(has_reads.then(|| sidecar.serve_reads()));
                self.exits_at = None;
                let sidecar = self.sidecar.insert(Arc::new(sidecar));
                let reader = has_reads.then(|| reads::reader(sidecar.clone(), self.application.clone()));
                tasks
                    .into_iter()
                    .map(|task| Box::pin(async { Some(task.await) }) as Task)
                    .chain(reader)
                    .collect()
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
