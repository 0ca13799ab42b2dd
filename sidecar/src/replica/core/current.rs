//! The state from which a core starts.

use std::sync::Arc;

use super::Core;
use super::decision::{ActiveSettings, Decider, LogState, Role};
use super::schedules::ActiveSchedules;
use super::totals::AppliedTotals;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::schema::Checkpoint;

/// The checkpoint, and the settings, totals, schedules and subscriptions in effect there.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) checkpoint: Checkpoint,
    pub(crate) settings: Arc<ActiveSettings>,
    pub(crate) totals: Arc<AppliedTotals>,
    pub(crate) schedules: Arc<ActiveSchedules>,
    pub(crate) subscriptions: Ledger,
}

impl Current {
    /// A core that continues from here.
    pub(in crate::replica) fn core(&self, role: Role) -> Core {
        Core::new(Decider::new(role, self.log_state()), self.checkpoint.last, self.checkpoint.chain.clone())
    }

    pub(crate) fn log_state(&self) -> LogState {
        LogState {
            log_time: self.checkpoint.log_time,
            floor: self.checkpoint.floor,
            call_entries: self.checkpoint.call_entries.clone(),
            settings: Arc::clone(&self.settings),
            totals: Arc::clone(&self.totals),
            schedules: Arc::clone(&self.schedules),
            subscriptions: self.subscriptions.clone(),
        }
    }
}
