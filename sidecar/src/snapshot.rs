//! Snapshots: one agent of each class periodically stores its state, so that new and rebuilt agents start from
//! there and the log before it can be deleted.
//!
//! ```text
//!   schedule ─ Start entry ─▶ replica captures ─▶ votes agree ─▶ build parts ─▶ upload ─▶ manifest ─▶ prune
//!   restore ◀─ verify ◀─ stage ◀─ catalog ◀────────────── store: S3, or the member's volume ◀────────────┘
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use decree_wire::document::skips::{Place, Skips, UnaffectedClasses};
use decree_wire::heartbeat::reason;
use decree_wire::pacing::Paced;
use decree_wire::position::{EngineName, Position};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

use crate::log::Log;
use crate::protocol::rounds::Rounds;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::protocol::vote::Vote;

pub(crate) mod ahead;
mod archived;
pub(crate) mod baseline;
pub(crate) mod blocks;
mod build;
pub(crate) mod candidate;
pub(crate) mod capture;
pub(crate) mod catalog;
pub(crate) mod checked_json;
mod clock;
pub(crate) mod command;
mod compaction;
mod confirmed;
pub(crate) mod control_reader;
pub(crate) mod copies;
pub(crate) mod deferred_writer;
pub(crate) mod download;
pub(crate) mod erasure;
pub(crate) mod error;
pub(crate) mod files;
pub(crate) mod fuzz;
pub(crate) mod hashed_file;
pub(crate) mod hasher;
pub(crate) mod hashing;
pub(crate) mod ignored;
pub(crate) mod kept;
pub(crate) mod local;
mod maintenance;
pub(crate) mod manifest;
pub(crate) mod observe;
#[cfg(test)]
mod old_format_tests;
pub(crate) mod part;
mod preparation;
mod publish;
mod relocate;
mod restorable;
pub(crate) mod retention;
#[cfg(not(decree_quickstart))]
pub(crate) mod s3;
mod save;
pub(crate) mod settings;
pub(crate) mod staged;
pub(crate) mod staging;
pub(crate) mod status;
pub(crate) mod store;
pub(crate) mod timeline;
mod transfer;
mod verified;
pub(crate) mod volume;
mod volume_state;
#[cfg(decree_quickstart)]
pub(crate) mod without_s3;

use capture::Capture;
use catalog::Catalog;
use clock::Clock;
use copies::Copies;
use error::Error;
use kept::KeptCopy;
use local::LocalStore;
use manifest::{Lineage, Manifest};
use preparation::Preparation;
use s3::S3Store;
use settings::{Bucket, Settings};
use staging::StagingArea;
use store::Store;

#[cfg(decree_quickstart)]
pub(crate) use without_s3 as s3;

/// The agent's snapshot state. Cheap to clone. It is off until it is configured.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    active: watch::Sender<Option<Arc<Active>>>,
    location: OnceLock<Location>,
    /// Takes the place of the configured bucket in a simulation.
    bucket: Option<Arc<dyn Store>>,
    log: OnceLock<Arc<dyn Log>>,
    catalog: watch::Sender<Option<Arc<Catalog>>>,
    /// The first position that the log or its archive still has, once that is known. 0 if nothing was trimmed.
    log_start: Mutex<Option<Position>>,
    /// Serializes listings, so that an older one never replaces a newer one.
    listing: tokio::sync::Mutex<()>,
    /// Notified when the catalog is likely to be out of date.
    stale: Notify,
    /// The last snapshot that any class is known to have stored.
    saved: watch::Sender<Option<SnapshotKey>>,
    /// Whether the local store has the group's newest snapshot of this class, as far as the peers can tell.
    synced: AtomicBool,
    copies: watch::Sender<Copies>,
    rounds: Mutex<Rounds>,
    clock: Clock,
    /// The round and vote to append next.
    vote: watch::Sender<Option<(Position, Vote)>>,
    /// Snapshots that other agents have rejected and that are not marked here yet, with the reasons.
    rejections: Mutex<BTreeMap<String, String>>,
    skipped: Mutex<(Vec<Place>, UnaffectedClasses)>,
    /// Receives the round once this agent's request has won.
    request: Mutex<Option<oneshot::Sender<Elected>>>,
    /// A snapshot is due until there is one at this position or later.
    wanted: Mutex<Option<Position>>,
    busy: AtomicBool,
    /// Messages by reason.
    troubles: Mutex<BTreeMap<&'static str, String>>,
    saves: AtomicU64,
    failures: AtomicU64,
    restored: Mutex<Option<Position>>,
    /// Alive while the replica hashes a copy of its state. Holds the round that awaits the result, if any.
    hashing: Mutex<Weak<Option<Position>>>,
    /// Notified when `hashing` is replaced.
    hashing_began: Notify,
    /// Notified when a handover needs the kept copy, which an unconfirmed round is holding.
    preempted: Notify,
    paced: Mutex<Paced>,
    /// The snapshots whose files are being stored. No manifest protects those from pruning yet.
    uploads: Mutex<Vec<Weak<Manifest>>>,
    /// The size of the sidecar's volume.
    volume_bytes: Mutex<Option<u64>>,
    /// How long this agent took to build and store its last snapshot.
    save_time: Mutex<Option<Duration>>,
    /// The position of this agent's last capture, and how long commands waited for it.
    pause: Mutex<Option<(Position, Duration)>>,
    preparation: Mutex<Option<Preparation>>,
    /// When the parts of large snapshots in the local store were last verified, by name.
    verified: Mutex<BTreeMap<String, Instant>>,
    erasure: watch::Sender<erasure::progress::Progress>,
}

