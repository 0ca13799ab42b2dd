//! What the request handlers and the worker exchange.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::crdt::ObjectId;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot, watch};

use super::aggregator::LogAccess;
use super::error::Error;
use super::settings::Settings;
use super::view::Update;

/// Maximum number of queued operations, which is also the largest batch.
pub(super) const MAX_PENDING: usize = 512;

/// A read or an update of one object.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) id: ObjectId,
    pub(super) update: Option<Update>,
    pub(super) reply: oneshot::Sender<Result<Reply, Error>>,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    /// The object's value. `None` after an update of a set.
    pub(crate) value: Option<Value>,
    /// Whether Redis took part. If not, an update is only on the sidecar's disk.
    pub(crate) is_shared: bool,
    /// How far the value may be behind other agents' updates. `None` if this agent has never seen theirs.
    pub(crate) age: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Count(u64),
    Members(Vec<String>),
}

/// The `conflictFree` section of `/status`, and the source of the metrics.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CrdtStatus {
    pub(super) shard: Option<String>,
    pub(super) connected: bool,
    /// Why Redis is unavailable.
    pub(super) redis_trouble: Option<String>,
    /// Why the disk is unusable or the totals cannot be appended.
    pub(super) trouble: Option<String>,
    /// Why the fields of removed set members cannot be deleted from Redis.
    pub(super) reclaim_trouble: Option<String>,
    /// Whether the log's settings enable totals records.
    pub(super) logged: bool,
    /// Whether the log has every update that this agent knows of.
    #[serde(skip)]
    pub(super) is_flushed: bool,
    pub(super) aggregator: bool,
    pub(super) objects: usize,
    pub(super) fields: usize,
    /// Updates that reached Redis before their response.
    pub(super) updates_shared: u64,
    /// Updates that were acknowledged from the disk alone.
    pub(super) updates_deferred: u64,
}

#[derive(Debug)]
pub(super) struct Shared {
    /// `None` while the feature is off.
    pub(super) settings: watch::Sender<Option<Arc<Settings>>>,
    pub(super) queue: mpsc::Sender<Operation>,
    /// The queue's receiver, until the worker takes it.
    pub(super) operations: Mutex<Option<mpsc::Receiver<Operation>>>,
    pub(super) log: OnceLock<LogAccess>,
    pub(super) status: Mutex<CrdtStatus>,
}

impl Default for Shared {
    fn default() -> Self {
        let (queue, operations) = mpsc::channel(MAX_PENDING);
        let settings = watch::Sender::new(None);
        let operations = Mutex::new(Some(operations));
        Self { settings, queue, operations, log: OnceLock::new(), status: Mutex::default() }
    }
}
