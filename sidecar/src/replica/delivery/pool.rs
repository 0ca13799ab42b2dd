//! The lanes for commands that overlap. One delivery intent covers all of them, like a batch's.
//!
//! After a crash, the intent does not say which command caused it. Its commands are therefore delivered one at a time,
//! until one turns out to be blocked. A replaced pod has lost the intent, so a class whose pod is replaced after a
//! crash overlaps only new commands. A snapshot's stored commands never overlap.

use decree_wire::position::Position;
use tokio::time::Instant;

use super::failures::Failures;
use super::lane::Lane;
use super::overlapping::{Ended, OpenLane};
use crate::app::instance::InstanceId;
use crate::replica::core::decision::Decided;
use crate::replica::core::policy::RetryPolicy;
use crate::replica::halt::Halt;
use crate::replica::schema::DeliveryIntent;
use crate::replica::status::LaneStatus;

#[derive(Debug, Default)]
pub(super) struct Pool {
    #[expect(clippy::vec_box, reason = "a lane moves into and out of the future of each delivery")]
    pub(super) idle: Vec<Box<Lane>>,
    pub(super) intent: Option<DeliveryIntent>,
    /// The number of started commands that have not ended, or are in doubt.
    pub(super) open: usize,
    /// The number of those that are not idempotent.
    unrepeatable: usize,
    /// The commands that have ended, and still count as in flight until the journal has them.
    ended: Vec<Position>,
}

/// The pool, with the parts of the dispatcher that its operations need.
pub(crate) struct Lanes<'a> {
    pub(super) pool: &'a mut Pool,
    pub(super) serial: &'a mut Lane,
    pub(super) failures: &'a mut Failures,
}

impl Lanes<'_> {
    /// Whether commands may start beside each other now. Each new connection must be known to reach the same instance.
    pub(crate) fn can_overlap(&mut self) -> bool {
        let is_known = {
            let recorded = &self.serial.report.status.lock().recorded;
            recorded.begun.is_none()
                && recorded.life.as_ref().is_some_and(|instance| !instance.is_unidentified())
        };
        if !is_known || self.serial.takes_batches {
            return false;
        }
        let Some(lane) = self.take() else { return false };
        self.pool.idle.push(lane);
        true
    }

    fn take(&mut self) -> Option<Box<Lane>> {
        self.pool.idle.pop().or_else(|| self.serial.sibling().map(Box::new))
    }

    /// Gives a command its lane. Call [`Self::write_intent`] before that delivers it.
    pub(crate) fn open(&mut self, entry: &Decided) -> Option<OpenLane> {
        let policy = RetryPolicy::of(entry.command()?, &entry.settings.class);
        let mut lane = self.take()?;
        lane.report.lane = Some(entry.position());
        if lane.lineage != self.serial.lineage {
            lane.lineage.clone_from(&self.serial.lineage);
        }
        self.pool.open += 1;
        self.pool.unrepeatable += usize::from(!policy.idempotent);
        let status = LaneStatus { since: Instant::now(), is_working: false, problem: None };
        lane.report.status.lock().lanes.insert(entry.position(), status);
        Some(OpenLane::new(lane, policy))
    }

    /// Replaces the delivery intent with one for the open lanes. The journal must have the results of all others.
    pub(crate) fn write_intent(&mut self) -> Result<(), Halt> {
        self.clear_ended();
        self.serial.report.set_problem(None);
        let status = self.serial.report.status.lock();
        let intent = DeliveryIntent {
            position: status.lanes.keys().next().copied().unwrap_or_default(),
            attempt: 1,
            instance: status.recorded.life.clone().unwrap_or_else(InstanceId::unidentified),
            idempotent: self.pool.unrepeatable == 0,
            batch_end: status.lanes.keys().next_back().copied(),
        };
        drop(status);
        Ok(self.serial.state.journal.begin_delivery(self.pool.intent.insert(intent))?)
    }

    pub(crate) fn close(&mut self, open: OpenLane, entry: &Decided, ended: &Ended) {
        if let Ended::InDoubt { is_idempotent } = ended {
            self.pool.unrepeatable += usize::from(open.is_idempotent && !is_idempotent);
            return;
        }
        if matches!(ended, Ended::Returned(_)) {
            for _ in 0..open.rejections.count {
                self.failures.attempts.reject(entry.position(), entry.settings.class.max_attempts);
            }
        }
        self.pool.open -= 1;
        self.pool.unrepeatable -= usize::from(!open.is_idempotent);
        self.pool.ended.push(entry.position());
        self.pool.idle.push(open.lane);
    }

    /// Takes note that the journal has the results of the closed lanes.
    pub(crate) fn clear_ended(&mut self) {
        let mut status = self.serial.report.status.lock();
        for position in self.pool.ended.drain(..) {
            status.lanes.remove(&position);
        }
    }

    /// Ends the delivery intent once no lane runs. It is in doubt unless all of them were closed.
    pub(crate) fn end_intent(&mut self) -> Result<(), Halt> {
        let Some(mut intent) = self.pool.intent.take() else { return Ok(()) };
        intent.idempotent = std::mem::take(&mut self.pool.unrepeatable) == 0;
        self.pool.ended.clear();
        if std::mem::take(&mut self.pool.open) == 0 {
            self.serial.state.journal.abort_delivery(&self.failures.attempts)?;
        } else {
            self.pool.idle.clear();
            self.serial.connection.instance = None;
            self.serial.state.journal.begin_delivery(&intent)?;
            self.failures.count_in_doubt(&intent, u32::MAX)?;
            self.serial.report.status.lock().recorded.begun = Some(intent.pending());
        }
        self.serial.report.status.update(|status| status.lanes.clear());
        Ok(())
    }
}
