//! Reconstructs a group's incarnations from its decisions topic alone, for a group that was deleted with all
//! its pods and then recreated.
//!
//! ```text
//!   entries of 1 · end marker (1, by 2) · entries of 2 · end marker (2, by 3) · …
//! ```

use decree_kafka::{Admin, Record};
use decree_wire::ancestor::{self, Ancestor};
use decree_wire::control::Control;
use decree_wire::group::{Durability, Genesis, MemberId};
use decree_wire::member::Found;
use decree_wire::position::{EngineName, Incarnation, Position};

use super::read_back::RangeReader;
use super::record::{self, RecordKind};
use super::{REQUEST_TIMEOUT, Topic, from_kafka_error};
use crate::backend::raft::mirror::Error;

/// Reads the whole topic and reports whether it holds the log of this engine in this cluster.
///
/// # Errors
/// Fails if the topic does not exist, cannot be read or stops returning records.
pub async fn find(topic: &Topic, engine: &EngineName, cluster: &str) -> Result<Found, Error> {
    let admin = Admin::open(&topic.connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
    topic.found(&admin).await?;
    let held = admin.watermarks(&topic.name).await.map_err(from_kafka_error)?;
    let (mut back, mut lives) = (RangeReader::open(topic, held.low, held.high)?, EpochHistory::default());
    while let Some(records) = back.next().await? {
        for record in &records {
            if let Err(why) = lives.take(record) {
                return Ok(Found::Other { why });
            }
        }
    }
    let found = lives.found(engine, cluster);
    tracing::info!(topic = topic.name, ?found, "inspected the log on the decisions topic");
    Ok(found)
}

/// The history accumulated from the records read so far.
#[derive(Debug, Default)]
struct EpochHistory {
    /// The incarnations, oldest first.
    lives: Vec<EpochSpan>,
    /// The highest position ever assigned.
    highest: Position,
    /// The log's first settings entry, which identifies its engine and cluster.
    settings: Option<Control>,
    /// The durability mode according to the newest settings entry. Older sidecars did not record it.
    durability: Durability,
    /// Whether the topic has records that no group wrote.
    odd: bool,
}

#[derive(Debug)]
struct EpochSpan {
    incarnation: Incarnation,
    /// The positions of its first and last entries that are still part of the log.
    entries: Option<(Position, Position)>,
}

impl EpochHistory {
    /// Processes the next record.
    ///
    /// # Errors
    /// Returns a message if the records cannot all belong to one log.
    fn take(&mut self, record: &Record) -> Result<(), String> {
        match record::said(record) {
            None => self.odd = true,
            Some(RecordKind::Entry(of, position)) => {
                if let Some(settings) = record::settings(record) {
                    self.durability = record::durability(record);
                    self.settings.get_or_insert(settings);
                }
                self.entry(of, position)?;
            }
            Some(RecordKind::End { of, by, last }) => self.end(of, by, last),
        }
        Ok(())
    }

    fn entry(&mut self, of: Incarnation, position: Position) -> Result<(), String> {
        let known = self.lives.iter().position(|life| life.incarnation == of);
        let at = match known {
            Some(at) => at,
            None if self.lives.is_empty() => self.add(0, of.clone()),
            None => return Err(multiple_logs(&of, position)),
        };
        self.highest = self.highest.max(position);
        let last = self.lives.iter().filter_map(|life| Some(life.entries?.1)).max();
        if last >= Some(position) {
            // A duplicate.
            return Ok(());
        }
        if self.lives.iter().skip(at + 1).any(|later| later.entries.is_some()) {
            return Err(multiple_logs(&of, position));
        }
        if let Some(life) = self.lives.get_mut(at) {
            life.entries = Some((life.entries.map_or(position, |(first, _)| first), position));
        }
        Ok(())
    }

    fn end(&mut self, of: Incarnation, by: Incarnation, last: Position) {
        for life in &mut self.lives {
            life.entries =
                life.entries.filter(|(first, _)| *first <= last).map(|(first, end)| (first, end.min(last)));
        }
        let at = |lives: &[EpochSpan], which: &Incarnation| {
            lives.iter().position(|life| life.incarnation == *which)
        };
        let next = at(&self.lives, &by).unwrap_or_else(|| self.add(self.lives.len(), by));
        if at(&self.lives, &of).is_none() {
            self.add(next, of);
        }
    }

    fn add(&mut self, at: usize, incarnation: Incarnation) -> usize {
        self.lives.insert(at, EpochSpan { incarnation, entries: None });
        at
    }

    fn found(self, engine: &EngineName, cluster: &str) -> Found {
        let other = |why: String| Found::Other { why };
        let Some(genesis) = self.genesis() else {
            return if self.odd { other("records that no group has written".into()) } else { Found::Nothing };
        };
        match self.settings {
            Some(Control::Settings(of)) if of.engine == *engine && of.cluster == cluster => {
                Found::Log { genesis, last: self.highest }
            }
            Some(Control::Settings(of)) => other(format!(
                "the log of engine {} of the cluster whose kube-system has uid {}",
                of.engine, of.cluster
            )),
            Some(Control::Unknown { reason, .. }) => {
                other(format!("a log whose settings this version of Decree cannot read ({reason})"))
            }
            Some(Control::Barrier(_) | Control::Snapshot(_)) | None => {
                other("a log without a settings entry that identifies its engine".into())
            }
        }
    }

    /// Returns the genesis of the latest incarnation. The original Raft indexes are unknown and not needed,
    /// so each incarnation continues where the previous one ends.
    fn genesis(&self) -> Option<Genesis> {
        // Index 0 is the group's bootstrap entry.
        let (mut base, mut next) = (0, 1);
        let lives = self.lives.iter().map(|life| {
            if let Some((first, last)) = life.entries {
                base = first.0.saturating_sub(next);
                next = last.0 - base + 1;
            }
            let fork = life.entries.map(|(_, last)| last);
            Ancestor { incarnation: life.incarnation.clone(), base: Position(base), fork }
        });
        let mut ancestors: Vec<Ancestor> = lives.collect();
        let own = ancestors.pop()?;
        let base = match own.fork {
            Some(_) => own.base,
            // This incarnation may have assigned positions that never reached the topic.
            None => Position(ancestor::beyond(self.highest, &ancestors).0.saturating_sub(next)),
        };
        let Ancestor { incarnation, .. } = own;
        Some(Genesis { incarnation, base, first: MemberId::NOBODY, durability: self.durability, ancestors })
    }
}

fn multiple_logs(of: &Incarnation, position: Position) -> String {
    format!(
        "more than one log: position {position} of incarnation {of} does not continue the earlier entries"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use decree_wire::record::encode_control;
    use decree_wire::settings::{Dedup, Settings};

    use super::*;
    use crate::backend::raft::mirror::kafka::record::EntryLocation;
    use crate::backend::raft::mirror::kafka::record::tests::{entry, read};

    fn name() -> EngineName {
        EngineName { namespace: "shop".into(), name: "policy".into() }
    }

    fn first() -> Genesis {
        Genesis {
            incarnation: Incarnation("one".into()),
            base: Position(0),
            first: MemberId(1),
            durability: Durability::Published,
            ancestors: vec![],
        }
    }

    fn next(of: &Genesis, name: &str, last: Option<u64>, known: u64) -> Genesis {
        let log = last.map(|last| (&of.incarnation, last));
        of.child(Incarnation(name.into()), MemberId(2), log, Position(known))
    }

    /// A simulated topic that groups write to.
    #[derive(Default)]
    struct Written(EpochHistory, BTreeSet<Position>);

    impl Written {
        fn settings(mut self, by: &Genesis, at: u64) -> Self {
            let (engine, classes) = (name(), [].into());
            let settings = Settings {
                engine,
                cluster: "c".into(),
                version: None,
                level: None,
                totals: None,
                events: None,
                dedup: Dedup::default(),
                classes,
            };
            let record = encode_control(&Control::Settings(settings)).unwrap();
            let settings = crate::backend::raft::leader::CommittedEntry { record, ..entry(at, None) };
            self.0.take(&read(record::record(&by.clone().into(), &settings))).unwrap();
            self
        }

        fn entries(mut self, by: &Genesis, indexes: std::ops::Range<u64>) -> Self {
            for at in indexes.map(|index| by.position(index)) {
                self.0.take(&read(record::record(&by.clone().into(), &entry(at.0, None)))).unwrap();
                self.1.insert(at);
            }
            self
        }

        fn ends(mut self, by: &Genesis, last: Position) -> Self {
            let last = EntryLocation { position: last, term: 1 };
            for of in &by.ancestors {
                self.0.take(&read(record::end(&of.incarnation, &by.clone().into(), last, 0))).unwrap();
            }
            self
        }

        /// Returns the reconstructed genesis, after checking that every entry has a distinct index and its
        /// original incarnation.
        fn log(self, of: &Genesis) -> Genesis {
            let found = self.0.found(&name(), "c");
            let Found::Log { genesis, last } = found else { panic!("{found:?}") };
            assert_eq!((&genesis.incarnation, genesis.first), (&of.incarnation, MemberId::NOBODY));
            assert_eq!(Some(last), self.1.last().copied());
            let life = |of: &Genesis, at| ancestor::life(&of.incarnation, &of.ancestors, at).clone();
            let index = |of: &Genesis, at| ancestor::index(of.base, &of.ancestors, at);
            let mut before = 0;
            for at in self.1.into_iter().filter(|at| of.position(index(of, *at)) == *at) {
                let own = index(&genesis, at);
                assert_eq!((genesis.position(own), life(&genesis, at)), (at, life(of, at)));
                assert!(own > before, "{at} {genesis:?}");
                before = own;
            }
            let child = next(&genesis, "new", Some(before), last.0);
            assert!(child.position(before + 1) > last);
            genesis
        }
    }

    #[test]
    fn a_log_of_one_life_is_known_again() {
        let one = first();
        let genesis =
            Written::default().settings(&one, 2).entries(&one, 3..50).entries(&one, 40..60).log(&one);
        assert_eq!((genesis.ancestors, genesis.base), (vec![], Position(1)));
        assert_eq!(genesis.durability, Durability::Published);
        let quorum = Genesis { durability: Durability::Quorum, ..first() };
        let genesis = Written::default().settings(&quorum, 2).entries(&quorum, 3..50).log(&quorum);
        assert_eq!(genesis.durability, Durability::Quorum, "the topic may lack what was acknowledged last");
        assert_eq!(EpochHistory::default().found(&name(), "c"), Found::Nothing);
    }

    #[test]
    fn lives_follow_one_another_as_they_did_in_the_group() {
        let one = first();
        let two = next(&one, "two", Some(60), 60);
        let three = next(&two, "three", Some(80), 0);
        let written = Written::default().settings(&one, 2).entries(&one, 3..50).ends(&two, Position(49));
        // Publishing was lagging when the first incarnation ended.
        let written = written.entries(&two, 50..70).ends(&two, two.position(69)).entries(&two, 70..81);
        let genesis = written.ends(&three, two.position(80)).entries(&three, 82..90).log(&three);
        assert_eq!(
            genesis.ancestors.iter().map(|life| life.fork).collect::<Vec<_>>(),
            [Some(Position(60)), Some(two.position(80))]
        );
    }

    #[test]
    fn what_was_given_up_stays_so() {
        let one = first();
        let two = next(&one, "two", Some(40), 60);
        let written = || Written::default().settings(&one, 2).entries(&one, 3..60).ends(&two, Position(40));
        assert_eq!(written().entries(&two, 41..50).log(&two).ancestors[0].fork, Some(Position(40)));
        let three = next(&written().log(&two), "three", None, 0);
        assert!(three.position(0) > two.position(60), "it may have given some positions");
        let two = next(&one, "two", None, 60);
        let written = Written::default().settings(&one, 2).entries(&one, 3..60).ends(&two, Position(0));
        let three = next(&written.log(&two), "three", None, 0);
        assert!(three.position(0) > two.position(1 << 39), "and many where it began with nothing");
    }

    #[test]
    fn what_is_not_this_engines_log_is_none() {
        let (one, other) = (first(), Genesis { incarnation: Incarnation("other".into()), ..first() });
        let written = || Written::default().settings(&one, 2).entries(&one, 3..50).0;
        let is_other =
            |found: &Found, part: &str| matches!(found, Found::Other { why } if why.contains(part));
        assert!(is_other(&written().found(&name(), "another"), "shop/policy"));
        let unsettled = Written::default().entries(&one, 3..50).0;
        assert!(is_other(&unsettled.found(&name(), "c"), "without"));
        let mut two = written();
        assert!(two.take(&read(record::record(&other.into(), &entry(60, None)))).is_err());
        let mut odd = EpochHistory::default();
        odd.take(&read(decree_kafka::NewRecord::default())).unwrap();
        assert!(is_other(&odd.found(&name(), "c"), "no group"));
    }
}
