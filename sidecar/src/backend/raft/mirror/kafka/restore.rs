//! Restores the log for a group's next incarnation from the decisions topic.
//!
//! ```text
//!   decisions topic ─ entries ─▶ staged store ─ begin ─▶ complete
//! ```
//!
//! Indexes that held internal entries are filled with published markers or blank entries.

use std::path::PathBuf;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::group::Durability;
use decree_wire::position::Position;
use decree_wire::record;
use decree_wire::snapshot::{SnapshotEntry, Step};
use openraft::EntryPayload;

use super::decisions::KafkaDecisions;
use crate::backend::raft::codec::{Ingested, encode_ingested, encode_published, encode_record};
use crate::backend::raft::leader::CommittedEntry;
use crate::backend::raft::mirror::Error;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::log_store::{self, OfflineStore};
use crate::backend::raft::types::{CommittedLeaderId, Entry, LogId, Member, MemberId, Proposal};
use crate::util::task::spawn_blocking;

/// Delay between attempts to read an unavailable topic.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum consecutive failed reads. That takes minutes if the brokers time out, and seconds if they reject
/// the requests.
const MAX_ATTEMPTS: u32 = 10;

/// Builds the initial store of the incarnation `genesis` for member `id`, replacing anything in `folder`.
///
/// The store gets the topic's entries from earlier incarnations, up to the fork point. `report_progress` is called with
/// the current and the final position.
///
/// # Errors
/// Fails if the topic is incomplete or stays unavailable, or if the directory is unusable.
pub async fn restore(
    topic: &KafkaDecisions,
    (folder, id): (PathBuf, MemberId),
    genesis: &Genesis,
    member: Member,
    report_progress: impl Fn(Option<Position>, Position),
) -> Result<(), Error> {
    restore_from(Position(0), topic, folder, id, genesis, member, report_progress).await
}

/// Like [`restore`], but leaves out the entries before `start`, which snapshots cover.
pub(crate) async fn restore_from(
    start: Position,
    topic: &KafkaDecisions,
    folder: PathBuf,
    id: MemberId,
    genesis: &Genesis,
    member: Member,
    report_progress: impl Fn(Option<Position>, Position),
) -> Result<(), Error> {
    let last = genesis.ancestors.iter().filter_map(|ancestor| ancestor.fork).max();
    let last = last.ok_or_else(|| Error::Odd("the new incarnation inherits no entries to restore".into()))?;
    let mut store = blocking(move || OfflineStore::create(&folder, id)).await?;
    store.omit_before(genesis.index(start));
    let mut reader = topic.entries().await?;
    let mut ingested = 0;
    let mut at = None;
    let mut time = 0;
    let mut failures = 0;
    while at < Some(last) {
        report_progress(at, last);
        let Some(entries) = retry_if_unavailable(reader.next().await, &mut failures)? else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let entries = entries.ok_or_else(|| {
            let end = at.unwrap_or(Position(0));
            Error::Odd(format!("the topic ends at position {end}, before position {last}"))
        })?;
        let entries: Vec<_> = entries.into_iter().filter(|entry| entry.position <= last).collect();
        if let Some(gap) = entries.iter().find(|entry| entry.position >= start && marks_gap(entry)) {
            return Err(Error::Odd(format!(
                "the topic lacks the entries up to position {}, which were purged before it was created",
                gap.position
            )));
        }
        at = entries.last().map(|entry| entry.position).max(at);
        time = entries.last().map_or(time, |entry| entry.log_time);
        let entries = to_raft_entries(genesis, store.last(), entries, &mut ingested);
        store = blocking(move || store.append(entries).map(|()| store)).await?;
    }
    let published = published(genesis, store.last(), time);
    store = blocking(move || store.append(published).map(|()| store)).await?;
    tracing::info!(%last, incarnation = %genesis.incarnation, "restored the log from the decisions topic");
    let genesis = genesis.clone();
    blocking(move || store.begin(&genesis, member)).await
}

fn marks_gap(entry: &CommittedEntry) -> bool {
    let is_gap =
        |body| matches!(body, Body::Control(Control::Snapshot(SnapshotEntry { step: Step::Purged, .. })));
    entry.proposal.is_none() && is_gap(record::decode(&entry.record))
}

