//! Reports whether a held command has been applied, and blocks its delivery so that the report stays true.

use decree_wire::heartbeat::Withheld;
use decree_wire::position::Position;

use super::{ReplicaState, set};
use crate::app::Delivery;
use crate::replica::journal::Error;
use crate::replica::schema::ApplyResult;
use crate::snapshot::manifest::Lineage;

impl ReplicaState {
    /// Whether all these commands may be delivered now. If so, they count as in flight until they are recorded or
    /// known not to have been applied.
    pub(in super::super) fn may_deliver(&self, deliveries: &[Delivery<'_>]) -> bool {
        let (mut inner, skips) = (self.inner(), self.skips.borrow());
        let is_allowed = !deliveries.iter().any(|Delivery { place, .. }| {
            // An imported command is delivered with another engine's epoch, but held by this one's.
            let epoch = inner.lineage.as_ref().map_or(place.incarnation, |own| own.epoch_of(place.position));
            skips.holds_back(epoch, place.position)
        });
        let ends = deliveries.first().zip(deliveries.last()).filter(|_| is_allowed);
        inner.in_flight = ends.map(|(first, last)| first.place.position..=last.place.position);
        is_allowed
    }

    /// Clears the in-flight command: the application did not process it, or its state is unknown and will be
    /// rebuilt.
    pub(in super::super) fn clear_in_flight(&self) {
        self.inner().in_flight = None;
    }

    /// Starts the restore of a snapshot that ends at `last`, or returns the held command that it includes. Until
    /// [`Self::end_restore`], its commands count as in flight.
    pub(in super::super) fn begin_restore(&self, lineage: &Lineage, last: Position) -> Result<(), Position> {
        let (mut inner, skips) = (self.inner(), self.skips.borrow());
        let held = skips.withheld.as_ref().map(|held| held.place.position);
        let held = held.filter(|held| *held <= last && skips.holds_back(lineage.epoch_of(*held), *held));
        inner.restoring = held.is_none().then_some(last);
        held.map_or(Ok(()), Err)
    }

    pub(in super::super) fn end_restore(&self) {
        self.inner().restoring = None;
    }

    /// The number of skipped commands up to `position`.
    pub(in super::super) fn skips_up_to(&self, position: Position) -> usize {
        let imported = self.with_origin(|origin| origin.skipped.iter().filter(|at| **at <= position).count());
        imported.unwrap_or(0)
            + self.skips.borrow().skipped.iter().filter(|place| place.position <= position).count()
    }

    /// Records that the command at `position` has used up its attempts.
    pub(in super::super) fn set_poisoned(&self, position: Position) {
        self.progress.send_if_modified(|progress| set(&mut progress.poisoned, Some(position)));
    }

    /// Records the position that an earlier application instance reached.
    pub(in super::super) fn set_earlier_position(&self, position: Option<Position>) {
        self.inner().earlier_position = position;
    }

    /// Publishes whether the held command, if any, has been applied. Reads the journal, so call it only on
    /// the replica's thread.
    pub(in super::super) fn report_held(&self) -> Result<(), Error> {
        let held = self.skips.borrow().withheld.clone();
        let before = self.next();
        let report = match held {
            None => None,
            Some(held) => {
                let position = held.place.position;
                Some(Withheld { position, asked: held.asked, applied: self.has_applied(position)? })
            }
        };
        let inner = self.inner();
        // Deliveries start under this same lock, so no held command can start from here on. If its delivery
        // started or finished since the journal was read, report it on the next call.
        let next = self.next();
        let is_settled = |report: &Withheld| {
            !inner.in_flight.as_ref().is_some_and(|positions| positions.contains(&report.position))
                && inner.restoring.is_none_or(|last| !(next..=last).contains(&report.position))
                && (before > report.position) == (next > report.position)
        };
        let report = report.filter(is_settled);
        self.progress.send_if_modified(|progress| set(&mut progress.withheld, report));
        Ok(())
    }

    /// Whether any of this agent's instances received the command. Errs toward `true` if the journal no
    /// longer knows.
    fn has_applied(&self, position: Position) -> Result<bool, Error> {
        let watermarks = self.waiters.watermarks();
        let passed = position < watermarks.next;
        if !passed && self.inner().earlier_position < Some(position) {
            return Ok(false);
        }
        Ok(match self.journal.result(position)? {
            Some(ApplyResult::Applied(_)) => true,
            Some(
                ApplyResult::Duplicate(_)
                | ApplyResult::Reused(_)
                | ApplyResult::Void(_)
                | ApplyResult::Skipped,
            ) => false,
            None => !passed || position < watermarks.floor || self.journal.is_in_window(position)?,
        })
    }
}