/// A round that this agent has won, and the capture that its replica is working on.
type Elected = (Position, oneshot::Receiver<Result<Capture, Error>>);

#[derive(Debug)]
struct Active {
    settings: Settings,
    s3: Option<Result<Arc<S3Store>, Error>>,
    /// The buckets of [`Settings::previous`].
    previous: Vec<Arc<S3Store>>,
}

#[derive(Debug)]
struct Location {
    staging: StagingArea,
    local: Arc<LocalStore>,
    kept: Arc<KeptCopy>,
    /// Runs all network I/O, so that no connection depends on the replica's thread.
    runtime: Handle,
}

impl Snapshots {
    /// Snapshots that are kept in `bucket` instead of S3.
    pub(crate) fn in_bucket(bucket: Arc<dyn Store>) -> Self {
        Self(Arc::new(Inner { bucket: Some(bucket), ..Inner::default() }))
    }

    /// A store in `folder` that only receives imported snapshots. Must be called on the main runtime.
    pub(crate) fn temporary(engine: EngineName, folder: &Path, staging: &StagingArea) -> Self {
        let local = Arc::new(LocalStore::new(folder, staging.clone()));
        let kept = KeptCopy::new(StagingArea::new(folder, None));
        let location = Location { staging: staging.clone(), local, kept, runtime: Handle::current() };
        let snapshots = Self(Arc::new(Inner { location: location.into(), ..Inner::default() }));
        snapshots.configure(Some(Settings::new(engine)));
        snapshots
    }

    /// Sets the state directory and its size limit. Must be called on the main runtime.
    pub(crate) fn locate(&self, state: &Path, limit: Option<u64>) {
        self.0.location.get_or_init(|| {
            let staging = StagingArea::new(state, limit);
            staging.clear();
            let local = Arc::new(LocalStore::new(state, staging.clone()));
            let kept = KeptCopy::new(staging.clone());
            Location { staging, local, kept, runtime: Handle::current() }
        });
    }

    /// Sets the log whose snapshots are managed.
    pub(crate) fn attach(&self, log: Arc<dyn Log>) {
        self.0.log.get_or_init(|| log);
    }

    /// Applies a configuration. `None` turns snapshots off.
    pub(crate) fn configure(&self, settings: Option<Settings>) {
        let before = self.settings();
        if before == settings {
            return;
        }
        let bucket = |settings: &Option<Settings>| Some(settings.as_ref()?.configured.s3.clone());
        if bucket(&before) != bucket(&settings) {
            self.0.catalog.send_replace(None);
        }
        let active = settings.map(|settings| {
            let Settings { engine, configured, access_key, tls, .. } = &settings;
            let open = |s3| S3Store::new(s3, engine, access_key.as_ref(), tls).map(Arc::new);
            let previous = settings.previous.iter().filter_map(|Bucket { s3, access_key, tls }| {
                S3Store::new(s3, engine, access_key.as_ref(), tls).map(Arc::new).ok()
            });
            let s3 = if self.0.bucket.is_none() { configured.s3.as_ref().map(open) } else { None };
            Arc::new(Active { s3, previous: previous.collect(), settings })
        });
        self.0.troubles.lock().clear();
        self.0.active.send_replace(active);
        self.0.stale.notify_one();
    }

    /// Sets the skipped commands. A snapshot that includes one is useless.
    pub(crate) fn set_skips(&self, skips: &Skips, unaffected: &UnaffectedClasses) {
        let skipped = (skips.skipped.clone(), unaffected.clone());
        if std::mem::replace(&mut *self.0.skipped.lock(), skipped.clone()) != skipped {
            self.0.catalog.send_replace(None);
            self.0.stale.notify_one();
        }
    }

    /// Whether a snapshot includes none of the commands in `skips`.
    pub(crate) fn respects(&self, manifest: &Manifest, skips: &Skips, lineage: &Lineage) -> bool {
        let (_, unaffected) = &*self.0.skipped.lock();
        manifest.respects(skips, unaffected, lineage)
    }

    /// The settings, or `None` if snapshots are off.
    pub(crate) fn settings(&self) -> Option<Settings> {
        self.active().map(|active| active.settings.clone())
    }

