//! The stages that an entry passes, and the changes that must reach several of them together.

use std::sync::Arc;

use decree_wire::document::skips::{Place, Skips};
use decree_wire::position::Incarnation;
use tokio::sync::watch;

use super::checkpointer::Checkpointer;
use super::checks::Checks;
use super::config::Config;
use super::context::Context;
use super::core::decision::ActiveSettings;
use super::delivery::Dispatcher;
use super::halt::Halt;
use super::journal::Error;
use super::observers::Observers;
use super::ports::admission::Admission;
use super::ports::observer::{Observer, Reset};
use super::values::Values;
use super::{diagnosis, resume};
use crate::snapshot::manifest::Lineage;

/// An entry is delivered, recorded, and then checked and observed.
#[derive(Debug)]
pub(super) struct Pipeline {
    pub(super) dispatcher: Dispatcher,
    pub(super) checkpointer: Checkpointer,
    pub(super) checks: Checks,
    pub(super) observers: Observers,
    pub(super) skips: SkipWatch,
}

impl Pipeline {
    /// Everything that follows the replica, in order.
    pub(super) fn all_observers(&mut self) -> impl Iterator<Item = &mut (dyn Observer + 'static)> {
        self.observers.with(&mut self.checks)
    }

    /// Verifies that the log is the configured one, and continues the one that was applied.
    pub(super) async fn verify_log(&self, context: &Context) -> Result<Lineage, Halt> {
        resume::verify(&*context.log, context.expected_log(), self.checkpointer.resume_point()).await
    }

    /// Continues on a verified log.
    pub(super) fn set_lineage(&mut self, lineage: &Lineage) -> Result<(), Halt> {
        self.dispatcher.set_lineage(lineage.clone());
        self.checkpointer.advance_epoch(lineage, &mut self.dispatcher)
    }

    /// Writes changed revisions to the journal. The checkpoint must not pass a change before that.
    pub(super) fn save_revisions(&mut self, admission: &dyn Admission) -> Result<(), Halt> {
        if let Some(current) = self.dispatcher.lineage().and_then(|lineage| admission.revisions(lineage)) {
            self.checkpointer.save_revisions(current)?;
        }
        Ok(())
    }

    /// Starts before the log's first entry.
    pub(super) fn start(
        &mut self,
        incarnation: Incarnation,
        settings: Arc<ActiveSettings>,
    ) -> Result<(), Error> {
        let current = self.checkpointer.start(incarnation, settings)?;
        for observer in self.observers.with(&mut self.checks) {
            observer.reset(Reset::Resumed(current));
        }
        self.checkpointer.publish_checkpoint();
        Ok(())
    }

    /// Continues after a snapshot with these values.
    pub(super) fn adopt(&mut self, values: &Values, config: &Config, lineage: &Lineage) -> Result<(), Error> {
        self.checks.pacing.adopt(values.pacing)?;
        let current = self.checkpointer.adopt(values, config, lineage, self.dispatcher.attempts())?;
        self.dispatcher.failures.attempts_saved();
        for observer in self.observers.with(&mut self.checks) {
            observer.reset(Reset::Restored(current));
        }
        self.checkpointer.set_first_position(values.last.position.next());
        self.checkpointer.publish_checkpoint();
        Ok(())
    }

    /// Discards the checkpoint, so that the replica starts over from a snapshot or the start of the log.
    pub(super) fn start_over(&mut self, keeps_replay_target: bool) -> Result<(), Halt> {
        self.checkpointer.discard(keeps_replay_target, self.dispatcher.attempts())?;
        for observer in self.all_observers() {
            observer.reset(Reset::Empty);
        }
        Ok(())
    }

    /// Starts a rebuild if the application received a command that has since been skipped.
    pub(super) fn check_past_skips(&mut self) -> Result<(), Halt> {
        let skipped = self.skips.take();
        let Some(checkpoint) = self.checkpointer.checkpoint() else { return Ok(()) };
        let Some(lineage) = self.dispatcher.lineage() else { return Ok(()) };
        for Place { log, position } in skipped {
            let is_passed = position < checkpoint.next() && *lineage.epoch_of(position) == log;
            if is_passed && self.checkpointer.was_applied(position)? {
                return Err(self.dispatcher.report.invalidate_state(diagnosis::has_skipped(position)));
            }
        }
        Ok(())
    }
}

/// Notices a change of the configured skips.
#[derive(Debug)]
pub(super) struct SkipWatch(pub(super) watch::Receiver<Skips>);

impl SkipWatch {
    /// Whether they have changed since the application's state was last compared with them.
    pub(super) fn has_changed(&self) -> bool {
        self.0.has_changed().unwrap_or_default()
    }

    pub(super) fn mark_seen(&mut self) {
        self.0.mark_unchanged();
    }

    fn take(&mut self) -> Vec<Place> {
        self.0.borrow_and_update().skipped.clone()
    }
}
