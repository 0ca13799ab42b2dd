//! Downstream events: one agent of each class writes the outcomes of commands to a Kafka topic, exactly once.
//!
//! ```text
//!   replica ─▶ outbox ─▶ emitter ─ one transaction ─┬─▶ events topic
//!                ▲                                  └─▶ cursors topic ─┐
//!                └──────────── every agent follows the cursor ─────────┘
//! ```
//!
//! Every agent keeps the outcomes after the cursor in memory, so that it can take over. No snapshot is stored until
//! the cursor has passed it, so an agent that lacks outcomes can always get them by rebuilding its application.
//!
//! [Subscriptions](super::subscriptions) send the same events elsewhere, and need no Kafka.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use serde::Serialize;

pub(crate) mod carried;
#[cfg(feature = "kafka")]
mod cursor;
#[cfg(feature = "kafka")]
pub(crate) mod emitter;
mod observer;
pub(crate) mod outbox;
pub(crate) mod records;

use outbox::Outbox;

/// How long the cursor may stand still before that is reported. It covers a change of emitter.
const STALLED_AFTER: Duration = Duration::from_secs(20);

/// The agent's event state. Cheap to clone. It is off until the log's settings enable events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    outbox: Mutex<Outbox>,
    report: Mutex<Report>,
}

/// What the emitter task reports about itself.
#[derive(Clone, Debug, Default)]
struct Report {
    is_emitter: bool,
    emitted: u64,
    last_error: Option<String>,
}

/// The `events` section of `/status`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventsStatus {
    emitter: bool,
    /// The first position that has not been emitted. `None` until it has been read.
    cursor: Option<Position>,
    pending: usize,
    emitted: u64,
}

impl Events {
    pub(crate) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.0.outbox.lock()
    }

    fn report(&self) -> MutexGuard<'_, Report> {
        self.0.report.lock()
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.outbox().waiting_for() >= Some(STALLED_AFTER)
    }

    /// Returns `None` if events are off.
    pub(crate) fn status(&self) -> Option<EventsStatus> {
        let Report { is_emitter: emitter, emitted, .. } = *self.report();
        let outbox = self.outbox();
        outbox.is_enabled().then(|| EventsStatus {
            emitter,
            cursor: outbox.cursor(),
            pending: outbox.len(),
            emitted,
        })
    }

    /// The current problem, if any. It does not affect readiness.
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let why = self.is_stalled().then(|| self.report().last_error.clone())?;
        let why = why.unwrap_or_else(|| "no agent has emitted them yet".into());
        let message = format!(
            "Events are not reaching Kafka: {why}. None is lost, but proposals get 429 once too many are waiting."
        );
        Some(Trouble { reason: reason::EVENTS_STALLED.into(), message })
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Some(EventsStatus { emitter, pending, emitted, .. }) = self.status() else { return };
        let pending = ConstGauge::new(i64::try_from(pending).unwrap_or(i64::MAX));
        registry.register("decree_events_pending", "Outcomes that wait to be emitted", pending);
        registry.register(
            "decree_events_emitter",
            "Whether this agent emits",
            ConstGauge::new(i64::from(emitter)),
        );
        registry.register(
            "decree_events_emitted",
            "Events that this agent has committed",
            ConstCounter::new(emitted),
        );
    }
}
