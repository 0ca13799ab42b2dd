//! Collects consecutive commands into a batch, delivers it, and records each outcome as if it had come alone.

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::settings::Settings;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use super::decision::{Decision, Lookahead};
use super::entry::{FromBatch, place};
use crate::app::Delivery;
use crate::log::StoredEntry;
use crate::replica::batch_size::BatchSize;
use crate::replica::delivery::RetryPolicy;
use crate::replica::halt::Halt;
use crate::replica::schema::Checkpoint;
use crate::replica::step::Action;

impl ApplyLoop {
    /// Returns how many of the `pending` entries were processed. If none, the first must be processed alone.
    pub(super) async fn process_batch(
        &mut self,
        stands: &mut (Checkpoint, Settings),
        pending: &mut [StoredEntry],
        stop: &CancellationToken,
    ) -> Result<usize, Halt> {
        let decisions = self.plan_batch(stands, pending)?;
        let (checkpoint, settings) = &*stands;
        let planned = pending.iter().zip(&decisions);
        let batch: Vec<_> = planned
            .filter_map(|(StoredEntry { entry, .. }, Decision { action, identity, log_time })| {
                let (Action::Deliver, Body::Command(command), Some((identity, ..))) =
                    (action, &entry.body, identity)
                else {
                    return None;
                };
                let place = place(checkpoint, &self.ancestors, entry.position, *log_time);
                Some(Delivery { command, identity, place })
            })
            .collect();
        let class = self.config.class_in(settings);
        let policy = RetryPolicy {
            max_attempts: class.max_attempts,
            idempotent: class.idempotent,
            final_statuses: &class.final_statuses,
        };
        self.board.set_delivering(Some(Instant::now()));
        let outcomes = self.courier.deliver_batch(&batch, policy, stop).await;
        self.board.set_delivering(None);

        let (mut outcomes, mut processed) = (outcomes?.into_iter(), 0);
        for (stored, decision) in pending.iter_mut().zip(decisions) {
            if outcomes.len() == 0 {
                break;
            }
            let outcome = (decision.action == Action::Deliver).then(|| outcomes.next()).flatten();
            let from_batch = FromBatch { outcome, is_last: outcomes.len() == 0 };
            self.execute(stands, stored, decision, Some(from_batch), stop).await?;
            processed += 1;
        }
        // The application may have stopped before the end of the batch.
        self.board.not_applied();
        Ok(processed)
    }

    /// Decides the leading entries that can share a batch. The first is a command to deliver. Duplicates, void
    /// entries and read barriers may lie between the commands.
    fn plan_batch(
        &self,
        stands: &(Checkpoint, Settings),
        pending: &mut [StoredEntry],
    ) -> Result<Vec<Decision>, Halt> {
        let limits = self.courier.batch_size.as_ref().map(BatchSize::limits);
        let Some(limits) = limits.filter(|_| pending.len() > 1 && !self.board.in_doubt()) else {
            return Ok(Vec::new());
        };
        let (mut decisions, mut ahead) = (Vec::new(), Lookahead::default());
        let (mut commands, mut bytes, mut next) = (0, 0, stands.0.next());
        for StoredEntry { entry, mark } in pending {
            let is_in_order = entry.position >= next && self.passes(entry.position, *mark).is_ok();
            if commands == limits.max_commands || !is_in_order || !self.may_share_batch(stands, entry) {
                break;
            }
            let decision = self.decide(stands, &ahead, entry)?;
            if let (Action::Deliver, Body::Command(command)) = (&decision.action, &entry.body) {
                (commands, bytes) = (commands + 1, bytes + command.payload.len());
            }
            if commands == 0 || bytes > limits.max_bytes {
                break;
            }
            ahead.add(entry.position, &decision, &stands.1);
            decisions.push(decision);
            next = entry.position.next();
        }
        Ok(decisions)
    }

    fn may_share_batch(&self, (checkpoint, settings): &(Checkpoint, Settings), entry: &Entry) -> bool {
        let is_ordinary = match &entry.body {
            Body::Command(command) => {
                // A request's rule may set a retry policy of its own.
                let class = self.config.class_in(settings);
                let has_rules = !class.rules.is_empty() || !class.idempotent_rules.is_empty();
                !(command.is_totals() || has_rules && command.request.is_some())
            }
            Body::Void(_) | Body::Control(Control::Barrier(_)) => true,
            Body::Control(Control::Settings(_) | Control::Snapshot(_) | Control::Unknown { .. }) => false,
        };
        is_ordinary
            && !self.courier.attempts.is_suspect(entry.position)
            && !self.is_skipped(checkpoint, entry.position)
            && !self.is_state_check_due_after(checkpoint, entry)
    }
}
