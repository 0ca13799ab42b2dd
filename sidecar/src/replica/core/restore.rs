//! Decides how a snapshot's stored commands are delivered again, and compares the responses with the original ones.

use std::ops::RangeInclusive;

use decree_wire::delivery::Place;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, DigestOf, Settings};

use super::decision::original_epoch;
use super::idempotent::idempotent;
use super::policy::RetryPolicy;
use crate::app::Delivery;
use crate::replica::diagnosis;
use crate::replica::schema::Contradiction;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::manifest::Lineage;

/// Limit on the commands whose original result is looked up afterward.
const MAX_LOOKUPS: usize = 4096;

/// The delivery of a stored command. It has no deduplication, digest or outcome.
pub(crate) fn delivery<'a>(
    stored: &'a StoredCommand,
    (lineage, settings): (&'a Lineage, &'a Settings),
    class: &'a ClassSettings,
) -> (Delivery<'a>, RetryPolicy<'a>) {
    let StoredCommand { position, log_time, identity, succeeded, command, .. } = stored;
    let place = Place {
        incarnation: original_epoch(lineage, settings, *position),
        position: *position,
        log_time: *log_time,
    };
    let live = RetryPolicy::of(command, class);
    // A command that succeeded before must not be dropped because of a rejection now.
    let final_statuses = if *succeeded == Some(true) { &[] } else { live.final_statuses };
    (Delivery { command, identity, place }, RetryPolicy { idempotent: false, final_statuses, ..live })
}

/// The positions that a restore may still deliver.
///
/// An older sidecar could build a snapshot on a later one. It then has commands beyond its own position, and snapshots
/// that build on it have those commands twice.
#[derive(Debug)]
pub(crate) struct Remaining(RangeInclusive<Position>);

impl Remaining {
    pub(crate) fn up_to(last: Position) -> Self {
        Self(Position(0)..=last)
    }

    /// Whether to deliver the next stored command, which is at `position`.
    pub(crate) fn take(&mut self, position: Position) -> bool {
        let is_remaining = self.0.contains(&position);
        if is_remaining {
            self.0 = position.next()..=*self.0.end();
        }
        is_remaining
    }
}

/// How the responses to a snapshot's commands differed from the original ones.
#[derive(Debug, Default)]
pub(crate) struct CommandCheck {
    pub(crate) first_difference: Option<Contradiction>,
    /// The first such command under `digest: None`, which is only reported.
    pub(crate) first_tolerated: Option<Position>,
    /// Commands that succeeded now, and that an older snapshot does not mark as either. Its window may.
    pub(crate) unverified: Vec<Contradiction>,
}

impl CommandCheck {
    pub(crate) fn add(&mut self, stored: &StoredCommand, class: &ClassSettings, status: u16) {
        let (StoredCommand { position, command, .. }, succeeded) = (stored, (200..300).contains(&status));
        let found = || Contradiction {
            position: *position,
            what: diagnosis::differed_in_restore(*position, command, status),
        };
        let is_compared = || class.treatment(command).digest != DigestOf::None;
        match stored.succeeded {
            Some(original) if original == succeeded => {}
            Some(_) if is_compared() => _ = self.first_difference.get_or_insert_with(found),
            Some(true) => _ = self.first_tolerated.get_or_insert(*position),
            None if succeeded
                && self.unverified.len() < MAX_LOOKUPS
                && is_compared()
                && !idempotent(command, class) =>
            {
                self.unverified.push(found());
            }
            Some(false) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_command_and_one_beyond_the_snapshot_are_not_delivered() {
        let mut remaining = Remaining::up_to(Position(30));
        let stored = [0, 21, 22, 21, 22, 30, 31].into_iter();
        let delivered: Vec<_> = stored.filter(|position| remaining.take(Position(*position))).collect();
        assert_eq!(delivered, [0, 21, 22, 30]);
    }
}
