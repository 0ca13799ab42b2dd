//! A running agent as a source, and the throttle that keeps its readers from slowing the engine.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Fingerprint;
use decree_wire::document::skips::Skips;
use decree_wire::origin::Origin;
use decree_wire::position::{EngineName, Position};
use decree_wire::rollout::Activation;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::query::Error;
use super::scan::Scan;
use super::source::{Facts, Reach, Source};
use super::story::Response;
use crate::backup::RevisionTracker;
use crate::log::follower::Follower;
use crate::log::{self, Log, StoredEntry};
use crate::replica::{IdentityKey, JournalReader};
use crate::snapshot::Snapshots;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::Part;
use crate::snapshot::store::fetch;
use crate::util::buffer::BufferPool;
use crate::util::task::spawn_blocking;

/// Applies separately to a request's wait for its turn and to its reads.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this, a member without a quorum shows the entries that its replica has read.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// After this, a scan reads only the entries that need no S3.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The sustained rate of all scans together, and how much of it an idle agent saves up.
const WEIGHT_PER_SECOND: u64 = 25_000;
const BURST: Duration = Duration::from_secs(20);
const MAX_PART_BYTES: u64 = 128 << 20;

/// Runs one scan at a time, at a limited rate. It holds the time at which the earlier ones are paid for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Throttle(Arc<Mutex<Option<Instant>>>);

/// The parts of an agent that a scan reads.
#[derive(Debug)]
pub(crate) struct LiveAgent {
    pub(crate) engine: EngineName,
    pub(crate) class: String,
    pub(crate) replicating: BTreeSet<String>,
    pub(crate) skips: Skips,
    /// The class's active revision.
    pub(crate) activation: Option<Activation>,
    pub(crate) log: Arc<dyn Log>,
    /// The same log, preceded by the retained entries in S3, if there are any.
    pub(crate) retained_log: Option<Arc<dyn Log>>,
    pub(crate) journal: JournalReader,
    pub(crate) snapshots: Snapshots,
    pub(crate) buffers: BufferPool,
}

impl LiveAgent {
    pub(crate) async fn scan<T: Send + 'static>(
        mut self,
        throttle: &Throttle,
        work: impl FnOnce(&Scan<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = async {
            let paid = Arc::clone(&throttle.0).lock_owned().await;
            if let Some(due) = paid.and_then(|paid| paid.checked_sub(BURST)) {
                sleep_until(due).await;
            }
            paid
        };
        let busy = |_| Error::unavailable("this agent is busy with other searches; try again");
        let mut paid = timeout(TIMEOUT, turn).await.map_err(busy)?;
        let deadline = Instant::now() + TIMEOUT;
        let facts =
            timeout_at(deadline, self.facts()).await.map_err(|_| timed_out())?.map_err(Error::unavailable)?;
        let source = LiveSource { agent: self, facts, runtime: Handle::current(), deadline };
        // The thread keeps the turn, even if the client leaves.
        let task = spawn_blocking(move || {
            let scan = Scan::new(&source, &source.facts);
            let result = work(&scan);
            let now = Instant::now();
            *paid = Some(
                paid.unwrap_or(now).max(now) + Duration::from_millis(scan.spent() * 1000 / WEIGHT_PER_SECOND),
            );
            result
        });
        timeout_at(deadline, task).await.map_err(|_| timed_out())?.map_err(Error::unavailable)?
    }

    /// This agent's response to the command at `position`, if it still has it.
    pub(crate) async fn response(self, position: Position) -> Result<Option<Response>, Error> {
        let task = spawn_blocking(move || {
            self.journal.outcome(position).map(|outcome| outcome.as_ref().map(Response::of_outcome))
        });
        timeout(TIMEOUT, task)
            .await
            .map_err(|_| timed_out())?
            .map_err(Error::unavailable)?
            .map_err(Error::unavailable)
    }

    /// Switches to the retained log, unless S3 is unavailable.
    async fn reach_back(&mut self) -> Reach {
        let Some(retained) = self.retained_log.take() else {
            let retains = self.snapshots.settings().is_some_and(|settings| settings.retention.is_some());
            return if retains { Reach::Retention } else { Reach::Snapshots };
        };
        match timeout(ARCHIVE_TIMEOUT, retained.earliest()).await {
            Ok(Ok(_)) => {
                self.log = retained;
                Reach::Retention
            }
            Ok(Err(error)) => Reach::Unreadable(error.to_string()),
            Err(_) => Reach::Unreadable(format!("the bucket did not respond within {ARCHIVE_TIMEOUT:?}")),
        }
    }

