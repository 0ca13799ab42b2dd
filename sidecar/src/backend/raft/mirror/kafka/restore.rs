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
use tokio::task::spawn_blocking;

use super::decisions::KafkaDecisions;
use crate::backend::raft::codec::{Ingested, encode_ingested, encode_published, encode_record};
use crate::backend::raft::leader::CommittedEntry;
use crate::backend::raft::mirror::Error;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::log_store::{self, OfflineStore};
use crate::backend::raft::types::{CommittedLeaderId, Entry, LogId, Member, MemberId, Proposal};

/// Delay between attempts to read an unavailable topic.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum consecutive failed reads. That takes minutes if the brokers time out, and seconds if they reject
/// the requests.
const MAX_ATTEMPTS: u32 = 10;

/// Builds the initial store of the incarnation `genesis` for member `id`, replacing anything in `folder`.
///
/// The store gets the topic's entries from earlier incarnations, up to the fork point. `far` is called with
/// the current and the final position.
///
/// # Errors
/// Fails if the topic is incomplete or stays unavailable, or if the directory is unusable.
pub async fn restore(
    topic: &KafkaDecisions,
    (folder, id): (PathBuf, MemberId),
    genesis: &Genesis,
    member: Member,
    far: impl Fn(Option<Position>, Position),
) -> Result<(), Error> {
    restore_from(Position(0), topic, (folder, id), genesis, member, far).await
}

/// Like [`restore`], but leaves out the entries before `start`, which snapshots cover.
pub(crate) async fn restore_from(
    start: Position,
    topic: &KafkaDecisions,
    (folder, id): (PathBuf, MemberId),
    genesis: &Genesis,
    member: Member,
    far: impl Fn(Option<Position>, Position),
) -> Result<(), Error> {
    let last = genesis.ancestors.iter().filter_map(|ancestor| ancestor.fork).max();
    let last = last.ok_or_else(|| Error::Odd("the new incarnation inherits no entries to restore".into()))?;
    let mut seed = blocking(move || OfflineStore::anew(&folder, id)).await?;
    seed.omit_before(genesis.index(start));
    let mut found = topic.entries().await?;
    let (mut taken, mut at, mut time, mut looks) = (0, None, 0, 0);
    while at < Some(last) {
        far(at, last);
        let Some(entries) = retry_if_unavailable(found.next().await, &mut looks)? else {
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
        let entries = to_raft_entries(genesis, seed.last(), entries, &mut taken);
        seed = blocking(move || seed.append(entries).map(|()| seed)).await?;
    }
    let published = published(genesis, seed.last(), time);
    seed = blocking(move || seed.append(published).map(|()| seed)).await?;
    tracing::info!(%last, incarnation = %genesis.incarnation, "restored the log from the decisions topic");
    let genesis = genesis.clone();
    blocking(move || seed.begin(&genesis, member)).await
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
fn retry_if_unavailable<T>(found: Result<T, Error>, looks: &mut u32) -> Result<Option<T>, Error> {
    *looks = if found.is_ok() { 0 } else { *looks + 1 };
    match found {
        Err(Error::Away(why)) if *looks < MAX_ATTEMPTS => {
            tracing::warn!(why, "waiting for the decisions topic");
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Converts entries to the Raft entries that follow `last`, with a published marker in each gap. Members
/// track every entry in memory until a marker covers it.
fn to_raft_entries(
    genesis: &Genesis,
    mut last: Option<LogId>,
    entries: Vec<CommittedEntry>,
    taken: &mut u64,
) -> Vec<Entry> {
    let mut log = Vec::with_capacity(entries.len());
    for entry in entries {
        let log_time = entry.log_time;
        let entry = to_raft_entry(genesis, entry, taken);
        let said = published(genesis, last, log_time);
        log.extend(said.filter(|said| said.log_id.index() < entry.log_id.index()));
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

/// Rebuilds the Raft entry. `taken` counts ingested proposals and supplies their sequence numbers.
fn to_raft_entry(genesis: &Genesis, entry: CommittedEntry, taken: &mut u64) -> Entry {
    let CommittedEntry { position, log_time, term, record, proposal } = entry;
    let record = match proposal {
        None => encode_record(&record),
        Some((topic, offset)) => {
            let of = Ingested { number: *taken, topic, offset };
            *taken += 1;
            encode_ingested(&of, &record)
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
        let (mut log, mut taken) = (Vec::new(), 0);
        for positions in [[2, 3, 5], [6, 9, 10], [12, 13, 14]] {
            let last = log.last().map(|entry: &Entry| entry.log_id);
            let entries = positions.into_iter().map(|position| entry(position, None)).collect();
            log.extend(to_raft_entries(&genesis, last, entries, &mut taken));
        }
        let says = |entry: &&Entry| {
            let EntryPayload::Normal(proposal) = &entry.payload else { return false };
            kind(&proposal.record) == Ok(Kind::Published(entry.log_id.index()))
        };
        let indexes = |entry: &Entry| entry.log_id.index();
        (log.iter().map(indexes).collect(), log.iter().filter(says).map(indexes).collect())
    }

    #[test]
    fn a_topic_that_stays_away_is_looked_for_another_way() {
        let away = || Err::<(), _>(Error::Away("refused".into()));
        let mut looks = 0;
        for _ in 0..2 {
            (1..MAX_ATTEMPTS).for_each(|_| assert_eq!(retry_if_unavailable(away(), &mut looks), Ok(None)));
            assert_eq!(retry_if_unavailable(Ok(()), &mut looks), Ok(Some(())), "it went on");
        }
        (1..MAX_ATTEMPTS).for_each(|_| assert_eq!(retry_if_unavailable(away(), &mut looks), Ok(None)));
        assert_eq!(retry_if_unavailable(away(), &mut looks), Err(Error::Away("refused".into())));
        let odd = Err::<(), _>(Error::Odd("another one's".into()));
        assert_eq!(retry_if_unavailable(odd.clone(), &mut 0), odd.map(Some), "that is no matter of time");
    }

    #[test]
    fn who_gets_the_log_hears_all_the_way_that_it_is_published() {
        let (all, published) = log(Durability::Published);
        assert_eq!(all, [2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 13, 14]);
        assert_eq!(published, [4, 7, 11], "one in each gap");
        let (all, published) = log(Durability::Quorum);
        assert_eq!((all.len(), published), (9, vec![]), "nobody waits for it");
    }
}
