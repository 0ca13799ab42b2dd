//! The object that lists the archived log. Every change to it is a conditional PUT.

use decree_wire::group::Genesis;
use decree_wire::member::LogId;
use decree_wire::{ancestor, snapshot};
use serde::{Deserialize, Serialize};

use crate::backend::raft::storage::prefix::Prefix;
use crate::snapshot::checked_json;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::DAMAGED_SUFFIX;
use crate::snapshot::part::Part;
use crate::snapshot::s3::S3Store;
use crate::snapshot::store::Store;

pub(super) const HEAD: &str = "_log/head";
/// A copy of a sealed head, which may stay unread for a long time. It is never trusted as a seal.
pub(super) const BACKUP: &str = "_log/head.backup";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Head {
    /// The epoch that last wrote the head.
    pub(super) genesis: Genesis,
    /// The UID of that epoch's Kubernetes cluster.
    pub(super) cluster: String,
    /// When it was written, in milliseconds since the Unix epoch.
    pub(super) time: i64,
    /// The last purged entry and the effect of the entries up to it. `None` if the archive starts at index 0.
    pub(super) start: Option<(LogId, Prefix)>,
    /// The entries after `start`, oldest first. The first segment may begin earlier.
    pub(super) segments: Vec<LogSegment>,
    /// Whether the archived log ends sealed, and no leader has consumed that seal.
    pub(super) sealed: bool,
    /// The index of the last consumed seal. A deposed leader cannot announce that one again.
    pub(super) consumed: Option<u64>,
}

/// Consecutive Raft entries. Each record is an index followed by the entry as the log store encodes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogSegment {
    pub(super) part: Part,
    pub(super) first: u64,
    pub(super) last: LogId,
}

impl Head {
    /// Reads the head for a restore, without the segments from the first missing or damaged one on.
    pub(super) async fn read_intact(store: &S3Store) -> Result<Option<Self>, Error> {
        let Some((content, _)) = store.read_versioned(HEAD).await? else { return Ok(None) };
        let mut head = match checked_json::decode::<Self>(HEAD, &content) {
            Err(damaged @ Error::Damaged(_)) => {
                let (backup, _) = store.read_versioned(BACKUP).await?.ok_or(damaged)?;
                Self { sealed: false, ..checked_json::decode(BACKUP, &backup)? }
            }
            head => head?,
        };
        let files = store.list().await?;
        let is_intact = |LogSegment { part: Part { name, .. }, .. }: &&LogSegment| {
            files.contains_key(name) && !files.contains_key(&format!("{name}{DAMAGED_SUFFIX}"))
        };
        let intact = head.segments.iter().take_while(is_intact).count();
        // Without conditional writes, a deposed leader may have announced a seal that was already consumed.
        head.sealed = head.sealed && intact == head.segments.len() && store.enforces_conditions().await?;
        head.segments.truncate(intact);
        Ok(Some(head))
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.segments.last().map(|segment| segment.last).or(self.start.as_ref().map(|(last, _)| *last))
    }

    /// The index of the first entry that is not archived.
    pub(super) fn next(&self) -> u64 {
        self.last().map_or(0, |last| last.index.saturating_add(1))
    }

    /// Whether the archive and the log of `genesis` have the same entries up to `index`.
    pub(super) fn agrees_with(&self, genesis: &Genesis, index: u64) -> bool {
        let origin = |genesis: &Genesis| {
            let position = genesis.position(index);
            (ancestor::epoch_at(&genesis.incarnation, &genesis.ancestors, position).clone(), position)
        };
        index < self.next() && origin(&self.genesis) == origin(genesis)
    }

    /// Describes the archive to the operator of `cluster`. `None` if it has no entry.
    pub(super) fn describe(self, cluster: &str) -> Option<snapshot::Archived> {
        let (last, other_cluster) = (self.last()?, self.cluster != cluster);
        Some(snapshot::Archived {
            genesis: self.genesis,
            last,
            sealed: self.sealed,
            other_cluster,
            time: self.time,
        })
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::group::MemberId;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_next_index_saturates() {
        let head = json!({
            "genesis": {"incarnation": "log", "base": 0, "first": MemberId(1)},
            "cluster": "c", "time": 0, "segments": [], "sealed": false,
            "start": [LogId { term: 1, index: u64::MAX }, Prefix::default()],
        });
        assert_eq!(serde_json::from_value::<Head>(head).unwrap().next(), u64::MAX);
    }
}
