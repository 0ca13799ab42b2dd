//! Copies the group's log to S3, so that the group can continue from its snapshots after losing every member.
//!
//! ```text
//!   running ─ all members stop ─▶ commit seal ─▶ upload ─▶ head says sealed     nothing acknowledged is missing
//!   running ◀─ commit unseal ◀─ conditional PUT consumes the seal ◀─ a member is running
//! ```
//!
//! Every member drops the records that are committed between a seal and an unseal, so none is acknowledged.
//!
//! A seal in the head thus proves that the archive is complete. The group must consume it before it accepts writes
//! again. Otherwise a later crash would look like that clean shutdown.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_wire::group::Genesis;
use decree_wire::heartbeat::{State, reason};
use decree_wire::position::Position;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::RaftLog;
use super::codec;
use super::heartbeat::inbox::HeartbeatStore;
use super::leader::Leadership;
use super::transport::rpc::ProposeResult;
use crate::snapshot::Snapshots;
use crate::snapshot::error::Error;
use crate::snapshot::s3::S3Store;

mod erase;
pub(crate) mod fallback;
pub(crate) mod fuzz;
mod head;
pub(crate) mod read;
pub(crate) mod restore;
mod retained;
mod upload;

use upload::Uploader;

/// Interval between uploads, and so about the most that an unclean loss of all members costs.
const UPLOAD_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Backoff after failed uploads. A seal is retried at the minimum, because it blocks writes or has little time.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(MIN_RETRY_DELAY)
    .with_max_delay(MAX_RETRY_DELAY)
    .without_max_times();
/// A member that has not responded to the leader for this long is ignored when deciding to seal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Archiver {
    pub(crate) log: RaftLog,
    pub(crate) snapshots: Snapshots,
    pub(crate) genesis: Genesis,
    pub(crate) cluster: String,
    pub(crate) heartbeats: HeartbeatStore,
    /// Canceled once this agent has drained.
    pub(crate) stopping: CancellationToken,
}

/// What one leader has uploaded.
#[derive(Debug, Default)]
struct Uploaded {
    /// When the last upload succeeded, and the index after its last entry.
    last: Option<(Instant, u64)>,
    seal: Option<u64>,
    /// The archive has no entry before this index.
    erased: u64,
}

impl Archiver {
    /// Archives whenever this member is the leader. `may_seal` tells whether the log's level allows seals.
    pub(crate) async fn run(&self, may_seal: impl Fn() -> bool) {
        loop {
            let leadership = self.log.wait_for_leadership().await;
            tokio::select! {
                biased;
                () = leadership.lost() => {}
                () = Box::pin(self.archive(&leadership, &may_seal)) => {}
            }
            self.snapshots.report(reason::ARCHIVE_STALLED, None);
            self.snapshots.report(reason::CONDITIONAL_WRITES_UNSUPPORTED, None);
        }
    }

    async fn archive(&self, leadership: &Leadership, may_seal: impl Fn() -> bool) {
        let mut uploaded = Uploaded::default();
        let mut saved = self.snapshots.saved();
        let mut backoff = BACKOFF.build();
        loop {
            let is_sealed = self.log.node.store.sealed().is_some();
            if !is_sealed {
                self.snapshots.enabled().await;
            }
            // Older snapshots are not pruned until the archive has reached a newer one.
            if saved.has_changed().unwrap_or_default() {
                saved.mark_unchanged();
                uploaded.last = None;
            }
            let result = self.step(leadership, may_seal(), &mut uploaded).await;
            let effect = match is_sealed {
                true => {
                    "The group was shut down, and accepts no writes until it has recorded in the bucket that it runs again"
                }
                false => "Until it can, losing all members loses the commands since the last upload",
            };
            let trouble = result
                .as_ref()
                .err()
                .map(|error| format!("Cannot update the log in the bucket: {error}. {effect}."));
            self.snapshots.report(reason::ARCHIVE_STALLED, trouble);
            if result.is_ok() {
                backoff = BACKOFF.build();
                sleep(POLL_INTERVAL).await;
            } else if is_sealed || self.stopping.is_cancelled() {
                sleep(MIN_RETRY_DELAY).await;
            } else {
                self.pause(backoff.next().unwrap_or(MAX_RETRY_DELAY)).await;
            }
        }
    }

