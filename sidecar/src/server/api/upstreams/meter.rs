//! Counts a model's tokens in the pod that makes the call, so that the class counts each call once.

use tokio::time::Instant;

use crate::protocol::call_request::model::ModelCall;
use crate::protocol::calls::usage::UsageReader;
use crate::telemetry::metrics::models::ModelMetrics;

/// Records what it has read when it is dropped, so a stream that breaks or is canceled counts too.
pub(super) struct Meter {
    pub(super) metrics: ModelMetrics,
    pub(super) call: ModelCall,
    pub(super) started: Instant,
    pub(super) usage: UsageReader,
}

impl Meter {
    pub(super) fn push(&mut self, data: &[u8]) {
        self.usage.push(data);
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.metrics.record(&self.call, &self.usage.finish(), self.started.elapsed());
    }
}
