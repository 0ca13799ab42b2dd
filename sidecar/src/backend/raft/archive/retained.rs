//! The part of the archive that only exports and searches read: the entries before the head's start. No I/O.
//!
//! With `retain`, purged segments move to this list, which a recovery does not download. The list must have no gap, so
//! everything before one is deleted.

use std::ops::Range;

use decree_wire::group::LogId;
use serde::{Deserialize, Serialize};

use crate::backend::raft::storage::prefix::Checkpoint;
use crate::snapshot::part::Part;

/// Retained segments are concatenated once there are this many small ones, or once they have this size together.
const MERGE_COUNT: usize = 32;
const MERGE_BYTES: u64 = 32 << 20;

/// Consecutive Raft entries. Each record is an index followed by the entry as the log store encodes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogSegment {
    pub(super) part: Part,
    pub(super) first: u64,
    pub(super) last: LogId,
}

/// Together with the head's own segments, these hold every entry from the first checkpoint on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Retained {
    /// Earlier starts of the head, oldest first.
    pub(super) checkpoints: Vec<Checkpoint>,
    /// Oldest first.
    pub(super) segments: Vec<LogSegment>,
}

impl Retained {
    pub(super) fn is_empty(&self) -> bool {
        self.checkpoints.is_empty() && self.segments.is_empty()
    }

    /// Whether no entry is missing between the first checkpoint and `index`.
    pub(super) fn reaches(&self, index: u64) -> bool {
        let end = self.segments.last().map(|segment| segment.last.index.saturating_add(1));
        end.or(self.checkpoints.first().map(|first| first.next)).is_none_or(|end| end >= index)
    }

    /// Drops what is not needed to read from `index` on.
    pub(super) fn keep_from(&mut self, index: u64) {
        let usable = self.checkpoints.iter().rfind(|checkpoint| checkpoint.next <= index);
        self.drop_before(usable.map_or(0, |checkpoint| checkpoint.next));
    }

    /// Drops everything before the first checkpoint at or after `index`, and all but one checkpoint in each segment.
    pub(super) fn drop_before(&mut self, index: u64) {
        let Self { checkpoints, segments } = self;
        checkpoints.retain(|checkpoint| checkpoint.next >= index);
        segments.retain(|segment| checkpoints.first().is_some_and(|first| segment.last.index >= first.next));
        checkpoints.dedup_by_key(|checkpoint| {
            segments.partition_point(|segment| segment.last.index < checkpoint.next)
        });
    }

    /// The segments to concatenate, if that is due. It keeps the head and the bucket's listing small.
    pub(super) fn mergeable(&self) -> Option<Range<usize>> {
        let large = self.segments.iter().rposition(|segment| segment.part.bytes >= MERGE_BYTES / 2);
        let first = large.map_or(0, |large| large + 1);
        let mut bytes = 0;
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            bytes += segment.part.bytes;
            if bytes >= MERGE_BYTES || index + 1 - first == MERGE_COUNT {
                return Some(first..index + 1);
            }
        }
        None
    }
}
