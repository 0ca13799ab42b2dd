//! Follows the class's [pacing](crate::protocol::pacing) in the log, stores it, and reports this agent's costs.

use std::sync::Arc;

use crate::protocol::note::{Content, Note};
use crate::protocol::pacing::{Activity, Cost, Pacing};
use crate::replica::core::applied::Applied;
use crate::replica::history::SharedHistory;
use crate::replica::journal::{Error, FindingStore};
use crate::replica::ports::observer::{Observer, Reset};

#[derive(Debug)]
pub(crate) struct PacingTracker {
    pub(crate) agreed: Pacing,
    history: Arc<SharedHistory>,
    store: Arc<dyn FindingStore>,
}

impl PacingTracker {
    pub(super) fn new(history: Arc<SharedHistory>, store: Arc<dyn FindingStore>) -> Self {
        Self { agreed: Pacing::default(), history, store }
    }

    pub(crate) fn adopt(&mut self, pacing: Pacing) -> Result<(), Error> {
        if pacing != self.agreed {
            self.store.save_pacing(&pacing)?;
            self.agreed = pacing;
        }
        Ok(())
    }

    /// Queues a report for the history writer, if the cost is news to the class.
    pub(super) fn report(&self, activity: Activity, cost: Cost) {
        if let Some(report) = self.agreed.report(activity, cost) {
            self.history.costs.lock().insert(activity, report);
            self.history.changed.notify_one();
        }
    }
}

impl Observer for PacingTracker {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        match &applied.note {
            Some(Note { content: Content::Pacing(report), .. }) => self.adopt(self.agreed.with(*report)),
            _ => Ok(()),
        }
    }

    fn reset(&mut self, reset: Reset<'_>) {
        // The journal has already deleted it.
        if let Reset::Empty = reset {
            self.agreed = Pacing::default();
        }
    }
}
