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
    by: Option<Incarnation>,
    /// Whether this incarnation has written an entry or an end marker.
    pub(super) begun: bool,
    /// Whether the topic has an end marker for this incarnation.
    ended: bool,
}

impl Tail {
    /// Processes the next record.
    pub(super) fn take(&mut self, genesis: &Genesis, record: &Record) {
        let Some(said) = record::said(record) else { return };
        self.last = self.last.max(record::place(genesis, record));
        self.ended |= record::ends(&genesis.incarnation, record);
        let by = match said {
            RecordKind::Entry(of, position) => {
                self.highest = self.highest.max(Some(position));
                of
            }
            RecordKind::End { by, .. } => by,
        };
        self.begun |= by == genesis.incarnation;
        self.by = Some(by);
    }

    /// Whether no record from any group was seen.
    pub(super) fn is_blank(&self) -> bool {
        self.by.is_none()
    }

    /// Whether reading further back is unnecessary: the resume point is known, no earlier entries are
    /// inherited, or the topic belongs to another group.
    pub(super) fn is_enough(&self, genesis: &Genesis) -> bool {
        let lives_on = genesis.ancestors.iter().any(|ancestor| ancestor.fork.is_some());
        self.last.is_some()
            || self.by.as_ref().is_some_and(|by| !lives_on || !is_own_or_ancestor(genesis, by))
    }

    /// Returns an error message if the last writer is neither this incarnation nor an ancestor.
    pub(super) fn stranger(&self, genesis: &Genesis) -> Option<String> {
        let by = self.by.as_ref().filter(|by| !is_own_or_ancestor(genesis, by))?;
        Some(format!(
            "the last writer was incarnation {by}, which this group (incarnation {}) does not know. Either \
             that incarnation replaced this one, or the topic belongs to another group. In the second case, \
             set spec.publish.topic of the ConsensusGroup to another topic, or delete this one if it is no \
             longer needed.",
            genesis.incarnation
        ))
    }

    /// Returns why this incarnation must not write to the topic, or `None` if it may.
    pub(super) fn refuses(&self, genesis: &Genesis) -> Option<String> {
        if self.ended {
            return Some(format!(
                "incarnation {} of this group has ended. It lost its quorum and was replaced by a new one.",
                genesis.incarnation
            ));
        }
        let next = genesis.position(self.last.map_or(0, |last| genesis.index(last.position) + 1));
        self.stranger(genesis).or_else(|| {
            let highest = self.highest.filter(|highest| *highest >= next)?;
            Some(format!(
                "the highest position is {highest}, but this group would resume at position {next}. Set \
                 spec.publish.topic of the ConsensusGroup to another topic."
            ))
        })
    }
}

fn is_own_or_ancestor(genesis: &Genesis, life: &Incarnation) -> bool {
    let before = || genesis.ancestors.iter().any(|ancestor| ancestor.incarnation == *life);
    genesis.incarnation == *life || before()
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

    /// Returns the incarnation after `of`, which inherits its log up to index `last`.
    fn next(of: &group::Genesis, name: &str, last: Option<u64>) -> group::Genesis {
        let log = last.map(|last| (&of.incarnation, last));
        of.child(Incarnation(name.into()), MemberId(2), log, Position(100))
    }

    /// Returns the summary that incarnation `of` builds from entries that `by` wrote at these positions.
    fn found(by: &group::Genesis, positions: &[u64], of: &group::Genesis) -> Tail {
        let (by, of) = (Genesis::from(by.clone()), Genesis::from(of.clone()));
        let mut tail = Tail::default();
        for position in positions {
            tail.take(&of, &read(record::record(&by, &entry(*position, None))));
        }
        tail
    }

    #[test]
    fn a_life_goes_on_behind_its_own_and_those_before() {
        let one = first("one");
        let two = next(&one, "two", Some(90));
        for (of, begun) in [(&one, true), (&two, false)] {
            let (tail, of) = (found(&one, &[88, 89, 90], of), Genesis::from(of.clone()));
            assert_eq!((tail.last.unwrap().position, tail.begun), (Position(90), begun));
            assert!(tail.is_enough(&of) && tail.refuses(&of).is_none(), "{tail:?}");
        }
        let lost = found(&one, &[95, 96], &two);
        assert!(!lost.is_enough(&two.into()), "what lives on stands before it");
    }

    #[test]
    fn what_nobody_of_the_log_lives_on_of_is_not_searched_for_a_place() {
        let one = first("one");
        let anew = next(&one, "two", None);
        let (tail, far) = (found(&one, &[95, 96], &anew), found(&one, &[1 << 41], &anew));
        let of = Genesis::from(anew);
        assert!(tail.is_enough(&of) && tail.last.is_none() && tail.refuses(&of).is_none(), "{tail:?}");
        assert!(far.refuses(&of).unwrap().contains("position"), "positions never run back");
    }

    #[test]
    fn nobody_writes_where_another_log_stands() {
        let (one, other) = (first("one"), first("other"));
        let tail = found(&other, &[3], &one);
        let own = Genesis::from(one.clone());
        assert!(tail.is_enough(&own) && tail.refuses(&own).unwrap().contains(" spec.publish.topic"));
        let two = next(&one, "two", Some(90));
        let end =
            record::end(&one.incarnation, &two.into(), EntryLocation { position: Position(90), term: 1 }, 0);
        let mut tail = found(&one, &[90], &one);
        tail.take(&own, &read(end));
        assert!(tail.refuses(&own).unwrap().contains("has ended"), "another life goes on there");
    }
}
