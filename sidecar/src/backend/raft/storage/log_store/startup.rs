//! Opens a store, and loads its in-memory state: the log bounds, the metadata and the unpublished entries.

use std::collections::VecDeque;
use std::path::Path;

use decree_wire::group::Durability;
use openraft::EntryPayload;

use super::cache::{ByteBudget, Tail};
use super::create::Meta;
use super::error::Error;
use super::schema::{Rows, is_malformed, row};
use super::shared::State;
use super::write_counter::WriteCounter;
use super::{journal_check, manifest_check, rewrite};
use crate::backend::raft::codec::{self, Kind};
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::{LogId, MemberId, StoredMembership};

/// Bytes per read.
const CHUNK_BYTES: usize = 1 << 20;

/// A store's files, opened and checked.
pub(super) struct Opened {
    pub(super) rows: Rows,
    /// Declared after `rows`, so that the lock is released after the database closes.
    pub(super) counter: WriteCounter,
    pub(super) id: MemberId,
    /// The number of batches written.
    pub(super) writes: u64,
}

/// Locks and opens the store in `path`, and checks that it has lost no write.
pub(super) fn open(path: &Path) -> Result<Opened, Error> {
    let (counter, counted) = WriteCounter::open(&path.join("mark")).map_err(|error| {
        if is_malformed(&error) { Error::damage(error.to_string()) } else { Error::io("open")(error) }
    })?;
    rewrite::recover(path).map_err(Error::io("open"))?;
    let database = path.join(rewrite::CURRENT);
    journal_check::repair(&database)?;
    manifest_check::verify(&database)?;
    let rows = Rows::open(&database)?;
    rows.verify_metadata()?;
    let Meta { id } = rows.row(row::META)?.ok_or_else(|| Error::damage("the member ID is missing".into()))?;
    let writes: u64 = rows.row(row::WRITES)?.unwrap_or_default();
    if writes < counted {
        return Err(Error::damage(format!(
            "the store has lost {} of its {counted} writes",
            counted - writes
        )));
    }
    Ok(Opened { rows, counter, id, writes })
}

/// Rebuilds the in-memory state from disk.
pub(super) fn load(rows: &Rows, genesis: Option<&Genesis>) -> Result<State, Error> {
    let purged: Option<LogId> = rows.row(row::PURGED)?;
    // Older versions stored every past membership in this row.
    let mut memberships: Vec<StoredMembership> = rows.row(row::MEMBERSHIPS)?.unwrap_or_default();
    let applied: Option<LogId> = rows.row(row::APPLIED)?.flatten();
    let mut state = State {
        vote: rows.row(row::VOTE)?,
        committed: rows.row(row::COMMITTED)?.flatten(),
        purged,
        last: purged,
        erased: rows.row(row::ERASED)?.unwrap_or_default(),
        snapshot: rows.row(row::SNAPSHOT)?,
        prefix: rows.row(row::PREFIX)?.unwrap_or_default(),
        applied,
        persisted: applied.map_or(0, |last| last.index() + 1),
        membership: memberships.pop().unwrap_or_default(),
        log_time: rows.row(row::LOG_TIME)?.unwrap_or_default(),
        topics: rows.row(row::TOPICS)?.unwrap_or_default(),
        ..State::default()
    };
    let bounds = rows.ends(state.first())?;
    if let Some((first, last)) = bounds {
        if first.log_id.index() != state.first() {
            return Err(Error::damage(format!("entry {} is missing", state.first())));
        }
        state.last = Some(last.log_id);
        let newest = match last.payload {
            EntryPayload::Normal(proposal) => proposal.log_time,
            EntryPayload::Blank | EntryPayload::Membership(_) => newest_time(rows, &state)?,
        };
        state.log_time = state.log_time.max(newest);
    }
    state.tail = Tail::new(state.next());
    if genesis.is_some_and(|genesis| genesis.durability == Durability::Published) {
        state.unpublished = Some(unpublished(rows, &state)?);
    }
    Ok(state)
}

/// Returns the newest proposal's log time. The backward scan is short, because only a few blank and
/// membership entries can follow it.
fn newest_time(rows: &Rows, state: &State) -> Result<i64, Error> {
    for index in (state.first()..state.next()).rev() {
        for entry in rows.read(index, index + 1, |_| true)? {
            if let EntryPayload::Normal(proposal) = entry.payload {
                return Ok(proposal.log_time);
            }
        }
    }
    Ok(0)
}

/// Returns the indexes of applied entries that are not known to be published.
fn unpublished(rows: &Rows, state: &State) -> Result<VecDeque<u64>, Error> {
    let mut found = VecDeque::new();
    let applied = state.applied.map_or(0, |last| last.index() + 1);
    let mut next = state.topics.published.max(state.first());
    while next < applied {
        let mut limit = ByteBudget::new(CHUNK_BYTES);
        for entry in rows.read(next, applied, |entry| limit.admits(entry))? {
            let index = entry.log_id.index();
            next = index + 1;
            let EntryPayload::Normal(proposal) = entry.payload else { continue };
            match codec::kind(&proposal.record) {
                Ok(Kind::Ingested(..)) if state.topics.is_dropped(index) => {}
                Ok(Kind::Record | Kind::Ingested(..)) => found.push_back(index),
                // Readers get the error for an undecodable entry.
                Ok(Kind::Published(_) | Kind::Sealed(_)) | Err(_) => {}
            }
        }
    }
    Ok(found)
}
