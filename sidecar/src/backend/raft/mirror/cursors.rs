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
    #[serde(default)]
    before: Vec<TopicCursor>,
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
    pub fn take(&mut self, index: u64, kind: Kind) -> bool {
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
                self.go_on(TopicCursor { topic, offset: offset.saturating_add(1), sum: Some(sum) });
                true
            }
        }
    }

    /// Forgets the dropped proposals, once they are purged.
    pub(crate) fn forget_dropped(&mut self) {
        self.dropped.clear();
    }

    fn go_on(&mut self, next: TopicCursor) {
        self.before.retain(|before| before.topic != next.topic);
        let last = self.next.take().filter(|last| last.topic != next.topic);
        self.before.extend(last);
        if self.before.len() == MAX_TOPICS {
            self.before.remove(0);
        }
        self.next = Some(next);
    }

    /// Returns the next offset for a topic ID, or `None` if nothing was ingested from that topic.
    #[must_use]
    pub fn next(&self, topic: &str) -> Option<u64> {
        self.of(topic).map(|next| next.offset)
    }

    /// Returns the [checksum](crate::backend::raft::codec::sum) of the last record ingested from a topic ID, if known.
    #[must_use]
    pub fn last(&self, topic: &str) -> Option<u64> {
        self.of(topic)?.sum
    }

    fn of(&self, topic: &str) -> Option<&TopicCursor> {
        self.before.iter().chain(&self.next).find(|next| next.topic == topic)
    }

    /// Whether the applied entry at `index` is a proposal that was dropped.
    #[must_use]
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
    fn a_proposal_out_of_its_turn_is_a_gap_for_ever() {
        let mut topics = TopicProgress::default();
        let taken = [(0, 5), (1, 6), (1, 6), (0, 5), (3, 9), (2, 8)];
        let read: Vec<_> = (10..)
            .zip(taken)
            .map(|(index, (number, offset))| topics.take(index, ingested(number, offset)))
            .collect();
        assert_eq!(read, [true, true, false, false, false, true]);
        assert_eq!((topics.taken, topics.next("t"), topics.last("t")), (3, Some(9), Some(80)));
        let dropped: Vec<_> = (0..20).filter(|index| topics.is_dropped(*index)).collect();
        assert_eq!(dropped, [12, 13, 14]);
    }

    #[test]
    fn another_topic_goes_on_where_the_count_is_and_the_first_where_it_was_left() {
        let mut topics = TopicProgress::default();
        let of = |topic: String, number| Kind::Ingested(Ingested { number, topic, offset: 0 }, 0);
        assert!(topics.take(1, ingested(0, 700)));
        assert!(topics.take(2, of("u".into(), 1)));
        assert_eq!(["t", "u", "v"].map(|topic| topics.next(topic)), [Some(701), Some(1), None]);
        for (index, number) in (3..).zip(2..200) {
            assert!(topics.take(index, of(index.to_string(), number)));
        }
        assert_eq!(topics.before.len() + 1, MAX_TOPICS);
        assert_eq!(["t", "199", "200"].map(|topic| topics.next(topic)), [None, Some(1), Some(1)]);
    }

    #[test]
    fn what_members_wrote_when_they_remembered_one_topic_and_no_record_is_read() {
        let read = |next: &str| -> TopicProgress {
            let row = format!(r#"{{"taken":1,"next":{next},"published":0,"dropped":[]}}"#);
            serde_json::from_str(&row).unwrap()
        };
        assert_eq!(read("null").next("t"), None);
        let before = read(r#"{"topic":"t","offset":7}"#);
        assert_eq!((before.next("t"), before.last("t")), (Some(7), None));
    }

    #[test]
    fn what_is_published_grows_and_is_never_ahead_of_what_says_so() {
        let mut topics = TopicProgress::default();
        for (index, published, then) in [(5, 3, 3), (6, 2, 3), (7, 99, 7)] {
            assert!(!topics.take(index, Kind::Published(published)));
            assert_eq!(topics.published, then);
        }
        assert!(topics.take(8, Kind::Record));
    }
}
