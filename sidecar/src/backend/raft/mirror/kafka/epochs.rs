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
    topic.verified_id(&admin).await?;
    let watermarks = admin.watermarks(&topic.name).await.map_err(from_kafka_error)?;
    let mut range_reader = RangeReader::open(topic, watermarks.low, watermarks.high)?;
    let mut history = EpochHistory::default();
    while let Some(records) = range_reader.next().await? {
        for record in &records {
            if let Err(why) = history.observe(record) {
                return Ok(Found::Other { why });
            }
        }
    }
    let found = history.classify(engine, cluster);
    tracing::info!(topic = topic.name, ?found, "inspected the log on the decisions topic");
    Ok(found)
}

/// The history accumulated from the records read so far.
#[derive(Debug, Default)]
struct EpochHistory {
    /// The incarnations, oldest first.
    epochs: Vec<EpochSpan>,
    /// The highest position ever assigned.
    highest: Position,
    /// The log's first settings entry, which identifies its engine and cluster.
    settings: Option<Control>,
    /// The durability mode according to the newest settings entry. Older sidecars did not record it.
    durability: Durability,
    /// Whether the topic has records that no group wrote.
    has_foreign_records: bool,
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
    fn observe(&mut self, record: &Record) -> Result<(), String> {
        match record::kind(record) {
            None => self.has_foreign_records = true,
            Some(RecordKind::Entry(incarnation, position)) => {
                if let Some(settings) = record::settings(record) {
                    self.durability = record::durability(record);
                    self.settings.get_or_insert(settings);
                }
                self.entry(incarnation, position)?;
            }
            Some(RecordKind::End { of: incarnation, by: writer, last }) => {
                self.end(incarnation, writer, last)
            }
        }
        Ok(())
    }

    fn entry(&mut self, incarnation: Incarnation, position: Position) -> Result<(), String> {
        let existing = self.epochs.iter().position(|epoch| epoch.incarnation == incarnation);
        let at = match existing {
            Some(at) => at,
            None if self.epochs.is_empty() => self.add(0, incarnation.clone()),
            None => return Err(multiple_logs(&incarnation, position)),
        };
        self.highest = self.highest.max(position);
        let last = self.epochs.iter().filter_map(|epoch| Some(epoch.entries?.1)).max();
        if last >= Some(position) {
            // A duplicate.
            return Ok(());
        }
        if self.epochs.iter().skip(at + 1).any(|later| later.entries.is_some()) {
            return Err(multiple_logs(&incarnation, position));
        }
        if let Some(epoch) = self.epochs.get_mut(at) {
            epoch.entries = Some((epoch.entries.map_or(position, |(first, _)| first), position));
        }
        Ok(())
    }

    fn end(&mut self, incarnation: Incarnation, writer: Incarnation, last: Position) {
        for epoch in &mut self.epochs {
            epoch.entries =
                epoch.entries.filter(|(first, _)| *first <= last).map(|(first, end)| (first, end.min(last)));
        }
        let at = |epochs: &[EpochSpan], wanted: &Incarnation| {
            epochs.iter().position(|epoch| epoch.incarnation == *wanted)
        };
        let next = at(&self.epochs, &writer).unwrap_or_else(|| self.add(self.epochs.len(), writer));
        if at(&self.epochs, &incarnation).is_none() {
            self.add(next, incarnation);
        }
    }

    fn add(&mut self, at: usize, incarnation: Incarnation) -> usize {
        self.epochs.insert(at, EpochSpan { incarnation, entries: None });
        at
    }

