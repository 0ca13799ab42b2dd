//! The object that lists the archived log. Every change to it is a conditional PUT.

use decree_wire::group::{Genesis, LogId};
use decree_wire::{ancestor, snapshot};
use serde::{Deserialize, Serialize};

use super::retained::{LogSegment, Retained};
use crate::backend::raft::storage::prefix::{Checkpoint, Prefix};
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
    /// The entries up to `start` that the retention period needs. Recovery ignores them.
    #[serde(default, skip_serializing_if = "Retained::is_empty")]
    pub(super) retained: Retained,
    /// Whether the archived log ends sealed, and no leader has consumed that seal.
    pub(super) sealed: bool,
    /// The index of the last consumed seal. A deposed leader cannot announce that one again.
    pub(super) consumed: Option<u64>,
}

impl Head {
    /// Reads the head, or its backup if it is damaged.
    pub(super) async fn read(store: &S3Store) -> Result<Option<Self>, Error> {
        let Some((content, _)) = store.read_versioned(HEAD).await? else { return Ok(None) };
        let head = match checked_json::decode::<Self>(HEAD, &content) {
            Err(damaged @ Error::Damaged(_)) => {
                let (backup, _) = store.read_versioned(BACKUP).await?.ok_or(damaged)?;
                Self { sealed: false, ..checked_json::decode(BACKUP, &backup)? }
            }
            head => head?,
        };
        Ok(Some(head))
    }

    /// Reads the head for a restore, without the segments from the first missing or damaged one on.
    pub(super) async fn read_intact(store: &S3Store) -> Result<Option<Self>, Error> {
        let Some(mut head) = Self::read(store).await? else { return Ok(None) };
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

    /// Where the entries after `start` begin.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.start.as_ref().map_or_else(Checkpoint::default, |(last, prefix)| Checkpoint {
            next: last.index.saturating_add(1),
            topics: prefix.topics.clone(),
        })
    }

    /// The retained segments and then the current ones.
    pub(super) fn all_segments(&self) -> impl Iterator<Item = &LogSegment> {
        self.retained.segments.iter().chain(&self.segments)
    }

    /// Moves the start forward to the purged entry `last`, and the segments before it to the retained ones.
    pub(super) fn advance(&mut self, last: LogId, prefix: Prefix) {
        let checkpoint = self.checkpoint();
        if checkpoint.next <= last.index {
            let passed = self.segments.partition_point(|segment| segment.last.index <= last.index);
            self.retained.checkpoints.push(checkpoint);
            self.retained.segments.extend(self.segments.drain(..passed));
            self.start = Some((last, prefix));
        }
    }

    /// Keeps the retained entries that reading from index `from` needs, or none. Entries before a gap are dropped.
    pub(super) fn retain_from(&mut self, from: Option<u64>) {
        let from = from.filter(|from| *from < self.checkpoint().next);
        let is_continued =
            self.retained.reaches(self.segments.first().map_or(self.next(), |first| first.first));
        if from.is_some() && !is_continued && !self.retained.segments.is_empty() {
            tracing::warn!(
                "the log in the bucket has a gap, so the history before it can no longer be exported"
            );
        }
        match from {
            Some(from) if is_continued => self.retained.keep_from(from),
            _ => self.retained = Retained::default(),
        }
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
        let last = self.last()?;
        let other_cluster = self.cluster != cluster;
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

    /// An archive from index 0 whose segments have ten entries each.
    fn head(segments: u64) -> Head {
        let segment = |n: u64| {
            let part = Part { name: n.to_string(), bytes: 1 << 20, sha256: String::new() };
            LogSegment { part, first: 10 * n, last: LogId { term: 1, index: 10 * n + 9 } }
        };
        let head = json!({
            "genesis": {"incarnation": "log", "base": 0, "first": MemberId(1)},
            "cluster": "c", "time": 0, "segments": (0..segments).map(segment).collect::<Vec<_>>(), "sealed": false,
        });
        serde_json::from_value(head).unwrap()
    }

    /// Returns the retained checkpoints, and the first index of each retained segment.
    fn purge(head: &mut Head, index: u64, from: Option<u64>) -> (Vec<u64>, Vec<u64>) {
        head.advance(LogId { term: 1, index }, Prefix::default());
        head.retain_from(from);
        let Retained { checkpoints, segments } = &head.retained;
        (
            checkpoints.iter().map(|checkpoint| checkpoint.next).collect(),
            segments.iter().map(|segment| segment.first).collect(),
        )
    }

    #[test]
    fn purged_segments_are_retained_back_to_a_checkpoint_before_the_bound() {
        let mut head = head(5);
        assert_eq!(purge(&mut head, 4, Some(0)), (vec![0], vec![]));
        assert_eq!(purge(&mut head, 14, Some(0)), (vec![0], vec![0]));
        assert_eq!(purge(&mut head, 24, Some(0)), (vec![0, 15], vec![0, 10]));
        assert_eq!(purge(&mut head, 39, Some(17)), (vec![15, 25], vec![10, 20, 30]));
        assert_eq!(head.segments.len(), 1, "recovery downloads only what follows the start");
        assert_eq!(purge(&mut head, 39, None), (vec![], vec![]));
        assert!(serde_json::to_value(head).unwrap().get("retained").is_none());
    }

    #[test]
    fn nothing_is_retained_before_a_gap() {
        assert_eq!(purge(&mut head(2), 19, Some(0)), (vec![0], vec![0, 10]));
        assert_eq!(purge(&mut head(2), 20, Some(0)), (vec![], vec![]));
        assert_eq!(purge(&mut head(0), 0, Some(0)), (vec![], vec![]));
    }

    #[test]
    fn small_retained_segments_are_merged_in_bounded_steps_and_large_ones_never() {
        let mut head = head(40);
        purge(&mut head, 309, Some(0));
        assert_eq!(head.retained.mergeable(), None);
        purge(&mut head, 399, Some(0));
        assert_eq!(head.retained.mergeable(), Some(0..32));
        head.retained.segments[2].part.bytes = 16 << 20;
        assert_eq!(head.retained.mergeable(), Some(3..35));
    }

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