/// Returns `None` if the read should be retried.
///
/// Retries are limited so that the caller starts over with a new client. The sidecar configuration may have
/// changed, and a client that was rejected once stays rejected.
fn retry_if_unavailable<T>(result: Result<T, Error>, failures: &mut u32) -> Result<Option<T>, Error> {
    *failures = if result.is_ok() { 0 } else { *failures + 1 };
    match result {
        Err(Error::Away(why)) if *failures < MAX_ATTEMPTS => {
            tracing::warn!(why, "waiting for the decisions topic");
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Converts entries to the Raft entries that follow `last`, with a published marker in each gap. Members
/// track every entry in memory until a marker covers it.
fn to_raft_entries(
    genesis: &Genesis,
    mut last: Option<LogId>,
    entries: Vec<CommittedEntry>,
    ingested: &mut u64,
) -> Vec<Entry> {
    let mut log = Vec::with_capacity(entries.len());
    for entry in entries {
        let log_time = entry.log_time;
        let entry = to_raft_entry(genesis, entry, ingested);
        let marker = published(genesis, last, log_time);
        log.extend(marker.filter(|marker| marker.log_id.index() < entry.log_id.index()));
        last = Some(entry.log_id);
        log.push(entry);
    }
    log
}

/// Returns a marker that everything up to `last` is published, so that members can apply it immediately. Only
/// `Published` durability needs one.
fn published(genesis: &Genesis, last: Option<LogId>, log_time: i64) -> Option<Entry> {
    let last = last?;
    let index = last.index() + 1;
    let record = encode_published(index);
    let log_id = LogId::new(*last.committed_leader_id(), index);
    (genesis.durability == Durability::Published)
        .then(|| Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time, record }) })
}

/// Rebuilds the Raft entry. `ingested` counts ingested proposals and supplies their sequence numbers.
fn to_raft_entry(genesis: &Genesis, entry: CommittedEntry, ingested: &mut u64) -> Entry {
    let CommittedEntry { position, log_time, term, record, proposal } = entry;
    let record = match proposal {
        None => encode_record(&record),
        Some((topic, offset)) => {
            let origin = Ingested { number: *ingested, topic, offset };
            *ingested += 1;
            encode_ingested(&origin, &record)
        }
    };
    let log_id = LogId::new(CommittedLeaderId::new(term), genesis.index(position));
    Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time, record }) }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, log_store::Error> + Send + 'static,
) -> Result<T, Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Away(error.to_string());
    let done = spawn_blocking(work).await.map_err(|error| failed(&error))?;
    done.map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::backend::raft::codec::{Kind, kind};
    use crate::backend::raft::mirror::kafka::record::tests::entry;

    /// Restores a topic with gaps. Returns all indexes, and those of the published markers.
    fn log(durability: Durability) -> (Vec<u64>, Vec<u64>) {
        let genesis = Genesis { durability, ..Genesis::fixed(Incarnation("i".into())) };
        let mut log = Vec::new();
        let mut ingested = 0;
        for positions in [[2, 3, 5], [6, 9, 10], [12, 13, 14]] {
            let last = log.last().map(|entry: &Entry| entry.log_id);
            let entries = positions.into_iter().map(|position| entry(position, None)).collect();
            log.extend(to_raft_entries(&genesis, last, entries, &mut ingested));
        }
        let is_marker = |entry: &&Entry| {
            let EntryPayload::Normal(proposal) = &entry.payload else { return false };
            kind(&proposal.record) == Ok(Kind::Published(entry.log_id.index()))
        };
        let indexes = |entry: &Entry| entry.log_id.index();
        (log.iter().map(indexes).collect(), log.iter().filter(is_marker).map(indexes).collect())
    }

    #[test]
    fn an_unavailable_topic_is_retried_a_limited_number_of_times() {
        let unavailable = || Err::<(), _>(Error::Away("refused".into()));
        let mut failures = 0;
        for _ in 0..2 {
            for _ in 1..MAX_ATTEMPTS {
                assert_eq!(retry_if_unavailable(unavailable(), &mut failures), Ok(None));
            }
            assert_eq!(
                retry_if_unavailable(Ok(()), &mut failures),
                Ok(Some(())),
                "a successful read resets the count"
            );
        }
        for _ in 1..MAX_ATTEMPTS {
            assert_eq!(retry_if_unavailable(unavailable(), &mut failures), Ok(None));
        }
        assert_eq!(retry_if_unavailable(unavailable(), &mut failures), Err(Error::Away("refused".into())));
        let inconsistent = Err::<(), _>(Error::Odd("another group's topic".into()));
        assert_eq!(
            retry_if_unavailable(inconsistent.clone(), &mut 0),
            inconsistent.map(Some),
            "other errors are not retried"
        );
    }

    #[test]
    fn gaps_get_published_markers_only_under_published_durability() {
        let (all, published) = log(Durability::Published);
        assert_eq!(all, [2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 13, 14]);
        assert_eq!(published, [4, 7, 11], "one in each gap");
        let (all, published) = log(Durability::Quorum);
        assert_eq!((all.len(), published), (9, vec![]), "quorum durability needs no markers");
    }
}
