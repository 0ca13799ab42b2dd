//! Counters and sets that agents update through Redis, without waiting for the log.
//!
//! ```text
//!   request ─▶ worker ─▶ shard file (synced) ─▶ Redis ─▶ response
//!                │                                │
//!                └─ view ◀── every interval ──────┘
//!                     └─▶ aggregator (one agent) ─▶ log ─▶ replicas ─▶ applications
//! ```
//!
//! The disk, Redis and the log all hold the same structure, [`decree_wire::crdt::Shards`], and each is merged
//! into the others by maximum. Any of them can therefore repair another, and no repair can count twice.
//! Each also replaces the fields of removed set members with ranges, which merge in the same way.
//!
//! Each sidecar's disk has its own shard. Old shards are never combined into one, because an agent that returned with
//! its disk would then count twice.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::crdt::ObjectId;
use decree_wire::heartbeat::{Trouble, reason};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

mod aggregator;
#[cfg(not(decree_quickstart))]
mod connect;
mod error;
#[cfg(not(decree_quickstart))]
mod redis_store;
mod settings;
mod shard_file;
mod shared;
mod view;
#[cfg(decree_quickstart)]
mod without_redis;
mod worker;

pub(crate) use aggregator::LogAccess;
pub(crate) use error::Error;
pub(crate) use settings::Settings;
pub(crate) use shared::{CrdtStatus, Reply, Value};
use shared::{Operation, Shared};
pub(crate) use view::Update;
#[cfg(decree_quickstart)]
use without_redis as redis_store;

/// Timeout for an operation. Only a stalled disk can use it up.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent's counters and sets. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Crdts(Arc<Shared>);

impl Crdts {
    /// Turns the feature on or off, or changes its settings.
    pub(crate) fn configure(&self, settings: Option<Settings>) {
        if self.0.settings.borrow().as_deref() != settings.as_ref() {
            self.0.settings.send_replace(settings.map(Arc::new));
        }
    }

    /// Enables aggregation and reseeding, once the log is open.
    pub(crate) fn attach(&self, log: LogAccess) {
        let _ = self.0.log.set(log);
    }

    /// Runs the worker, with its files in `folder`, until `stop` is canceled.
    pub(crate) async fn run(self, folder: PathBuf, stop: CancellationToken) {
        let operations = self.0.operations.lock().take();
        if let Some(operations) = operations {
            stop.run_until_cancelled(worker::run(self.0, operations, folder)).await;
        }
    }

    /// Applies `update` to an object, or only reads it.
    pub(crate) async fn execute(&self, id: ObjectId, update: Option<Update>) -> Result<Reply, Error> {
        if !self.is_enabled() {
            return Err(Error::Disabled);
        }
        let (reply, replied) = oneshot::channel();
        self.0.queue.try_send(Operation { id, update, reply }).map_err(|_| Error::Busy)?;
        match tokio::time::timeout(OPERATION_TIMEOUT, replied).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }

    fn is_enabled(&self) -> bool {
        self.0.settings.borrow().is_some()
    }

    /// `None` while the feature is off.
    pub(crate) fn status(&self) -> Option<CrdtStatus> {
        self.is_enabled().then(|| self.0.status.lock().clone())
    }

    /// Whether the log has every update that this agent has acknowledged or seen in Redis.
    pub(crate) fn is_flushed(&self) -> bool {
        self.status().is_none_or(|status| status.is_flushed)
    }

    /// Problems to report in heartbeats. None of them makes the agent unready.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let Some(CrdtStatus { redis_trouble, trouble, reclaim_trouble, .. }) = self.status() else {
            return Vec::new();
        };
        let unavailable = redis_trouble.map(|error| {
            format!(
                "Cannot use Redis ({error}), so updates stay on the sidecar's disk. Check Redis and \
                 spec.conflictFree.redis."
            )
        });
        let redis = unavailable
            .or(reclaim_trouble)
            .map(|message| Trouble { reason: reason::REDIS_UNAVAILABLE.into(), message });
        let stalled = trouble.map(|message| Trouble { reason: reason::TOTALS_STALLED.into(), message });
        redis.into_iter().chain(stalled).collect()
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Some(status) = self.status() else { return };
        for (name, help, value) in [
            ("decree_crdt_redis_up", "Whether Redis is available", usize::from(status.connected)),
            (
                "decree_crdt_aggregator",
                "Whether this agent appends the totals",
                usize::from(status.aggregator),
            ),
            ("decree_crdt_objects", "Number of counters and sets", status.objects),
            ("decree_crdt_fields", "Number of fields in all counters and sets", status.fields),
        ] {
            registry.register(name, help, ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)));
        }
        let updates = Family::<[(&str, &str); 1], Counter>::default();
        updates.get_or_create(&[("result", "shared")]).inc_by(status.updates_shared);
        updates.get_or_create(&[("result", "deferred")]).inc_by(status.updates_deferred);
        registry.register("decree_crdt_updates", "Acknowledged updates of counters and sets", updates);
    }
}
