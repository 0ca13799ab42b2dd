//! State shared by the handlers of the local API.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::agent::Agent;
use crate::inspect::live::Throttle;
use crate::server::body::BodyBudget;
use crate::server::problem::Problem;

/// Maximum number of concurrent decision streams. Each needs its own log reader and buffers.
const MAX_STREAMS: usize = 8;
/// Maximum number of running and waiting requests under `/v1/inspect/`.
const MAX_INSPECTIONS: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct ApiState {
    pub(super) agent: Agent,
    pub(super) budget: BodyBudget,
    pub(super) throttle: Throttle,
    streams: Arc<Semaphore>,
    inspections: Arc<Semaphore>,
}

impl ApiState {
    pub(super) fn new(agent: Agent, budget: BodyBudget) -> Self {
        Self {
            agent,
            budget,
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            inspections: Arc::new(Semaphore::new(MAX_INSPECTIONS)),
            throttle: Throttle::default(),
        }
    }

    pub(super) fn inspection(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.inspections).try_acquire_owned().map_err(|_| {
            Problem::over_quota(format!("this agent already has {MAX_INSPECTIONS} searches; try again"))
        })
    }

    /// Reserves a stream slot. Hold the permit for the lifetime of the stream.
    pub(super) fn stream(&self) -> Result<OwnedSemaphorePermit, Problem> {
        Arc::clone(&self.streams).try_acquire_owned().map_err(|_| {
            Problem::over_quota(format!(
                "this agent already has {MAX_STREAMS} open streams; close one and try again"
            ))
        })
    }
}
