//! Reads the archive after a quorum loss: describes it to the operator, and restores the next epoch's log from it.

use std::path::PathBuf;
use std::time::Duration;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use decree_wire::ancestor;
use decree_wire::member::path;
use decree_wire::snapshot::Archived;
use http::StatusCode;
use tokio::time::timeout;

use super::head::Head;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::log_store::{self, OfflineStore};
use crate::backend::raft::types::{CommittedLeaderId, Entry, LogId, Member, MemberId};
use crate::snapshot::Snapshots;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::part::PartReader;
use crate::snapshot::store;

/// Timeout for describing the archive. The operator's own timeout is longer.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(2500);
const BATCH_BYTES: usize = 1 << 20;

/// Returns the operator's route. `cluster` is the UID of this Kubernetes cluster.
pub(crate) fn router(snapshots: Snapshots, cluster: String) -> Router {
    Router::new().route(path::ARCHIVE, get(describe)).with_state((snapshots, cluster))
}

async fn describe(
    State((snapshots, cluster)): State<(Snapshots, String)>,
) -> Result<Json<Option<Archived>>, (StatusCode, String)> {
    let read = async {
        let s3 =
            snapshots.s3().ok_or_else(|| Error::failed("this agent's configuration has no bucket yet"))??;
        timeout(LOOKUP_TIMEOUT, Head::read_intact(&s3))
            .await
            .map_err(|_| Error::failed(format!("{} does not respond", s3.url())))?
    };
    let head = read.await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(Json(head.and_then(|head| head.describe(&cluster))))
}

/// Builds the initial store of `genesis` for member `id` in `folder`. Returns `false` if there is no archive with
/// all the entries that the epoch inherits.
pub(crate) async fn restore(
    snapshots: &Snapshots,
    folder: PathBuf,
    id: MemberId,
    genesis: &Genesis,
    member: Member,
) -> Result<bool, Error> {
    let Some(s3) = snapshots.s3() else {
        return Ok(false);
    };
    let Some(wire_genesis) = genesis.to_wire() else {
        return Ok(false);
    };
    let Some((end, _)) = ancestor::last(&genesis.ancestors) else {
        return Ok(false);
    };
    let s3 = s3?;
    let covers = |head: &Head| {
        head.agrees_with(&wire_genesis, end)
            && head.start.as_ref().is_none_or(|(start, _)| start.index <= end)
    };
    let Some(Head { start, segments, .. }) = Head::read_intact(&s3).await?.filter(covers) else {
        return Ok(false);
    };
    let mut store = blocking(move || {
        let mut store = OfflineStore::create(&folder, id).map_err(Error::failed)?;
        if let Some((last, prefix)) = start {
            store
                .start_after(LogId::new(CommittedLeaderId::new(last.term), last.index), prefix)
                .map_err(Error::failed)?;
        }
        Ok(store)
    })
    .await?;
    for segment in segments.into_iter().filter(|segment| segment.first <= end) {
        let staging = snapshots.staging()?.create()?;
        store::fetch_or_mark(&*s3, &segment.part, &staging).await?;
        store = blocking(move || append(store, PartReader::open(&staging, &segment.part)?, end)).await?;
    }
    tracing::info!(end, incarnation = %genesis.incarnation, "restored the log from the bucket");
    let genesis = genesis.clone();
    blocking(move || store.begin(&genesis, member).map(|()| true).map_err(Error::failed)).await
}

/// Decodes one record of a segment.
pub(super) fn decode_record(record: &[u8]) -> Result<Entry, Error> {
    let entry = record
        .split_first_chunk()
        .and_then(|(index, row)| log_store::decode_entry(u64::from_be_bytes(*index), row));
    entry.ok_or_else(|| Error::failed("cannot decode an archived entry; upgrade this sidecar"))
}

/// Appends the segment's entries that follow the store's last one, up to index `end`.
pub(super) fn append(
    mut store: OfflineStore,
    mut segment: PartReader,
    end: u64,
) -> Result<OfflineStore, Error> {
    let wanted = store.last().map_or(0, |last| last.index() + 1)..=end;
    let mut batch = Vec::new();
    let mut bytes = 0;
    while let Some(record) = segment.record()? {
        let entry = decode_record(&record)?;
        batch.extend(wanted.contains(&entry.log_id.index()).then_some(entry));
        bytes += record.len();
        if bytes >= BATCH_BYTES {
            store.append(std::mem::take(&mut batch)).map_err(Error::failed)?;
            bytes = 0;
        }
    }
    store.append(batch).map_err(Error::failed)?;
    Ok(store)
}
