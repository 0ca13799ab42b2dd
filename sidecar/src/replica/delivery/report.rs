//! The changes that deliveries make to the replica's status.

use std::ops::RangeInclusive;
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::app::instance::InstanceId;
use crate::app::instance::verdict::RecordedState;
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::state::handlers;
use crate::replica::status::publisher::Writer;
use crate::replica::status::{Activity, DeliveryStatus, Findings, Problem};

#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    pub(super) status: Writer<DeliveryStatus>,
    pub(super) findings: Writer<Findings>,
    /// The position of the command that it reports on, if that overlaps others.
    pub(super) lane: Option<Position>,
}

impl Reporter {
    pub(crate) fn new(status: Writer<DeliveryStatus>, findings: Writer<Findings>) -> Self {
        Self { status, findings, lane: None }
    }

    /// Records that `instance` holds every applied command and nothing is in doubt, or with `None` that the application
    /// is empty.
    pub(crate) fn set_instance(&self, instance: Option<&InstanceId>) {
        let recorded = &mut self.status.lock().recorded;
        let life = if recorded.life.as_ref() == instance { recorded.life.take() } else { instance.cloned() };
        *recorded = RecordedState { life, ..RecordedState::default() };
    }

    /// Records that the application's state no longer matches the log. The returned halt starts a rebuild.
    pub(crate) fn invalidate_state(&self, why: impl Into<String>) -> Halt {
        self.status.lock().recorded.lost = Some(why.into());
        Halt::StateUnknown
    }

    pub(crate) fn set_overlap_blocked(&self, is_blocked: bool) {
        self.status.lock().is_overlap_blocked = is_blocked;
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

    /// Commands count as in flight until they are recorded or known not to have been applied.
    pub(super) fn set_in_flight(&self, positions: RangeInclusive<Position>) {
        self.status.lock().in_flight = Some(positions);
    }

    pub(crate) fn clear_in_flight(&self) {
        self.status.lock().in_flight = None;
    }

    pub(crate) fn call_not_recorded(&self, position: Position, request: &str, call: &str) {
        let suspicion = diagnosis::call_not_recorded(position, request, call);
        self.findings.update(|findings| {
            findings.suspect(suspicion);
            findings.add_unrecorded_call(position, diagnosis::call_differs(position, request, call));
        });
    }

    pub(crate) fn missed_call(&self, suspicion: Trouble) {
        self.findings.update(|findings| findings.suspect_temporarily(suspicion));
    }

    pub(crate) fn clear_missed_call(&self) {
        self.findings.update(Findings::withdraw_temporary_suspicion);
    }

    pub(crate) fn handler_overdue(&self, label: &str, after: Duration) {
        let warning = diagnosis::handler_overdue(&handlers::describe(label), after);
        self.findings.update(|findings| findings.warn(warning));
    }

    pub(crate) fn clear_handler_overdue(&self) {
        self.findings.update(|findings| findings.clear_warning(reason::HANDLER_OVERDUE));
    }

    pub(super) fn count_retry(&self) {
        self.status.update(|status| status.retries += 1);
    }

    /// Records the last position of the snapshot that is being restored. Its commands count as in flight.
    pub(crate) fn set_restoring(&self, last: Option<Position>) {
        self.status.lock().restoring = last;
    }
}
