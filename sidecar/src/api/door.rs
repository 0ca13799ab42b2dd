//! State shared by the handlers of the local API.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::agent::Agent;
use crate::intake::Intake;
use crate::problem::Problem;

/// Maximum number of concurrent decision streams. Each needs its own log reader and buffers.
const STREAMS: usize = 8;

#[derive(Clone, Debug)]
pub(super) struct Door {
    pub(super) agent: Agent,
    pub(super) intake: Intake,
    streams: Arc<Semaphore>,
}

impl Door {
    pub(super) fn new(agent: Agent, intake: Intake) -> Self {
        Self { agent, intake, streams: Arc::new(Semaphore::new(STREAMS)) }
    }

    /// Reserves a stream slot. Hold the permit for the lifetime of the stream.
    pub(super) fn stream(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            Problem::over_quota(format!(
                "this agent already has {STREAMS} open streams; close one and try again"
            ))
        })
    }
}
