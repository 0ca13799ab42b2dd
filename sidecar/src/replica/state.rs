//! What the apply loop, its handles and the monitor share.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::document::skips::Skips;
use decree_wire::hook::Capability;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::diagnosis;
use super::history::SharedHistory;
use super::journal::Journal;
use super::status::publisher::{Publisher, Writers};
use crate::app::HealthError;
use crate::app::instance::verdict::{Observation, RecordedState};
use crate::app::instance::{InstanceDetector, InstanceId};

pub(crate) mod closing;
pub(crate) mod handlers;
pub(crate) mod lingering;
pub(crate) mod read_gate;
pub(crate) mod traffic;
pub(crate) mod worker;

use read_gate::ReadGate;
use traffic::Traffic;
use worker::{Serving, Worker};

/// Maximum concurrent journal reads. The blocking thread pool is shared with the Raft log.
const MAX_CONCURRENT_READS: usize = 4;

#[derive(Debug)]
pub(super) struct ReplicaState {
    pub(super) journal: Arc<Journal>,
    /// Limits journal reads from outside the apply loop.
    pub(super) reads: Arc<Semaphore>,
    pub(super) detector: Arc<dyn InstanceDetector>,
    /// When a request last found the right instance listening, unless a later one has not.
    pub(super) confirmed_at: Mutex<Option<Instant>>,
    /// Skipped and held commands.
    pub(super) skips: watch::Receiver<Skips>,
    pub(super) status: Arc<Publisher>,
    pub(super) history: Arc<SharedHistory>,
    pub(super) traffic: Traffic,
    pub(super) read_gate: Arc<ReadGate>,
    /// Set if the application has a hook.
    pub(super) worker: OnceLock<Worker>,
}

impl ReplicaState {
    pub(super) fn new(
        journal: Journal,
        detector: Arc<dyn InstanceDetector>,
        skips: watch::Receiver<Skips>,
    ) -> (Arc<Self>, Writers) {
        let journal = Arc::new(journal);
        let reads = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
        let (status, writers) = Publisher::new();
        let history = Arc::default();
        let traffic = Traffic::default();
        (
            Arc::new(Self {
                journal,
                reads,
                detector,
                confirmed_at: Mutex::default(),
                skips,
                status,
                history,
                traffic,
                read_gate: Arc::default(),
                worker: OnceLock::new(),
            }),
            writers,
        )
    }

    pub(super) fn recorded(&self) -> RecordedState {
        let mut recorded = self.status.read().delivery.recorded.clone();
        let instance = recorded.life.as_ref().or(recorded.begun.as_ref().map(|pending| &pending.life));
        if let Some((worker, instance)) = self.worker.get().zip(instance)
            && recorded.lost.is_none()
        {
            recorded.lost = match worker.has_lost(instance) {
                true => Some(diagnosis::WORKER_REPLACED.into()),
                false => worker.lingering.lock().lost.clone(),
            };
        }
        recorded
    }

    /// The application's worker, if the class has opted in to generator 5, or once had.
    pub(super) fn guarded_worker(&self) -> Option<&Worker> {
        let worker = self.worker.get()?;
        let settings = self.status.read().log.settings.clone();
        let hook = settings.as_ref().and_then(|settings| settings.class.extensions.deterministic.as_ref());
        (hook.is_some_and(|hook| Capability::Handlers.is_in(hook.generator)) || worker.is_bound())
            .then_some(worker)
    }

    /// Finds out what serves the requests of `instance`.
    pub(super) async fn check_worker(
        &self,
        worker: &Worker,
        instance: &InstanceId,
        limit: Duration,
    ) -> Result<Serving, HealthError> {
        let RecordedState { life, begun, .. } = self.recorded();
        let is_listening = || self.listening().as_ref() == Some(instance);
        worker.check(instance, life.is_some() || begun.is_some(), limit, &is_listening).await
    }

    /// The instance that is listening now, if any is.
    pub(super) fn listening(&self) -> Option<InstanceId> {
        match self.observe() {
            Observation::Life(instance) => Some(instance),
            Observation::Hidden => Some(InstanceId::unidentified()),
            Observation::Nobody => None,
        }
    }

    /// Whether a delivery started without a recorded result.
    pub(super) fn in_doubt(&self) -> bool {
        self.status.read().delivery.recorded.begun.is_some()
    }

    /// Whether the replica has reached the head recorded at startup.
    pub(super) fn reached(&self) -> bool {
        self.status.progress().reached
    }

    /// Whether the replica delivered a command at one of these positions, or no longer knows.
    pub(super) fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        let is_delivered = |position| self.journal.is_in_window(Position(position)).unwrap_or(true);
        positions.start < self.status.waiters.watermarks().floor
            || (positions.start.0..positions.end.0).any(is_delivered)
    }

    /// Which instance is listening now.
    pub(super) fn observe(&self) -> Observation {
        Observation::from_result(self.detector.current())
    }

    /// A hash of the instance that holds the applied commands, or else of the one that is listening.
    pub(super) fn instance_tag(&self) -> Option<u32> {
        let instance = self.recorded().life.or_else(|| self.listening())?;
        let [a, b, c, d, ..] = xxh3_64(instance.to_string().as_bytes()).to_le_bytes();
        Some(u32::from_le_bytes([a, b, c, d]))
    }

    /// Whether a command is held until its skip is decided.
    pub(super) fn has_hold(&self) -> bool {
        self.skips.borrow().withheld.as_ref().is_some_and(|held| !held.released)
    }
}