    fn classify(self, engine: &EngineName, cluster: &str) -> Found {
        let other = |why: String| Found::Other { why };
        let Some(genesis) = self.genesis() else {
            return if self.has_foreign_records {
                other("records that no group has written".into())
            } else {
                Found::Nothing
            };
        };
        match self.settings {
            Some(Control::Settings(settings))
                if settings.engine == *engine && settings.cluster == cluster =>
            {
                Found::Log { genesis, last: self.highest }
            }
            Some(Control::Settings(settings)) => other(format!(
                "the log of engine {} of the cluster whose kube-system has uid {}",
                settings.engine, settings.cluster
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
        let mut base = 0;
        let mut next = 1;
        let epochs = self.epochs.iter().map(|epoch| {
            if let Some((first, last)) = epoch.entries {
                base = first.0.saturating_sub(next);
                next = last.0 - base + 1;
            }
            let fork = epoch.entries.map(|(_, last)| last);
            Ancestor { incarnation: epoch.incarnation.clone(), base: Position(base), fork }
        });
        let mut ancestors: Vec<Ancestor> = epochs.collect();
        let newest = ancestors.pop()?;
        let base = match newest.fork {
            Some(_) => newest.base,
            // This incarnation may have assigned positions that never reached the topic.
            None => Position(ancestor::add_margin(self.highest, &ancestors).0.saturating_sub(next)),
        };
        let Ancestor { incarnation, .. } = newest;
        Some(Genesis { incarnation, base, first: MemberId::UNKNOWN, durability: self.durability, ancestors })
    }
}

fn multiple_logs(incarnation: &Incarnation, position: Position) -> String {
    format!(
        "more than one log: position {position} of incarnation {incarnation} does not continue the earlier entries"
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use decree_wire::record::encode_control;
    use decree_wire::settings::Settings;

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

    fn next(genesis: &Genesis, name: &str, last: Option<u64>, highest: u64) -> Genesis {
        let log = last.map(|last| (&genesis.incarnation, last));
        genesis.child(Incarnation(name.into()), MemberId(2), log, Position(highest))
    }

    /// A simulated topic that groups write to.
    #[derive(Default)]
    struct Written(EpochHistory, BTreeSet<Position>);

    impl Written {
        fn settings(mut self, writer: &Genesis, at: u64) -> Self {
            let engine = name();
            let classes = [].into();
            let settings = Settings {
                engine,
                cluster: "c".into(),
                level: Some(decree_wire::PROTOCOL_LEVEL),
                classes,
                ..Settings::default()
            };
            let record = encode_control(&Control::Settings(settings)).unwrap();
            let settings = crate::backend::raft::leader::CommittedEntry { record, ..entry(at, None) };
            self.0.observe(&read(record::record(&writer.clone().into(), &settings))).unwrap();
            self
        }

        fn entries(mut self, writer: &Genesis, indexes: std::ops::Range<u64>) -> Self {
            for at in indexes.map(|index| writer.position(index)) {
                self.0.observe(&read(record::record(&writer.clone().into(), &entry(at.0, None)))).unwrap();
                self.1.insert(at);
            }
            self
        }

        fn end_markers(mut self, writer: &Genesis, last: Position) -> Self {
            let last = EntryLocation { position: last, term: 1 };
            for ancestor in &writer.ancestors {
                self.0
                    .observe(&read(record::end(&ancestor.incarnation, &writer.clone().into(), last, 0)))
                    .unwrap();
            }
            self
        }

        /// Returns the reconstructed genesis, after checking that every entry has a distinct index and its
        /// original incarnation.
        fn log(self, of: &Genesis) -> Genesis {
            let found = self.0.classify(&name(), "c");
            let Found::Log { genesis, last } = found else { panic!("{found:?}") };
            assert_eq!((&genesis.incarnation, genesis.first), (&of.incarnation, MemberId::UNKNOWN));
            assert_eq!(Some(last), self.1.last().copied());
            let epoch_of = |of: &Genesis, at| ancestor::epoch_at(&of.incarnation, &of.ancestors, at).clone();
            let index = |of: &Genesis, at| ancestor::index(of.base, &of.ancestors, at);
            let mut before = 0;
            for at in self.1.into_iter().filter(|at| of.position(index(of, *at)) == *at) {
                let restored_index = index(&genesis, at);
                assert_eq!(
                    (genesis.position(restored_index), epoch_of(&genesis, at)),
                    (at, epoch_of(of, at))
                );
                assert!(restored_index > before, "{at} {genesis:?}");
                before = restored_index;
            }
            let child = next(&genesis, "new", Some(before), last.0);
            assert!(child.position(before + 1) > last);
            genesis
        }
    }

    #[test]
    fn the_genesis_of_a_single_epoch_is_reconstructed() {
        let one = first();
        let genesis =
            Written::default().settings(&one, 2).entries(&one, 3..50).entries(&one, 40..60).log(&one);
        assert_eq!((genesis.ancestors, genesis.base), (vec![], Position(1)));
        assert_eq!(genesis.durability, Durability::Published);
        let quorum = Genesis { durability: Durability::Quorum, ..first() };
        let genesis = Written::default().settings(&quorum, 2).entries(&quorum, 3..50).log(&quorum);
        assert_eq!(
            genesis.durability,
            Durability::Quorum,
            "the topic may lack the last acknowledged entries"
        );
        assert_eq!(EpochHistory::default().classify(&name(), "c"), Found::Nothing);
    }

    #[test]
    fn successive_epochs_are_reconstructed_with_their_fork_points() {
        let one = first();
        let two = next(&one, "two", Some(60), 60);
        let three = next(&two, "three", Some(80), 0);
        let written =
            Written::default().settings(&one, 2).entries(&one, 3..50).end_markers(&two, Position(49));
        // Publishing was lagging when the first incarnation ended.
        let written = written.entries(&two, 50..70).end_markers(&two, two.position(69)).entries(&two, 70..81);
        let genesis = written.end_markers(&three, two.position(80)).entries(&three, 82..90).log(&three);
        assert_eq!(
            genesis.ancestors.iter().map(|epoch| epoch.fork).collect::<Vec<_>>(),
            [Some(Position(60)), Some(two.position(80))]
        );
    }

    #[test]
    fn discarded_entries_stay_discarded_and_their_positions_are_not_reused() {
        let one = first();
        let two = next(&one, "two", Some(40), 60);
        let written =
            || Written::default().settings(&one, 2).entries(&one, 3..60).end_markers(&two, Position(40));
        assert_eq!(written().entries(&two, 41..50).log(&two).ancestors[0].fork, Some(Position(40)));
        let three = next(&written().log(&two), "three", None, 0);
        assert!(three.position(0) > two.position(60), "the last epoch may have assigned positions");
        let two = next(&one, "two", None, 60);
        let written =
            Written::default().settings(&one, 2).entries(&one, 3..60).end_markers(&two, Position(0));
        let three = next(&written.log(&two), "three", None, 0);
        assert!(
            three.position(0) > two.position(1 << 39),
            "an epoch that inherited nothing leaves a wide margin"
        );
    }

    #[test]
    fn foreign_logs_and_records_are_not_taken_for_this_engines_log() {
        let one = first();
        let other = Genesis { incarnation: Incarnation("other".into()), ..first() };
        let written = || Written::default().settings(&one, 2).entries(&one, 3..50).0;
        let is_other =
            |found: &Found, part: &str| matches!(found, Found::Other { why } if why.contains(part));
        assert!(is_other(&written().classify(&name(), "another"), "shop/policy"));
        let without_settings = Written::default().entries(&one, 3..50).0;
        assert!(is_other(&without_settings.classify(&name(), "c"), "without"));
        let mut two = written();
        assert!(two.observe(&read(record::record(&other.into(), &entry(60, None)))).is_err());
        let mut foreign = EpochHistory::default();
        foreign.observe(&read(decree_kafka::NewRecord::default())).unwrap();
        assert!(is_other(&foreign.classify(&name(), "c"), "no group"));
    }
}
