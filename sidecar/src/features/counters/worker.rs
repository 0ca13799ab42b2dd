//! The task that owns the disk, the Redis connection and the view. It handles operations in batches, so that
//! concurrent updates share one sync and one round trip.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_wire::crdt::{Fields, Kind, ObjectId, Shards};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::aggregator::Aggregator;
use super::error::Error;
use super::redis_store::RedisStore;
use super::settings::Settings;
use super::shard_file::ShardFile;
use super::shared::{MAX_PENDING, Operation, Reply, Shared, Value};
use super::view::{Batch, Update, View};
use crate::replica::{AppliedTotals, LogTotals};
use crate::util::task::{self, spawn_blocking};

/// Delay before reconnecting to Redis or reopening the disk.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves `operations` from the moment that the feature is first enabled.
pub(super) async fn run(shared: Arc<Shared>, mut operations: mpsc::Receiver<Operation>, folder: PathBuf) {
    let mut changes = shared.settings.subscribe();
    let _ = changes.wait_for(Option::is_some).await;
    let file = open_disk(&shared, &mut operations, folder).await;
    let mut worker = Worker::new(Arc::clone(&shared), file);
    loop {
        let settings = changes.borrow_and_update().clone();
        match settings {
            Some(settings) => {
                let changed = async { _ = changes.changed().await };
                Box::pin(worker.serve(&settings, &mut operations, changed)).await;
            }
            None => _ = changes.changed().await,
        }
    }
}

