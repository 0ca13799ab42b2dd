//! The records of the cursors topic. No I/O.

use decree_kafka::{Header, NewRecord};
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::json_event;
use serde::{Deserialize, Serialize};

use crate::snapshot::manifest::Lineage;

const EVENT_TYPE: &str = "dev.decree.cursor";

/// The JSON value of a record. Its key is the source, the log and the kind of step, so that compaction keeps the last
/// cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CursorRecord {
    /// The engine and class, as in the events.
    source: String,
    log: Incarnation,
    /// The epochs that `log` continues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ancestors: Vec<Incarnation>,
    step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Step {
    /// Everything before this position is emitted.
    Cursor(Position),
    /// An agent has fenced the other emitters. The value is unique.
    Claim(String),
}

/// What a record means to one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Step(Step),
    /// A later epoch of the log has taken over.
    Superseded,
    Unrelated,
}

impl CursorRecord {
    pub(super) fn new(source: String, lineage: &Lineage, step: Step) -> Self {
        let ancestors = lineage.ancestors.iter().map(|ancestor| ancestor.incarnation.clone()).collect();
        Self { source, log: lineage.incarnation.clone(), ancestors, step }
    }

    pub(super) fn encode(&self) -> NewRecord {
        let kind = if matches!(self.step, Step::Cursor(_)) { "cursor" } else { "claim" };
        let headers = json_event(EVENT_TYPE, &self.source, &uuid::Uuid::now_v7().to_string());
        NewRecord {
            key: Some(format!("{}/{}/{kind}", self.source, self.log).into()),
            // Serializing strings and numbers cannot fail.
            value: Some(serde_json::to_vec(self).unwrap_or_default().into()),
            headers: headers.into_iter().map(|(name, value)| Header { name, value }).collect(),
            timestamp: None,
        }
    }

    /// An earlier epoch's cursor holds in a later one, because positions are never reused.
    pub(super) fn meaning(value: &[u8], source: &str, lineage: &Lineage) -> Meaning {
        let record = serde_json::from_slice::<Self>(value).ok().filter(|record| record.source == source);
        let Some(Self { log, ancestors, step, .. }) = record else { return Meaning::Unrelated };
        let fork = lineage
            .ancestors
            .iter()
            .find(|ancestor| ancestor.incarnation == log)
            .map(|ancestor| ancestor.fork);
        match (step, fork) {
            (step, _) if log == lineage.incarnation => Meaning::Step(step),
            (Step::Cursor(cursor), Some(Some(fork))) => Meaning::Step(Step::Cursor(cursor.min(fork.next()))),
            _ if ancestors.contains(&lineage.incarnation) => Meaning::Superseded,
            _ => Meaning::Unrelated,
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::ancestor::Ancestor;

    use super::*;

    #[test]
    fn a_cursor_applies_to_its_class_in_its_own_and_later_epochs() {
        let epoch = |name: &str, ancestors| Lineage { incarnation: Incarnation(name.into()), ancestors };
        let first = epoch("first", vec![]);
        let parent =
            Ancestor { incarnation: first.incarnation.clone(), base: Position(0), fork: Some(Position(20)) };
        let second = epoch("second", vec![parent]);
        let meaning = |written: &Lineage, position, source, read: &Lineage| {
            let record = CursorRecord::new("a".into(), written, Step::Cursor(Position(position))).encode();
            CursorRecord::meaning(&record.value.unwrap(), source, read)
        };
        let cursor = |position| Meaning::Step(Step::Cursor(Position(position)));
        assert_eq!(meaning(&first, 30, "a", &first), cursor(30));
        assert_eq!(
            [meaning(&first, 10, "a", &second), meaning(&first, 30, "a", &second)],
            [cursor(10), cursor(21)]
        );
        assert_eq!(meaning(&second, 30, "a", &first), Meaning::Superseded);
        assert_eq!(meaning(&first, 30, "b", &first), Meaning::Unrelated);
        assert_eq!(meaning(&first, 30, "a", &epoch("other", vec![])), Meaning::Unrelated);
    }

    #[test]
    fn the_stored_format_is_stable() {
        let lineage = Lineage { incarnation: Incarnation("log".into()), ancestors: vec![] };
        let stored = br#"{"source":"a","log":"log","step":{"cursor":7}}"#;
        assert_eq!(CursorRecord::meaning(stored, "a", &lineage), Meaning::Step(Step::Cursor(Position(7))));
    }
}
