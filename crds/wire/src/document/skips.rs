//! Held and skipped commands in the sidecar configuration.
//!
//! An administrator or the `onPoison` policy requests a skip. The command is first held, and each agent
//! reports whether it has applied it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::position::{Incarnation, Position};

/// Maximum number of skipped commands, which keeps the configuration small.
pub const MAX_SKIPPED: usize = 64;

/// Held and skipped commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skips {
    /// The command that is held pending a skip decision.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub withheld: Option<Withheld>,
    /// Skipped commands. No agent ever applies them.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub skipped: Vec<Place>,
}

/// The permanent part of the skip state, which each member of a group also stores beside its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SkipRecord {
    /// See [`Skips::skipped`].
    pub skipped: Vec<Place>,
    /// The classes that do not receive those commands.
    pub unaffected: UnaffectedClasses,
}

impl SkipRecord {
    /// Returns whether nothing is skipped.
    pub fn is_empty(&self) -> bool {
        self.skipped.is_empty()
    }

    /// Adds the skips of `other`.
    pub fn merge(&mut self, other: &Self) {
        for place in &other.skipped {
            if !self.skipped.contains(place) {
                self.skipped.push(place.clone());
            }
        }
        self.unaffected.extend(&other.unaffected);
    }

    /// Returns whether merging `other` would add nothing.
    pub fn includes(&self, other: &Self) -> bool {
        let mut merged = self.clone();
        merged.merge(other);
        merged == *self
    }
}

/// Identifies a command by epoch and position. A recreated topic reuses positions. A later epoch of a group's
/// log has either the same command at that position or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The epoch in which the position was assigned.
    pub log: Incarnation,
    /// The position.
    pub position: Position,
}

/// A command held pending a skip decision. Agents stop delivering it and report whether they have already
/// applied it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Withheld {
    /// The held command.
    #[serde(flatten)]
    pub place: Place,
    /// Time of the hold request, in milliseconds since the Unix epoch. Agents echo it, because a response to
    /// an earlier request guarantees nothing.
    pub asked: i64,
    /// Set when an agent has applied the command, so the others may too. Agents keep reporting whether they
    /// have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// Set when the `onPoison` policy requested the skip, not an administrator. Agents then also report the
    /// command as applied if the log has its status.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub of_itself: bool,
}

/// By class, the skipped commands that the class does not receive. Its snapshots stay valid although they cover those
/// positions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnaffectedClasses(BTreeMap<String, Vec<Place>>);

impl UnaffectedClasses {
    /// Returns whether every skip concerns every class.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether `class` is known not to receive the command.
    pub fn contains(&self, class: &str, place: &Place) -> bool {
        self.0.get(class).is_some_and(|places| places.contains(place))
    }

    /// Records that `class` does not receive the command.
    pub fn insert(&mut self, class: &str, place: &Place) {
        if !self.contains(class, place) {
            self.0.entry(class.to_owned()).or_default().push(place.clone());
        }
    }

    /// Adds everything that `other` has recorded.
    pub fn extend(&mut self, other: &Self) {
        for (class, places) in &other.0 {
            for place in places {
                self.insert(class, place);
            }
        }
    }

    /// Forgets the commands that are not among `skipped`.
    pub fn retain(&mut self, skipped: &[Place]) {
        for places in self.0.values_mut() {
            places.retain(|place| skipped.contains(place));
        }
        self.0.retain(|_, places| !places.is_empty());
    }
}

impl Place {
    /// Returns whether this refers to `position` as assigned in epoch `log`.
    pub fn is(&self, log: &Incarnation, position: Position) -> bool {
        self.position == position && self.log == *log
    }
}

impl Skips {
    /// Returns whether no command is held or skipped.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the command is skipped.
    pub fn skips(&self, log: &Incarnation, position: Position) -> bool {
        self.skipped.iter().any(|place| place.is(log, position))
    }

    /// Returns whether the command must not be delivered because it is held or skipped.
    pub fn holds_back(&self, log: &Incarnation, position: Position) -> bool {
        let held = self.withheld.as_ref().filter(|withheld| !withheld.released);
        held.is_some_and(|withheld| withheld.place.is(log, position)) || self.skips(log, position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_and_skips_apply_only_to_their_log_and_position() {
        let text = r#"{"withheld":{"log":"a","position":7,"asked":1},"skipped":[{"log":"a","position":3}]}"#;
        let mut skips: Skips = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&skips).unwrap(), text);
        let current = Incarnation("a".into());
        let other = Incarnation("b".into());
        let at = |skips: &Skips, log, position| {
            (skips.holds_back(log, Position(position)), skips.skips(log, Position(position)))
        };
        assert_eq!((at(&skips, &current, 3), at(&skips, &current, 7)), ((true, true), (true, false)));
        assert_eq!((at(&skips, &other, 3), at(&skips, &current, 4)), ((false, false), (false, false)));
        skips.withheld.as_mut().unwrap().released = true;
        assert_eq!(at(&skips, &current, 7), (false, false));
        assert!(!skips.is_empty() && serde_json::from_str::<Skips>("{}").unwrap().is_empty());
    }
}
