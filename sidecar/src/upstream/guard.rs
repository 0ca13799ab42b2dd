//! Admission to one upstream: its circuit breaker, its concurrency limit and its call counts.

use std::sync::Arc;

use decree_wire::document::features::Breaker as Settings;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::breaker::{Breaker, Generation, State};
use super::error::Error;
use crate::scale::Scale;

/// An upstream's entry in `/status`, and the source of its metrics.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpstreamStatus {
    pub(crate) name: String,
    pub(crate) state: State,
    pub(crate) in_flight: usize,
    pub(crate) successes: u64,
    pub(crate) failures: u64,
    /// Calls that were refused without contacting the upstream.
    pub(crate) rejections: u64,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    state: Arc<Mutex<(Breaker, UpstreamStatus)>>,
    /// Each command that may overlap can have one call in flight. That is at most half of the local API's connections, so
    /// that a hanging upstream cannot block proposals.
    scale: Scale,
}

/// An admitted call. Reports its result when dropped.
#[derive(Debug)]
pub(super) struct Call {
    guard: Guard,
    /// `None` if the call has bypassed the breaker.
    generation: Option<Generation>,
    /// `None` while the call says nothing about the upstream's health.
    pub(super) success: Option<bool>,
}

impl Guard {
    pub(super) fn new(name: String, settings: Settings, scale: Scale) -> Self {
        let state = State::Closed;
        let status = UpstreamStatus { name, state, in_flight: 0, successes: 0, failures: 0, rejections: 0 };
        Self { state: Arc::new(Mutex::new((Breaker::new(settings, Instant::now()), status))), scale }
    }

    pub(super) fn admit(&self) -> Result<Call, Error> {
        let (breaker, status) = &mut *self.state.lock();
        let limit = self.scale.commands();
        let admitted = match status.in_flight < limit {
            true => breaker.admit(Instant::now()).map_err(|retry_after| Error::Open { retry_after }),
            false => Err(Error::Busy(limit)),
        };
        let generation = admitted.inspect_err(|_| status.rejections += 1)?;
        status.in_flight += 1;
        Ok(Call { guard: self.clone(), generation: Some(generation), success: None })
    }

    /// Only counts the call.
    pub(super) fn bypass(&self) -> Call {
        self.state.lock().1.in_flight += 1;
        Call { guard: self.clone(), generation: None, success: None }
    }

    pub(super) fn status(&self) -> UpstreamStatus {
        let (breaker, status) = &mut *self.state.lock();
        UpstreamStatus { state: breaker.state(Instant::now()), ..status.clone() }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let (breaker, status) = &mut *self.guard.state.lock();
        status.in_flight -= 1;
        status.successes += u64::from(self.success == Some(true));
        status.failures += u64::from(self.success == Some(false));
        let Some(generation) = self.generation else { return };
        let now = Instant::now();
        let before = breaker.state(now);
        breaker.record(generation, self.success, now);
        let state = breaker.state(now);
        if state != before {
            tracing::warn!(upstream = status.name, ?state, "the circuit breaker changed state");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_command_that_may_overlap_can_have_a_call_in_flight() {
        let scale = Scale::default();
        let guard = Guard::new("model".into(), Settings::default(), scale.clone());
        let admit_all = || std::iter::from_fn(|| guard.admit().ok()).collect::<Vec<_>>();
        assert_eq!(admit_all().len(), 128);
        scale.set_concurrency(1000);
        assert_eq!(admit_all().len(), 1000);
    }
}