    async fn facts(&mut self) -> Result<Facts, log::Error> {
        let lineage =
            Lineage { incarnation: self.log.incarnation().await?, ancestors: self.log.ancestors().await? };
        let (followed, next) =
            self.journal.0.with_progress(|progress| (progress.incarnation.clone(), progress.next));
        if followed.is_some_and(|followed| followed != lineage.incarnation) {
            return Err(log::Error::Replaced("this agent still follows the earlier one".into()));
        }
        let head = match self.log.own_end() {
            Some(end) => end,
            None => timeout(HEAD_TIMEOUT, self.log.head()).await.ok().and_then(Result::ok).unwrap_or(next),
        };
        let reach = self.reach_back().await;
        let positions = self.log.earliest().await?..head;
        let index = self.journal.index();
        let origin = index.lock().latest().and_then(|latest| latest.state.settings.engine.origin.clone());
        let mut origin = origin.unwrap_or_else(|| Origin::new(self.engine.clone()));
        let skipped =
            self.skips.skipped.iter().filter(|place| *lineage.epoch_of(place.position) == place.log);
        origin.skipped.extend(skipped.map(|place| place.position));
        let mut snapshots =
            self.snapshots.catalog().map(|catalog| catalog.snapshots.clone()).unwrap_or_default();
        snapshots.retain(|manifest| self.snapshots.respects(manifest, &self.skips, &lineage));
        let class = Some(self.class.clone());
        let replicating = Some(self.replicating.clone());
        let buffers = self.buffers.clone();
        Ok(Facts { positions, reach, lineage, origin, class, replicating, snapshots, index, buffers })
    }
}

fn timed_out() -> Error {
    Error::unavailable("reading the history timed out; try again")
}

struct LiveSource {
    agent: LiveAgent,
    facts: Facts,
    runtime: Handle,
    deadline: Instant,
}

impl LiveSource {
    fn wait<T, E: std::fmt::Display>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, Error> {
        if Instant::now() >= self.deadline {
            return Err(timed_out());
        }
        self.runtime
            .block_on(timeout_at(self.deadline, work))
            .map_err(|_| timed_out())?
            .map_err(Error::unavailable)
    }

    /// The revision according to the entries that this process has read.
    fn indexed_revision(&self, class: &str, position: Position) -> Option<String> {
        let index = self.facts.index.lock();
        let next = index.latest()?.next;
        let (from, entries) = index.revision_entries();
        drop(index);
        if let Some(active) = &self.agent.activation
            && class == self.agent.class
            && active.revision.is_some()
            && (active.first..next).contains(&position)
        {
            return active.revision.clone();
        }
        let bases = self
            .facts
            .snapshots
            .iter()
            .filter(|manifest| manifest.id.class == class && manifest.id.position.next() >= from);
        let base = match from {
            Position(0) => &[][..],
            _ => std::slice::from_ref(bases.min_by_key(|manifest| manifest.id.position)?),
        };
        let gaps = self.facts.origin.gaps.clone();
        let mut tracker = RevisionTracker::new(base, gaps);
        for entry in entries {
            tracker.observe(&entry);
        }
        tracker.up_to(Position(next.0.checked_sub(1)?), &[class.to_owned()]).get(class)?.at(position)
    }

    /// The revision according to a later snapshot. Retention keeps one from the end of each revision.
    fn stored_revision(&self, class: &str, position: Position) -> Option<String> {
        let snapshots = self.facts.snapshots.iter();
        let later =
            snapshots.filter(|manifest| manifest.id.class == class && manifest.id.position >= position);
        let mut activations =
            later.filter_map(|manifest| Some(&manifest.revisions.as_ref()?.revisions.active));
        activations.find(|active| active.first <= position)?.revision.clone()
    }
}

impl Source for LiveSource {
    fn read(
        &self,
        positions: Range<Position>,
        visit: &mut dyn FnMut(StoredEntry) -> bool,
    ) -> Result<(), Error> {
        let log = &*self.agent.log;
        let mut follower = Follower::new(positions.start);
        self.wait(follower.open(log))?;
        while follower.position() < positions.end {
            let batch = self.wait(follower.next(log, POLL_INTERVAL))?;
            if !batch.entries.into_iter().all(|stored| stored.entry.position < positions.end && visit(stored))
            {
                break;
            }
        }
        Ok(())
    }

    fn part(&self, part: &Part) -> Result<Box<dyn Read + '_>, Error> {
        if part.bytes > MAX_PART_BYTES {
            return Err(Error::unavailable(
                "its file is too large to search in a running agent; use an export",
            ));
        }
        let store = self.agent.snapshots.store().map_err(Error::unavailable)?;
        let staging = self
            .agent
            .snapshots
            .staging()
            .map_err(Error::unavailable)?
            .create()
            .map_err(Error::unavailable)?;
        self.wait(fetch(&*store, part, &staging))?;
        // The open file outlives its staging directory.
        Ok(Box::new(File::open(staging.path(&part.name)).map_err(Error::unavailable)?))
    }

    fn find(&self, key: &IdentityKey, end: Position) -> Result<Option<(Position, Fingerprint)>, Error> {
        self.agent.journal.find(key, end).map_err(Error::unavailable)
    }

    fn status(&self, position: Position) -> Result<Option<u16>, Error> {
        self.agent.journal.status(position).map_err(Error::unavailable)
    }

    fn revision(&self, class: &str, position: Position) -> Option<String> {
        self.indexed_revision(class, position).or_else(|| self.stored_revision(class, position))
    }
}
