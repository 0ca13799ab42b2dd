//! Reports whether a held command has been applied, and blocks its delivery so that the report stays true.

use decree_wire::heartbeat::Withheld;
use decree_wire::position::Position;

use super::{ReplicaState, set};
use crate::app::Delivery;
use crate::replica::journal::Error;
use crate::replica::schema::ApplyResult;

impl ReplicaState {
    /// Whether all these commands may be delivered now. If so, they count as in flight until they are recorded or
    /// known not to have been applied.
    pub(in super::super) fn may_deliver(&self, deliveries: &[Delivery<'_>]) -> bool {
        let (mut seen, skips) = (self.seen(), self.skips.borrow());
        let may = !deliveries
            .iter()
            .any(|Delivery { place, .. }| skips.holds_back(place.incarnation, place.position));
        let ends = deliveries.first().zip(deliveries.last()).filter(|_| may);
        seen.delivers = ends.map(|(first, last)| first.place.position..=last.place.position);
        may
    }

    /// Clears the in-flight command: the application did not process it, or its state is unknown and will be
    /// rebuilt.
    pub(in super::super) fn not_applied(&self) {
        self.seen().delivers = None;
    }

    /// The number of skipped commands up to `position`.
    pub(in super::super) fn skips_up_to(&self, position: Position) -> usize {
        self.skips.borrow().skipped.iter().filter(|place| place.position <= position).count()
    }

    /// Records that the command at `position` has used up its attempts.
    pub(in super::super) fn poisons(&self, position: Position) {
        self.progress.send_if_modified(|progress| set(&mut progress.poisoned, Some(position)));
    }

    /// Records the position that an earlier application instance reached.
    pub(in super::super) fn came_to(&self, position: Option<Position>) {
        self.seen().came_to = position;
    }

    /// Publishes whether the held command, if any, has been applied. Reads the journal, so call it only on
    /// the replica's thread.
    pub(in super::super) fn report_held(&self) -> Result<(), Error> {
        let asked = self.skips.borrow().withheld.clone();
        let before = self.next();
        let answer = match asked {
            None => None,
            Some(asked) => {
                let position = asked.place.position;
                Some(Withheld { position, asked: asked.asked, applied: self.has_applied(position)? })
            }
        };
        let seen = self.seen();
        // Deliveries start under this same lock, so no held command can start from here on. If its delivery
        // started or finished since the journal was read, report it on the next call.
        let next = self.next();
        let holds = |answer: &Withheld| {
            !seen.delivers.as_ref().is_some_and(|positions| positions.contains(&answer.position))
                && (before > answer.position) == (next > answer.position)
        };
        let answer = answer.filter(holds);
        self.progress.send_if_modified(|progress| set(&mut progress.withheld, answer));
        Ok(())
    }

    /// Whether any of this agent's instances received the command. Errs toward `true` if the journal no
    /// longer knows.
    fn has_applied(&self, position: Position) -> Result<bool, Error> {
        let reach = self.ledger.reach();
        let passed = position < reach.next;
        if !passed && self.seen().came_to < Some(position) {
            return Ok(false);
        }
        Ok(match self.store.fate(position)? {
            Some(ApplyResult::Applied(_)) => true,
            Some(
                ApplyResult::Duplicate(_)
                | ApplyResult::Reused(_)
                | ApplyResult::Void(_)
                | ApplyResult::Skipped,
            ) => false,
            None => !passed || position < reach.floor || self.store.took(position)?,
        })
    }
}
