//! Ingest and publish progress, derived deterministically from the log on every member. No I/O.
//!
//! Each ingested proposal carries a sequence number. An unexpected number means that a deposed leader
//! appended it or a leader retried, and every member treats that entry as a gap. The log therefore contains
//! the topic's proposals in order and exactly once, regardless of leader changes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::backend::raft::codec::{Ingested, Kind};

/// The number of most recently used proposals topics whose offsets are remembered.
const MAX_TOPICS: usize = 64;

/// The resume point in a proposals topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TopicCursor {
    /// The topic ID.
    topic: String,
    /// The next offset to ingest.
    offset: u64,
    /// The checksum of the last ingested record. `None` if an older version wrote this state.
    #[serde(default)]
    sum: Option<u64>,
}

/// The ingest and publish progress recorded by the applied entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicProgress {
    /// The number of proposals ingested.
    pub taken: u64,
    /// The resume point in the most recently used topic.
    next: Option<TopicCursor>,
    /// The resume points in earlier topics, least recently used first. A group may switch back to one.
    #[serde(default, rename = "before")]
    earlier: Vec<TopicCursor>,
    /// All entries before this index are on the decisions topic.
    pub published: u64,
    /// The indexes of proposals that were dropped as out of sequence or after a seal.
    dropped: BTreeSet<u64>,
    /// The index of the seal, while the log is sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sealed: Option<u64>,
}

impl TopicProgress {
    /// Processes the next applied entry. Returns whether it is visible to readers.
    pub fn apply(&mut self, index: u64, kind: Kind) -> bool {
        match kind {
            Kind::Sealed(sealed) => {
                self.sealed = sealed.then_some(index);
                false
            }
            Kind::Record | Kind::Ingested(..) if self.sealed.is_some() => {
                self.dropped.insert(index);
                false
            }
            Kind::Record => true,
            Kind::Published(published) => {
                // A marker can only cover entries before itself.
                self.published = self.published.max(published.min(index));
                false
            }
            Kind::Ingested(Ingested { number, .. }, _) if number != self.taken => {
                self.dropped.insert(index);
                false
            }
            Kind::Ingested(Ingested { topic, offset, .. }, sum) => {
                self.taken += 1;
                self.advance(TopicCursor { topic, offset: offset.saturating_add(1), sum: Some(sum) });
                true
            }
        }
    }

    /// Forgets the dropped proposals, once they are purged.
    pub(crate) fn forget_dropped(&mut self) {
        self.dropped.clear();
    }

    fn advance(&mut self, next: TopicCursor) {
        self.earlier.retain(|earlier| earlier.topic != next.topic);
        let last = self.next.take().filter(|last| last.topic != next.topic);
        self.earlier.extend(last);
        if self.earlier.len() == MAX_TOPICS {
            self.earlier.remove(0);
        }
        self.next = Some(next);
    }

    /// Returns the next offset for a topic ID, or `None` if nothing was ingested from that topic.
    pub fn next(&self, topic: &str) -> Option<u64> {
        self.cursor(topic).map(|next| next.offset)
    }

    /// Returns the [checksum](crate::backend::raft::codec::checksum) of the last record ingested from a topic ID, if known.
    pub fn last(&self, topic: &str) -> Option<u64> {
        self.cursor(topic)?.sum
    }

    fn cursor(&self, topic: &str) -> Option<&TopicCursor> {
        self.earlier.iter().chain(&self.next).find(|next| next.topic == topic)
    }

    /// Whether the applied entry at `index` is a proposal that was dropped.
    pub fn is_dropped(&self, index: u64) -> bool {
        self.dropped.contains(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ingested(number: u64, offset: u64) -> Kind {
        Kind::Ingested(Ingested { number, topic: "t".into(), offset }, 10 * offset)
    }

    #[test]
    fn an_out_of_sequence_proposal_is_dropped() {
        let mut topics = TopicProgress::default();
        let proposals = [(0, 5), (1, 6), (1, 6), (0, 5), (3, 9), (2, 8)];
        let visible: Vec<_> = (10..)
            .zip(proposals)
            .map(|(index, (number, offset))| topics.apply(index, ingested(number, offset)))
            .collect();
        assert_eq!(visible, [true, true, false, false, false, true]);
        assert_eq!((topics.taken, topics.next("t"), topics.last("t")), (3, Some(9), Some(80)));
        let dropped: Vec<_> = (0..20).filter(|index| topics.is_dropped(*index)).collect();
        assert_eq!(dropped, [12, 13, 14]);
    }

    #[test]
    fn offsets_are_kept_per_topic_and_the_oldest_topic_is_evicted() {
        let mut topics = TopicProgress::default();
        let ingested_from = |topic: String, number| Kind::Ingested(Ingested { number, topic, offset: 0 }, 0);
        assert!(topics.apply(1, ingested(0, 700)));
        assert!(topics.apply(2, ingested_from("u".into(), 1)));
        assert_eq!(["t", "u", "v"].map(|topic| topics.next(topic)), [Some(701), Some(1), None]);
        for (index, number) in (3..).zip(2..200) {
            assert!(topics.apply(index, ingested_from(index.to_string(), number)));
        }
        assert_eq!(topics.earlier.len() + 1, MAX_TOPICS);
        assert_eq!(["t", "199", "200"].map(|topic| topics.next(topic)), [None, Some(1), Some(1)]);
    }

    #[test]
    fn progress_stored_by_an_older_version_still_decodes() {
        let visible = |next: &str| -> TopicProgress {
            let row = format!(r#"{{"taken":1,"next":{next},"published":0,"dropped":[]}}"#);
            serde_json::from_str(&row).unwrap()
        };
        assert_eq!(visible("null").next("t"), None);
        let earlier = visible(r#"{"topic":"t","offset":7}"#);
        assert_eq!((earlier.next("t"), earlier.last("t")), (Some(7), None));
    }

    #[test]
    fn the_published_index_never_decreases_or_passes_its_marker() {
        let mut topics = TopicProgress::default();
        for (index, published, expected) in [(5, 3, 3), (6, 2, 3), (7, 99, 7)] {
            assert!(!topics.apply(index, Kind::Published(published)));
            assert_eq!(topics.published, expected);
        }
        assert!(topics.apply(8, Kind::Record));
    }
}
