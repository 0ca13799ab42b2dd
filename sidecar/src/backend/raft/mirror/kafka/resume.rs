//! Decides from the end of a decisions topic where an incarnation resumes publishing, or why it must not. No
//! I/O.

use decree_kafka::Record;
use decree_wire::position::{Incarnation, Position};

use super::record::{self, EntryLocation, RecordKind};
use crate::backend::raft::storage::genesis::Genesis;

/// A summary of the records read from the end of the topic.
#[derive(Clone, Debug, Default)]
pub(super) struct Tail {
    /// The highest entry that belongs to this log.
    pub(super) last: Option<EntryLocation>,
    /// The highest position of any entry, whether or not it belongs to this log.
    highest: Option<Position>,
    /// The incarnation that wrote last.
    last_writer: Option<Incarnation>,
    /// Whether this incarnation has written an entry or an end marker.
    pub(super) has_written: bool,
    /// Whether the topic has an end marker for this incarnation.
    ended: bool,
}

impl Tail {
    /// Processes the next record.
    pub(super) fn observe(&mut self, genesis: &Genesis, record: &Record) {
        let Some(kind) = record::kind(record) else { return };
        self.last = self.last.max(record::location(genesis, record));
        self.ended |= record::ends(&genesis.incarnation, record);
        let writer = match kind {
            RecordKind::Entry(incarnation, position) => {
                self.highest = self.highest.max(Some(position));
                incarnation
            }
            RecordKind::End { by: writer, .. } => writer,
        };
        self.has_written |= writer == genesis.incarnation;
        self.last_writer = Some(writer);
    }

    /// Whether no record from any group was seen.
    pub(super) fn is_empty(&self) -> bool {
        self.last_writer.is_none()
    }

    /// Whether reading further back is unnecessary: the resume point is known, no earlier entries are
    /// inherited, or the topic belongs to another group.
    pub(super) fn is_enough(&self, genesis: &Genesis) -> bool {
        let inherits = genesis.ancestors.iter().any(|ancestor| ancestor.fork.is_some());
        self.last.is_some()
            || self
                .last_writer
                .as_ref()
                .is_some_and(|writer| !inherits || !is_own_or_ancestor(genesis, writer))
    }

    /// Returns an error message if the last writer is neither this incarnation nor an ancestor.
    pub(super) fn foreign_writer(&self, genesis: &Genesis) -> Option<String> {
        let writer = self.last_writer.as_ref().filter(|writer| !is_own_or_ancestor(genesis, writer))?;
        Some(format!(
            "the last writer was incarnation {writer}, which this group (incarnation {}) does not know. Either \
             that incarnation replaced this one, or the topic belongs to another group. In the second case, \
             set spec.publish.topic of the ConsensusGroup to another topic, or delete this one if it is no \
             longer needed.",
            genesis.incarnation
        ))
    }

    /// Returns why this incarnation must not write to the topic, or `None` if it may.
    pub(super) fn write_error(&self, genesis: &Genesis) -> Option<String> {
        if self.ended {
            return Some(format!(
                "incarnation {} of this group has ended. It lost its quorum and was replaced by a new one.",
                genesis.incarnation
            ));
        }
        let next = genesis.position(self.last.map_or(0, |last| genesis.index(last.position) + 1));
        self.foreign_writer(genesis).or_else(|| {
            let highest = self.highest.filter(|highest| *highest >= next)?;
            Some(format!(
                "the highest position is {highest}, but this group would resume at position {next}. Set \
                 spec.publish.topic of the ConsensusGroup to another topic."
            ))
        })
    }
}

fn is_own_or_ancestor(genesis: &Genesis, incarnation: &Incarnation) -> bool {
    let is_ancestor = || genesis.ancestors.iter().any(|ancestor| ancestor.incarnation == *incarnation);
    genesis.incarnation == *incarnation || is_ancestor()
}

#[cfg(test)]
mod tests {
    use decree_wire::group::{self, Durability, MemberId};

    use super::*;
    use crate::backend::raft::mirror::kafka::record::tests::{entry, read};

    fn first(name: &str) -> group::Genesis {
        group::Genesis {
            incarnation: Incarnation(name.into()),
            base: Position(0),
            first: MemberId(1),
            durability: Durability::Published,
            ancestors: vec![],
        }
    }

    /// Returns the incarnation after `genesis`, which inherits its log up to index `last`.
    fn next(genesis: &group::Genesis, name: &str, last: Option<u64>) -> group::Genesis {
        let log = last.map(|last| (&genesis.incarnation, last));
        genesis.child(Incarnation(name.into()), MemberId(2), log, Position(100))
    }

    /// Returns the summary that incarnation `genesis` builds from entries that `writer` wrote at these positions.
    fn tail_of(writer: &group::Genesis, positions: &[u64], genesis: &group::Genesis) -> Tail {
        let writer = Genesis::from(writer.clone());
        let genesis = Genesis::from(genesis.clone());
        let mut tail = Tail::default();
        for position in positions {
            tail.observe(&genesis, &read(record::record(&writer, &entry(*position, None))));
        }
        tail
    }

    #[test]
    fn an_epoch_resumes_after_its_own_or_inherited_entries() {
        let one = first("one");
        let two = next(&one, "two", Some(90));
        for (genesis, has_written) in [(&one, true), (&two, false)] {
            let tail = tail_of(&one, &[88, 89, 90], genesis);
            let genesis = Genesis::from(genesis.clone());
            assert_eq!((tail.last.unwrap().position, tail.has_written), (Position(90), has_written));
            assert!(tail.is_enough(&genesis) && tail.write_error(&genesis).is_none(), "{tail:?}");
        }
        let lost = tail_of(&one, &[95, 96], &two);
        assert!(!lost.is_enough(&two.into()), "the inherited entries are further back");
    }

    #[test]
    fn an_epoch_that_inherits_nothing_needs_no_resume_point_but_rejects_higher_positions() {
        let one = first("one");
        let empty = next(&one, "two", None);
        let tail = tail_of(&one, &[95, 96], &empty);
        let ahead = tail_of(&one, &[1 << 41], &empty);
        let genesis = Genesis::from(empty);
        assert!(
            tail.is_enough(&genesis) && tail.last.is_none() && tail.write_error(&genesis).is_none(),
            "{tail:?}"
        );
        assert!(ahead.write_error(&genesis).unwrap().contains("position"), "positions never decrease");
    }

    #[test]
    fn writing_is_refused_on_a_foreign_topic_and_after_the_epoch_has_ended() {
        let one = first("one");
        let other = first("other");
        let tail = tail_of(&other, &[3], &one);
        let first_genesis = Genesis::from(one.clone());
        assert!(
            tail.is_enough(&first_genesis)
                && tail.write_error(&first_genesis).unwrap().contains(" spec.publish.topic")
        );
        let two = next(&one, "two", Some(90));
        let end =
            record::end(&one.incarnation, &two.into(), EntryLocation { position: Position(90), term: 1 }, 0);
        let mut tail = tail_of(&one, &[90], &one);
        tail.observe(&first_genesis, &read(end));
        assert!(
            tail.write_error(&first_genesis).unwrap().contains("has ended"),
            "a later epoch has taken over the topic"
        );
    }
}
