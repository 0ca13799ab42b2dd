//! Searches the committed log for settings entries in bounded steps, without needing a replica.

use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::member::Scanned;
use decree_wire::position::Position;
use decree_wire::record;
use openraft::EntryPayload;
use tokio::time::Instant;

use super::codec::{self, DecodedPayload};
use super::node::{Leader, RaftNode};
use super::read_index;
use super::storage::prefix::SETTINGS;
use super::types::Proposal;
use crate::log::Error;

/// Limits on one scan: entries, bytes and time.
const MAX_ENTRIES: u64 = 20_000;
const MAX_BYTES: usize = 4 << 20;
const MAX_DURATION: Duration = Duration::from_millis(500);
/// Timeout for the leader's read index. The caller's own timeout is slightly longer.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes per read.
const CHUNK_BYTES: usize = 256 << 10;

/// Finds the next settings entry at or after `from`. The leader sees everything committed before the call.
/// Other members may miss recent entries.
///
/// # Errors
/// Fails if the disk cannot be read or the leader cannot confirm its leadership.
pub async fn scan(node: &RaftNode, from: Option<Position>) -> Result<Scanned, Error> {
    let damaged = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
    let end = match node.leader() {
        Leader::Me => read_index::committed_head(node, CONFIRM_TIMEOUT)
            .await
            .ok_or_else(|| Error::Unreachable("this member could not confirm its leadership".into()))?,
        Leader::Other(..) | Leader::Unknown => *node.store.committed().borrow(),
    };
    // The last purged settings entry stands in for all earlier ones.
    let purged = node.store.purged_prefix().and_then(|(_, prefix)| prefix.settings);
    if let Some((index, value)) = purged.filter(|(index, _)| from <= Some(node.position(*index)))
        && let Some(found) = found(Control::decode(SETTINGS, value.as_bytes()), node.position(index))
    {
        return Ok(found);
    }
    let first = node.store.first();
    let mut next = from.map_or(first, |from| node.index(from)).max(first);
    let deadline = Instant::now() + MAX_DURATION;
    let last = next.saturating_add(MAX_ENTRIES);
    let mut bytes = 0;
    while next < end.min(last) && bytes < MAX_BYTES && Instant::now() < deadline {
        let read =
            node.store.read(next..end.min(last), CHUNK_BYTES).await.map_err(|error| damaged(&error))?;
        if read.is_empty() {
            // The range was trimmed during the scan.
            next = node.store.first().max(next + 1);
            continue;
        }
        for entry in read {
            let index = entry.log_id.index();
            next = index + 1;
            let EntryPayload::Normal(Proposal { record, .. }) = entry.payload else { continue };
            bytes += record.len();
            let position = node.position(index);
            // Ingested proposals are never settings entries.
            let DecodedPayload::Record(record) = codec::decode(record).map_err(|error| damaged(&error))?
            else {
                continue;
            };
            if let Body::Control(control) = record::decode(&record)
                && let Some(found) = found(control, position)
                && !node.store.is_dropped(index)
            {
                return Ok(found);
            }
        }
        tokio::task::yield_now().await;
    }
    let next = node.position(next);
    let end = node.position(end);
    Ok(if next < end { Scanned::Unfinished { next, end } } else { Scanned::Nothing { next } })
}

/// The scan's result, if `control` is a settings entry.
fn found(control: Control, position: Position) -> Option<Scanned> {
    match control {
        Control::Settings(settings) => {
            Some(Scanned::Settings { position, settings: Box::new(settings.without_key()) })
        }
        Control::Unknown { kind, reason } if kind == SETTINGS => {
            Some(Scanned::Unreadable { why: format!("at position {position}: {reason}") })
        }
        Control::Barrier(_) | Control::Snapshot(_) | Control::Unknown { .. } => None,
    }
}
