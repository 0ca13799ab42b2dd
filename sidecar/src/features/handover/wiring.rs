//! What the listeners and the background tasks need to know about handovers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::rollout::{Role, RolloutReport};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use super::{Handover, View};

#[derive(Debug, Default)]
pub(crate) struct RolloutState {
    /// Set once the log is open, except in a backtest.
    pub(crate) handover: OnceLock<Arc<Handover>>,
    /// The writes that are being forwarded to an active agent. A drain waits for them.
    pub(crate) relayed_writes: TaskTracker,
    /// Notified when no known active agent accepts a forwarded request.
    pub(crate) roll_call_needed: Notify,
}

impl RolloutState {
    /// `None` for a class that has never used handovers.
    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&View) -> T) -> Option<T> {
        let view = self.handover.get()?.view();
        view.is_used().then(|| read(&view))
    }

    pub(crate) fn report(&self) -> Option<RolloutReport> {
        self.handover.get()?.report()
    }

    pub(crate) fn is_used(&self) -> bool {
        self.with_view(|_| ()).is_some()
    }

    /// Whether the class is paused for a handover.
    pub(crate) fn is_open(&self) -> bool {
        self.handover.get().is_some_and(|handover| handover.is_open())
    }

    /// The activation to whose agents this one forwards requests, if it does.
    pub(crate) fn relays_to(&self) -> Option<u32> {
        self.with_view(|view| relays(view).then_some(view.revisions.active.number))?
    }

    /// Whether this agent forwards requests, and is not about to be reset for an undo.
    pub(crate) fn keeps_relaying(&self) -> bool {
        self.with_view(|view| relays(view) && view.role() == Role::Retired && !view.is_needed()) == Some(true)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.with_view(|view| view.role() == Role::Active) == Some(true)
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Some(RolloutReport { active, .. }) = self.report() else { return };
        let pause = ConstGauge::new(Duration::from_millis(active.pause_ms).as_secs_f64());
        registry.register(
            "decree_handover_pause_seconds",
            "How long the last completed handover paused the class",
            pause,
        );
        let number = ConstGauge::new(i64::from(active.number));
        registry.register(
            "decree_handover_activation",
            "The number of completed handovers of the class",
            number,
        );
    }
}

fn relays(view: &View) -> bool {
    // An agent that has saved the final snapshot has no successor yet.
    let has_successor = || !view.is_leaving() || !view.revisions.admits(&view.own.revision);
    let is_out_of_service = if view.role() == Role::Retired { has_successor() } else { view.was_retired };
    is_out_of_service && view.own.address.is_some()
}
