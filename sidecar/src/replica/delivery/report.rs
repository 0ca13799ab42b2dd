//! The dispatcher's changes to its part of the replica's status.

use decree_wire::position::Position;
use tokio::time::Instant;

use super::Dispatcher;
use crate::app::Delivery;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::RecordedState;
use crate::replica::halt::Halt;
use crate::replica::status::{Activity, Problem};

impl Dispatcher {
    /// Records that `instance` holds every applied command and nothing is in doubt, or with `None` that the application
    /// is empty.
    pub(crate) fn set_instance(&self, instance: Option<&InstanceId>) {
        self.status.lock().recorded = RecordedState { life: instance.cloned(), ..RecordedState::default() };
    }

    /// Records that the application's state no longer matches the log. The returned halt starts a rebuild.
    pub(crate) fn invalidate_state(&self, why: impl Into<String>) -> Halt {
        self.status.lock().recorded.lost = Some(why.into());
        Halt::StateUnknown
    }

    /// Records when the first attempt at a command began, or that the last is over.
    pub(crate) fn set_delivering(&self, since: Option<Instant>) {
        self.status.lock().since = since;
    }

    /// Records that a request to the application started or finished.
    pub(crate) fn set_working(&self, is_working: bool) {
        let mut status = self.status.lock();
        if let Some(lane) = self.lane.and_then(|position| status.lanes.get_mut(&position)) {
            lane.is_working = is_working;
        }
        status.activity = if is_working && self.lane.is_none() {
            Activity::Working
        } else {
            Activity::IdleSince(Instant::now())
        };
        if is_working && matches!(status.problem_mut(self.lane), Some(Problem::Unreachable(_))) {
            drop(status);
            self.set_problem(None);
        }
    }

    pub(crate) fn set_problem(&self, problem: Option<Problem>) {
        if *self.status.lock().problem_mut(self.lane) != problem {
            self.status.update(|status| *status.problem_mut(self.lane) = problem);
        }
    }

    pub(crate) fn publish_tally(&self) {
        self.status.update(|status| status.tally = self.attempts.tally);
    }

    /// Whether all these commands may be delivered now. If so, they count as in flight until they are recorded or
    /// known not to have been applied.
    pub(super) fn may_deliver(&self, deliveries: &[Delivery<'_>]) -> bool {
        let is_allowed = !deliveries.iter().any(|delivery| self.is_held(delivery.place.position));
        let ends = if is_allowed { deliveries.first().zip(deliveries.last()) } else { None };
        self.status.lock().in_flight = ends.map(|(first, last)| first.place.position..=last.place.position);
        is_allowed
    }

    /// An imported command is delivered with another engine's epoch, but held by this one's.
    pub(super) fn is_held(&self, position: Position) -> bool {
        let skips = self.state.skips.borrow();
        self.lineage.as_ref().is_some_and(|lineage| skips.holds_back(lineage.epoch_of(position), position))
    }

    pub(crate) fn clear_in_flight(&self) {
        self.status.lock().in_flight = None;
    }

    /// Starts the restore of a snapshot that ends at `last`, or returns the held command that it includes. Until
    /// [`Self::end_restore`], its commands count as in flight.
    pub(crate) fn begin_restore(&self, last: Position) -> Result<(), Position> {
        let held = self.state.skips.borrow().withheld.as_ref().map(|held| held.place.position);
        let held = held.filter(|held| *held <= last && self.is_held(*held));
        self.status.lock().restoring = held.is_none().then_some(last);
        held.map_or(Ok(()), Err)
    }

    /// Records that `instance` holds part of the snapshot, so that it is rebuilt if the restore is interrupted.
    pub(crate) fn mark_partly_restored(&self, instance: &InstanceId) -> Result<(), Halt> {
        self.state.journal.begin_restore(instance)?;
        self.set_instance(Some(instance));
        Ok(())
    }

    pub(crate) fn end_restore(&self) {
        self.status.lock().restoring = None;
    }
}