    /// Sleeps for `delay`, or until the agent stops or its settings change.
    async fn pause(&self, delay: Duration) {
        let started = Instant::now();
        let settings = self.snapshots.settings();
        while started.elapsed() < delay
            && !self.stopping.is_cancelled()
            && self.snapshots.settings() == settings
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the server can fence a deposed leader, without which a seal proves nothing. Reports it if not.
    async fn supports_seals(&self, s3: &S3Store) -> Result<bool, Error> {
        let is_supported = s3.enforces_conditions().await?;
        let warning = (!is_supported).then(|| {
            format!(
                "The server of {} does not enforce conditional writes, so the log is never sealed. After all pods \
                 have stopped, you must approve recovery from the bucket. Use another server, or persistent volumes.",
                s3.url()
            )
        });
        self.snapshots.report(reason::CONDITIONAL_WRITES_UNSUPPORTED, warning);
        Ok(is_supported)
    }

    async fn step(
        &self,
        leadership: &Leadership,
        may_seal: bool,
        uploaded: &mut Uploaded,
    ) -> Result<(), Error> {
        let log = &self.log.node.store;
        let closing = self.is_closing();
        let Some(s3) = self.snapshots.s3().transpose()? else {
            return if log.sealed().is_some() {
                commit(leadership, codec::encode_unseal()).await
            } else {
                Ok(())
            };
        };
        let staging = self.snapshots.staging()?;
        let supports_seals = self.supports_seals(&s3).await?;
        let genesis = &self.genesis;
        let retain_from = self.retain_from();
        let archive = Uploader { s3: &s3, log, staging, genesis, cluster: &self.cluster, retain_from };
        match (log.sealed(), closing) {
            (Some(seal), Some(false)) => {
                archive.consume(seal).await?;
                tracing::info!(seal, "consumed the seal; the group accepts writes again");
                commit(leadership, codec::encode_unseal()).await
            }
            (Some(seal), _) if uploaded.seal != Some(seal) => {
                archive.upload(Some(seal)).await?;
                uploaded.seal = Some(seal);
                tracing::info!(seal, "uploaded the sealed log");
                Ok(())
            }
            (Some(_), _) => Ok(()),
            // A log with `Published` durability is recovered from Kafka, which does not carry seals.
            (None, Some(true)) if may_seal && supports_seals && !leadership.requires_publishing() => {
                // Do not seal while S3 is unavailable, because replacement pods could not consume the seal.
                archive.upload(None).await?;
                commit(leadership, codec::encode_seal()).await
            }
            (None, _) => {
                if let Some(index) = self.erased_index(retain_from).filter(|index| *index > uploaded.erased) {
                    archive.upload(None).await?;
                    Box::pin(archive.erase_before(index)).await?;
                    uploaded.erased = index;
                }
                let end = *log.committed().borrow();
                // A group that cannot seal its log at least uploads all of it.
                let is_due = |at: Instant| at.elapsed() >= UPLOAD_INTERVAL || closing == Some(true);
                if uploaded.last.is_none_or(|(at, before)| is_due(at) && end > before) {
                    let is_merge_due = archive.upload(None).await?;
                    uploaded.last = Some((Instant::now(), end));
                    // A shutdown needs its time for the seal.
                    if is_merge_due
                        && let Some(Err(error)) =
                            self.stopping.run_until_cancelled(Box::pin(archive.merge_retained())).await
                    {
                        tracing::warn!(%error, "cannot merge the retained segments of the log");
                    }
                }
                Ok(())
            }
        }
    }

    /// The index of the last erasure before which nothing needs the log, if this member has purged that far.
    fn erased_index(&self, retain_from: Option<Position>) -> Option<u64> {
        let settings = self.snapshots.settings().filter(|settings| settings.erasure.is_some())?;
        let position = self.snapshots.catalog()?.erasure(&settings.classes)?.position;
        let index = self.log.node.index(position);
        (retain_from.is_none_or(|from| from >= position) && self.log.node.store.first() >= index)
            .then_some(index)
    }

    /// The position from which the retention period needs the log. That is all of it until the snapshots are listed.
    fn retain_from(&self) -> Option<Position> {
        let settings = self.snapshots.settings()?;
        let retention = settings.retention?;
        let now = self.snapshots.retention_time();
        let bound = self
            .snapshots
            .catalog()
            .map(|catalog| retention.bound(&settings.classes, &catalog.trusted(), now));
        Some(bound.unwrap_or_default())
    }

    /// Whether every responding member is shutting down. `None` if some have not sent a heartbeat yet.
    fn is_closing(&self) -> Option<bool> {
        if !self.stopping.is_cancelled() {
            return Some(false);
        }
        let view = self.log.view();
        let heartbeats = self.heartbeats.all();
        let responding = view.members.iter().filter(|other| {
            other.id != view.id && other.seen.is_some_and(|elapsed| elapsed < RESPONSE_TIMEOUT)
        });
        let draining: Vec<Option<bool>> = responding
            .map(|other| heartbeats.iter().find(|received| received.heartbeat.pod == other.member.agent))
            .map(|received| received.map(|received| received.heartbeat.state == State::Draining))
            .collect();
        if draining.contains(&Some(false)) {
            Some(false)
        } else {
            (!draining.contains(&None)).then_some(true)
        }
    }
}

async fn commit(leadership: &Leadership, entry: bytes::Bytes) -> Result<(), Error> {
    match leadership.append_internal(entry).await {
        Some(ProposeResult::Ordered(_)) => Ok(()),
        _ => Err(Error::failed("the group has no quorum")),
    }
}
