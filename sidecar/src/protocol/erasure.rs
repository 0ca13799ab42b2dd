//! An erasure begins with a note in the log, which every class applies. No I/O.
//!
//! The note expires the stored responses before a position, and no later snapshot shares a file with an earlier one.
//! [`snapshot::erasure`](crate::snapshot::erasure) deletes the rest.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// The content of the note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Request {
    /// The log's head at `time`. That is a while before the note, so that recent commands can still be retried.
    pub(crate) before: Position,
    pub(crate) time: i64,
    /// The note is ignored this soon after the last erasure. `None` if an administrator asks, which overrides retention.
    pub(crate) interval_ms: Option<u64>,
}

/// The last erasure up to some position. The journal and snapshots store it, so the fields are a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Erasure {
    /// The log before this position must go. It is the note's, or follows the last event of a command before `before`.
    pub(crate) position: Position,
    pub(crate) before: Position,
    /// It covers what was deleted before this time.
    pub(crate) time: i64,
    /// The position of the last erasure, up to this one, that overrides retention.
    pub(crate) forced: Option<Position>,
}

/// Orders erasures, with none before any.
pub(crate) fn position(erasure: Option<Erasure>) -> Option<Position> {
    Some(erasure?.position)
}

impl Request {
    /// The erasure that this note begins at `position`, unless it is ignored.
    pub(crate) fn begin(self, last: Option<Erasure>, position: Position, log_time: i64) -> Option<Erasure> {
        if let Some((last, interval)) = last.zip(self.interval_ms)
            && log_time < last.time.saturating_add_unsigned(interval)
        {
            return None;
        }
        let forced =
            if self.interval_ms.is_none() { Some(position) } else { last.and_then(|last| last.forced) };
        Some(Erasure { position, before: self.before.min(position), time: self.time.min(log_time), forced })
    }
}

impl Erasure {
    /// Extends the erasure past the event at `entry`, if it covers the event's `cause`. Agents append events a while later.
    pub(crate) fn extend(self, cause: Position, entry: Position) -> Option<Self> {
        let position = entry.next();
        let forced = if self.forced == Some(self.position) { Some(position) } else { self.forced };
        (cause < self.before).then_some(Self { position, forced, ..self })
    }

    pub(crate) fn is_extension_of(self, other: Self) -> bool {
        self.before == other.before && self.position > other.position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_or_early_note_is_ignored_unless_an_administrator_asks() {
        let periodic = |time| Request { before: Position(0), time, interval_ms: Some(100) };
        let first = periodic(10).begin(None, Position(1), 20);
        assert_eq!(
            first,
            Some(Erasure { position: Position(1), before: Position(0), time: 10, forced: None })
        );
        assert_eq!(periodic(11).begin(first, Position(2), 21), None);
        assert_eq!(periodic(9000).begin(first, Position(2), 109), None, "a wrong clock");

        let forced = Request { interval_ms: None, ..periodic(9000) }.begin(first, Position(3), 30);
        assert_eq!(
            forced,
            Some(Erasure { position: Position(3), before: Position(0), time: 30, forced: Some(Position(3)) })
        );
        let later = periodic(125).begin(forced, Position(4), 130);
        assert_eq!(
            later,
            Some(Erasure {
                position: Position(4),
                before: Position(0),
                time: 125,
                forced: Some(Position(3))
            })
        );
    }

    #[test]
    fn an_event_of_an_earlier_command_extends_an_erasure() {
        let begun =
            Request { before: Position(5), time: 0, interval_ms: None }.begin(None, Position(7), 0).unwrap();
        assert_eq!(begun.extend(Position(5), Position(9)), None);
        let extended = begun.extend(Position(4), Position(9)).unwrap();
        assert_eq!(extended, Erasure { position: Position(10), forced: Some(Position(10)), ..begun });
        assert!(extended.is_extension_of(begun) && !begun.is_extension_of(begun));
    }
}
