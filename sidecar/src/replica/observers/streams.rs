//! Reports the responses that were stopped because they did not end.

use std::sync::Arc;

use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::Observer;
use crate::replica::state::ReplicaState;
use crate::replica::streams::Streams;

#[derive(Debug)]
pub(crate) struct StreamReports {
    state: Arc<ReplicaState>,
    pub(crate) streams: Option<Arc<Streams>>,
}

impl StreamReports {
    pub(super) fn new(state: Arc<ReplicaState>) -> Self {
        Self { state, streams: None }
    }

    pub(crate) fn expire_warning(&self) {
        self.streams.iter().for_each(|streams| streams.expire_warning(&self.state));
    }
}

impl Observer for StreamReports {
    fn applied(&mut self, applied: &Applied) -> Result<(), Error> {
        if let Some((streams, (delivery, _))) = self.streams.as_ref().zip(applied.exchange()) {
            streams.report(&self.state, delivery.place.position, delivery.command);
        }
        Ok(())
    }
}
