//! The deliveries that overlap.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::replica::core::decision::Decided;
use crate::replica::delivery::overlapping::{Ended, OpenLane};
use crate::replica::halt::Halt;
use crate::util::ambient::FutureSet;

pub(super) struct Running {
    pub(super) deliveries: FutureSet<(OpenLane, Arc<Decided>, Ended)>,
    /// Ends the waits between attempts.
    pub(super) stop: CancellationToken,
    /// Why a lane cannot continue.
    pub(super) halt: Option<Halt>,
}

impl Running {
    pub(super) fn new(stop: &CancellationToken) -> Self {
        Self { deliveries: FutureSet::new(), stop: stop.child_token(), halt: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deliveries.is_empty()
    }
}