/// Opens the shard file, and refuses operations for as long as that fails.
async fn open_disk(
    shared: &Shared,
    operations: &mut mpsc::Receiver<Operation>,
    folder: PathBuf,
) -> ShardFile {
    loop {
        let folder = folder.clone();
        let error = match blocking(move || ShardFile::open(&folder)).await {
            Ok(file) => return file,
            Err(error) => error.to_string(),
        };
        shared.status.lock().trouble =
            Some(format!("Cannot open the counters and sets on the sidecar's disk: {error}."));
        let refusing = async {
            while let Some(operation) = operations.recv().await {
                let _ = operation.reply.send(Err(Error::Disk(error.clone())));
            }
            std::future::pending::<Infallible>().await
        };
        let _ = tokio::time::timeout(RETRY_DELAY, refusing).await;
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

struct Worker {
    shared: Arc<Shared>,
    file: Arc<Mutex<ShardFile>>,
    shard: String,
    view: View,
    /// The log's state that was last merged into the view.
    logged: Arc<AppliedTotals>,
    /// When the view last held everything in Redis.
    synced: Option<SystemTime>,
    /// `None` while Redis is unavailable.
    redis: Option<RedisStore>,
    aggregator: Aggregator,
    /// Why Redis did not delete the reclaimed fields.
    delete_error: Option<String>,
}

impl Worker {
    fn new(shared: Arc<Shared>, file: ShardFile) -> Self {
        let shard = file.shard().to_owned();
        let mut view = View::default();
        view.merge(file.own());
        shared.status.lock().shard = Some(shard.clone());
        let file = Arc::new(Mutex::new(file));
        let aggregator = Aggregator::default();
        Self {
            shared,
            file,
            shard,
            view,
            logged: Arc::default(),
            synced: None,
            redis: None,
            aggregator,
            delete_error: None,
        }
    }

    /// Serves operations with one version of the settings, until `changed` completes.
    async fn serve(
        &mut self,
        settings: &Arc<Settings>,
        operations: &mut mpsc::Receiver<Operation>,
        changed: impl Future<Output = ()>,
    ) {
        for id in settings.declared() {
            self.view.merge_object(&id, &Fields::default());
        }
        let connect = |delay: Duration| {
            let settings = Arc::clone(settings);
            AbortOnDropHandle::new(task::spawn(async move {
                sleep(delay).await;
                RedisStore::open(settings).await
            }))
        };
        let mut connecting = Some(connect(Duration::ZERO));
        let mut ticks = interval(settings.interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut changed = std::pin::pin!(changed);
        let mut batch = Vec::new();
        loop {
            if self.redis.is_none() && connecting.is_none() {
                connecting = Some(connect(RETRY_DELAY));
            }
            tokio::select! {
                biased;
                () = &mut changed => break,
                Some(opened) = async { Some(connecting.as_mut()?.await) } => {
                    connecting = None;
                    match opened.unwrap_or_else(|error| Err(error.to_string())) {
                        Ok(redis) => {
                            self.redis = Some(redis);
                            self.synchronize(settings).await;
                        }
                        Err(error) => self.disconnect(error),
                    }
                }
                _ = ticks.tick() => {
                    self.synchronize(settings).await;
                    // Leave a full interval for operations, however long that took.
                    ticks.reset();
                }
                _ = operations.recv_many(&mut batch, MAX_PENDING) => self.handle(std::mem::take(&mut batch)).await,
            }
        }
        self.redis = None;
        self.shared.status.lock().connected = false;
    }

    async fn handle(&mut self, batch: Vec<Operation>) {
        self.merge_log();
        // A removal must first observe what other agents have added.
        let removes = batch.iter().filter(|operation| matches!(operation.update, Some(Update::Remove(_))));
        self.exchange(&Shards::default(), removes.map(|operation| operation.id.clone()).collect()).await;

        let mut pending = Batch::default();
        let mut stage = |Operation { id, update, .. }: &Operation| match update {
            Some(update) => self.view.stage(&mut pending, &self.shard, id, update),
            None => Ok(()),
        };
        let staged: Vec<_> = batch.iter().map(&mut stage).collect();
        let stored = self.store(&pending.changes).await;
        let changes = if stored.is_ok() { pending.changes } else { Shards::default() };
        let read = batch.iter().filter(|operation| returns_value(operation));
        self.exchange(&changes, read.map(|operation| operation.id.clone()).collect()).await;

        for (operation, staged) in batch.into_iter().zip(staged) {
            let accepted = if operation.update.is_some() { staged.and(stored.clone()) } else { Ok(()) };
            let reply = accepted.map(|()| self.reply(&operation));
            let _ = operation.reply.send(reply); // The client may have disconnected.
        }
    }

    /// Syncs `changes` to the disk and then merges them into the view.
    async fn store(&mut self, changes: &Shards) -> Result<(), Error> {
        if changes.0.is_empty() {
            return Ok(());
        }
        let file = Arc::clone(&self.file);
        let copy = changes.clone();
        let written = blocking(move || file.lock().append(&copy));
        written.await.map_err(|error| Error::Disk(error.to_string()))?;
        self.view.merge(changes);
        self.shared.status.lock().is_flushed = false;
        Ok(())
    }

    /// Writes `changes` to Redis and refreshes the objects in `read`, unless Redis is unavailable.
    async fn exchange(&mut self, changes: &Shards, read: BTreeSet<ObjectId>) {
        let Some(redis) = &mut self.redis else { return };
        match redis.exchange(changes, &read).await {
            // Reading an object that does not exist must not create it.
            Ok(found) => {
                for (id, fields) in found.0.iter().filter(|(_, fields)| !fields.0.is_empty()) {
                    self.view.merge_object(id, fields);
                }
            }
            Err(error) => self.disconnect(error),
        }
    }

    fn reply(&self, operation: &Operation) -> Reply {
        let is_shared = self.redis.is_some();
        if operation.update.is_some() {
            let mut status = self.shared.status.lock();
            *(if is_shared { &mut status.updates_shared } else { &mut status.updates_deferred }) += 1;
        }
        let empty = Fields::default();
        let fields = self.view.shards().0.get(&operation.id).unwrap_or(&empty);
        let value = returns_value(operation).then(|| match operation.id.kind {
            Kind::Counter => Value::Count(fields.total()),
            Kind::Set => Value::Members(fields.members().into_iter().map(Into::into).collect()),
        });
        Reply { value, is_shared, age: if is_shared { Some(Duration::ZERO) } else { self.age() } }
    }

    /// The time since the view was last complete, through Redis or through the log.
    fn age(&self) -> Option<Duration> {
        let log_time =
            if self.logged.settings.is_some() { u64::try_from(self.logged.log_time).ok() } else { None };
        let latest = self.synced.max(log_time.map(|time| UNIX_EPOCH + Duration::from_millis(time)))?;
        Some(latest.elapsed().unwrap_or_default())
    }

    fn merge_log(&mut self) {
        let Some(access) = self.shared.log.get() else { return };
        let LogTotals { applied, reclaims, .. } = access.replica.log().totals();
        if reclaims {
            self.view.start_reclaiming();
        }
        if !Arc::ptr_eq(&applied, &self.logged) {
            self.view.merge(&applied.shards);
            self.logged = applied;
        }
    }

    /// Makes Redis and the view equal, aggregates, and publishes the status.
    async fn synchronize(&mut self, settings: &Settings) {
        self.merge_log();
        if let Err(error) = self.repair_and_aggregate(settings).await {
            self.disconnect(error);
        }
        self.file.lock().reclaim(self.view.shards());
        let reclaim_trouble = self.reclaim_trouble();
        let unlogged = self.view.shards().missing_from(&self.logged.shards);
        let mut status = self.shared.status.lock();
        status.is_flushed = unlogged.0.values().all(|fields| fields.0.is_empty());
        status.reclaim_trouble = reclaim_trouble;
        status.connected = self.redis.is_some();
        if status.connected && status.redis_trouble.take().is_some() {
            tracing::info!("Redis is available");
        }
        status.logged =
            self.shared.log.get().is_some_and(|access| access.replica.log().totals().enabled.is_some());
        status.aggregator = status.connected && self.aggregator.has_lease;
        status.trouble.clone_from(&self.aggregator.trouble);
        status.objects = self.view.shards().0.len();
        status.fields = self.view.shards().0.values().map(|fields| fields.0.len()).sum();
    }

    fn reclaim_trouble(&self) -> Option<String> {
        let error = self.delete_error.as_ref()?;
        Some(format!(
            "Cannot delete removed set members from Redis ({error}). Allow its user the command hdel."
        ))
    }

    /// Writes whatever Redis lacks: deferred updates, and anything that it lost in a failover or a restart. Then deletes
    /// the fields that those make redundant.
    async fn repair_and_aggregate(&mut self, settings: &Settings) -> Result<(), String> {
        let Some(redis) = &mut self.redis else { return Ok(()) };
        let found = redis.read_all().await?;
        // First, so that no field is written that the ranges in Redis cover.
        self.view.merge(&found);
        let missing = self.view.shards().missing_from(&found);
        let reclaimed = self.view.reclaimed(&found);
        let repaired = redis.exchange(&missing, &missing.0.keys().cloned().collect()).await?;
        self.view.merge(&repaired);
        // A user from before reclaiming may lack the permission, and everything else works without it.
        self.delete_error = redis.delete(&reclaimed).await.err();
        self.synced = Some(SystemTime::now());
        let Some(access) = self.shared.log.get() else { return Ok(()) };
        self.aggregator.round(access, redis, settings, &self.shard, self.view.shards()).await
    }

    fn disconnect(&mut self, error: String) {
        self.redis = None;
        self.delete_error = None;
        let mut status = self.shared.status.lock();
        if status.redis_trouble.is_none() {
            tracing::warn!(error, "Redis is unavailable; keeping updates on the sidecar's disk");
        }
        status.connected = false;
        status.aggregator = false;
        status.redis_trouble = Some(error);
    }
}

fn returns_value(operation: &Operation) -> bool {
    matches!(operation.update, None | Some(Update::Increment(_)))
}