    /// Waits until snapshots are on.
    pub(crate) async fn enabled(&self) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.0.active.subscribe().wait_for(Option::is_some).await;
    }

    fn active(&self) -> Option<Arc<Active>> {
        self.0.active.borrow().clone()
    }

    /// The S3 store, or `None` if no bucket is configured.
    pub(crate) fn s3(&self) -> Option<Result<Arc<S3Store>, Error>> {
        self.active()?.s3.clone()
    }

    fn location(&self) -> Result<&Location, Error> {
        self.0.location.get().ok_or_else(|| Error::failed("the state directory is not open yet"))
    }

    fn log(&self) -> Result<&dyn Log, Error> {
        self.0.log.get().map(Arc::as_ref).ok_or_else(|| Error::failed("the log is not open yet"))
    }

    pub(crate) fn staging(&self) -> Result<&StagingArea, Error> {
        Ok(&self.location()?.staging)
    }

    pub(crate) fn kept(&self) -> Result<&Arc<KeptCopy>, Error> {
        Ok(&self.location()?.kept)
    }

    pub(crate) fn store(&self) -> Result<Arc<dyn Store>, Error> {
        match (self.s3(), &self.0.bucket) {
            (Some(s3), _) => Ok(s3?),
            (None, Some(bucket)) => Ok(bucket.clone()),
            (None, None) => Ok(self.location()?.local.clone()),
        }
    }

    /// The most recently loaded catalog.
    pub(crate) fn catalog(&self) -> Option<Arc<Catalog>> {
        self.0.catalog.borrow().clone()
    }

    pub(crate) async fn lineage(&self) -> Result<Lineage, Error> {
        let log = self.log()?;
        let incarnation = log.incarnation().await.map_err(Error::failed)?;
        Ok(Lineage { incarnation, ancestors: log.ancestors().await.map_err(Error::failed)? })
    }

    async fn load(&self, store: &dyn Store, lineage: Lineage) -> Result<Catalog, Error> {
        Ok(self.with_skips(Catalog::load(store, lineage).await?))
    }

    /// Loads the current store. In a bucket, it reads only the manifests that are new or `doubted`.
    async fn load_changes(&self, lineage: Lineage, doubted: &[String]) -> Result<Catalog, Error> {
        let store = self.store()?;
        let files = store.list().await?;
        let previous = self.catalog().filter(|_| store.is_remote());
        let cached = previous.as_ref().map(|previous| previous.cached(&files, doubted)).unwrap_or_default();
        Ok(self.with_skips(Catalog::from_listing(&*store, lineage, files, cached).await?))
    }

    fn with_skips(&self, mut catalog: Catalog) -> Catalog {
        let (skipped, unaffected) = &*self.0.skipped.lock();
        catalog.skips.skipped.clone_from(skipped);
        catalog.unaffected.clone_from(unaffected);
        catalog
    }

    /// Lists the store again.
    pub(crate) async fn refresh(&self) -> Result<Arc<Catalog>, Error> {
        self.reread(&[]).await
    }

    /// Lists the store, and reads the manifests of this class's newest `keep` snapshots again.
    async fn reread_recent(&self) -> Result<Arc<Catalog>, Error> {
        let mut names = Vec::new();
        if let Some((active, catalog)) = self.active().zip(self.catalog()) {
            let Settings { class, configured, .. } = &active.settings;
            names.extend(catalog.recent(class, configured.keep).map(Manifest::name));
        }
        self.reread(&names).await
    }

    /// Lists the store, and reads the named manifests even if they are known.
    async fn reread(&self, doubted: &[String]) -> Result<Arc<Catalog>, Error> {
        let _guard = self.0.listing.lock().await;
        let active = self.active();
        let lineage = self.lineage().await?;
        let loaded = Box::pin(self.load_changes(lineage, doubted)).await.map(Arc::new);
        if active.as_ref().map(Arc::as_ptr) != self.active().as_ref().map(Arc::as_ptr) {
            return Err(Error::failed("the snapshot settings changed"));
        }
        let trouble = loaded.as_ref().err().map(|error| {
            format!(
                "Cannot list the snapshots: {error}. No snapshot is taken or restored until the store is \
                 available. Check the bucket in spec.snapshots and its credentials."
            )
        });
        self.report(reason::SNAPSHOT_STORE_UNAVAILABLE, trouble);
        self.0.catalog.send_replace(Some(loaded.clone()?));
        loaded
    }

    /// Sets or clears a problem.
    pub(crate) fn report(&self, reason: &'static str, message: Option<String>) {
        let mut troubles = self.0.troubles.lock();
        let Some(message) = message else {
            troubles.remove(reason);
            return;
        };
        if troubles.insert(reason, message.clone()).as_ref() != Some(&message) {
            tracing::warn!(reason, "{message}");
        }
    }

    /// Makes a snapshot due, regardless of the schedule, until the class has one at `position` or later.
    pub(crate) fn want(&self, position: Position) {
        let mut wanted = self.0.wanted.lock();
        *wanted = Some(position).max(*wanted);
    }

    /// Whether this agent is taking a snapshot.
    pub(crate) fn is_busy(&self) -> bool {
        self.0.busy.load(Ordering::Relaxed)
    }
}
