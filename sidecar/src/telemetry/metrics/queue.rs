//! Metrics of the queue in which requests wait before the log.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Why a request got 429 instead of a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Deadline,
    ClientsLeaving,
    /// Its deadline passed during a pause.
    Stalled,
    Full,
    AsyncBacklog,
}

impl Refusal {
    fn label(self) -> &'static str {
        match self {
            Self::Deadline => "deadline",
            Self::ClientsLeaving => "clients_leaving",
            Self::Stalled => "stalled",
            Self::Full => "full",
            Self::AsyncBacklog => "async_backlog",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct QueueMetrics {
    wait: Histogram,
    refusals: Family<[(&'static str, &'static str); 1], Counter>,
    abandoned: Counter,
}

impl QueueMetrics {
    pub(super) fn new(wait: Histogram) -> Self {
        Self { wait, refusals: Family::default(), abandoned: Counter::default() }
    }

    pub(crate) fn record_wait(&self, waited: Duration) {
        self.wait.observe(waited.as_secs_f64());
    }

    pub(crate) fn record_refusal(&self, refusal: Refusal) {
        self.refusals.get_or_create(&[("reason", refusal.label())]).inc();
    }

    pub(crate) fn record_abandoned(&self) {
        self.abandoned.inc();
    }

    pub(crate) fn register(&self, registry: &mut Registry, waiting: usize, is_overloaded: bool) {
        let Self { wait, refusals, abandoned } = self.clone();
        let waiting = ConstGauge::new(i64::try_from(waiting).unwrap_or(i64::MAX));
        let overloaded = ConstGauge::new(i64::from(is_overloaded));
        registry.register("decree_queue_length", "Requests that wait to be ordered", waiting);
        registry.register(
            "decree_queue_wait_seconds",
            "Time that a queued request waited for its turn",
            wait,
        );
        registry.register("decree_queue_refusals", "Requests that were not ordered, by reason", refusals);
        registry.register("decree_queue_abandoned", "Queued requests whose client left", abandoned);
        registry.register("decree_overloaded", "1 while the agent reports overload", overloaded);
    }
}
