//! Appends the history records, agreements, votes, pacing reports and ends of handlers that are due.

use std::time::Duration;

use decree_wire::heartbeat::{State, reason};
use tokio::time::sleep;

use super::Handle;
use crate::log::Log;
use crate::protocol::note::{Content, Note};
use crate::replica::history::schedule::{LAST_RESORT_DELAY, Schedule};
use crate::replica::state::closing::CONFIRM_DELAY;
use crate::util::ambient::random_id;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most that is added to an agent's delay.
const MAX_JITTER: Duration = Duration::from_millis(600);
/// A replica with more lag may not have read the newest record yet.
const MAX_LAG_MS: u64 = 250;

/// One agent's access to the log.
#[derive(Debug)]
pub(crate) struct HistoryWriter<'a> {
    pub(crate) replica: &'a Handle,
    pub(crate) log: &'a dyn Log,
    pub(crate) agent: &'a str,
    pub(crate) class: &'a str,
}

impl HistoryWriter<'_> {
    /// Runs until dropped.
    pub(crate) async fn run(&self, is_draining: impl Fn() -> bool) {
        let state = self.replica.state();
        let jitter = MAX_JITTER * u32::from(random_id().as_bytes()[0]) / 256;
        loop {
            while state.history.is_idle() && !self.has_calls_to_close() {
                state.history.changed.notified().await;
            }
            sleep(POLL_INTERVAL).await;
            self.append_comparison().await;
            self.append_cost().await;
            // A replica that halted for its log may be connected to another one by now.
            let (is_following, is_behind) = self.replica.with_progress(|progress| {
                let is_stuck = progress.poisoned.is_some() || progress.withheld.is_some();
                let is_retired =
                    progress.trouble.as_ref().is_some_and(|trouble| trouble.reason == reason::RETIRED);
                (
                    progress.state == State::Running || is_stuck || is_retired,
                    progress.lag_ms > Some(MAX_LAG_MS),
                )
            });
            let is_outvoted = state.status.read().findings.is_outvoted;
            let schedule =
                Schedule { jitter, is_last_resort: is_behind, is_outvoted, is_draining: is_draining() };
            if !is_following {
                continue;
            }
            self.append_unrecorded_calls().await;
            self.append_agreement(schedule).await;
            let due = state.history.read().due(schedule);
            self.close_calls(schedule, due.is_some()).await;
            let Some(mut record) = due else { continue };
            let settings = self.replica.log().settings();
            record.skips =
                settings.map_or(0, |settings| settings.skips_up_to(&state.skips.borrow(), record.last));
            if self.append(Content::History(record.clone())).await {
                state.history.write().appended(&record);
            }
        }
    }

    async fn append_unrecorded_calls(&self) {
        let history = &self.replica.state().history;
        let commands = history.read().unrecorded_calls();
        if !commands.is_empty() && self.append(Content::UnrecordedCalls(commands.clone())).await {
            history.write().remove_unrecorded_calls(&commands);
        }
    }

    async fn append_agreement(&self, schedule: Schedule) {
        let history = &self.replica.state().history;
        let Some(agreement) = history.read().due_agreement(schedule) else { return };
        if !self.replica.history().has_wrong_outcomes() && self.append(Content::Agreement(agreement)).await {
            history.write().agreements.settle(agreement.last, true);
        }
    }

    fn has_calls_to_close(&self) -> bool {
        self.replica.state().worker.get().is_some_and(|worker| !worker.lingering.lock().closing.is_idle())
    }

    /// Appends which handlers have ended. That precedes a history record, because a shutdown waits only for the record.
    async fn close_calls(&self, schedule: Schedule, precedes_record: bool) {
        let Some(worker) = self.replica.state().worker.get() else { return };
        // A wrong state can end a handler early, which must not cut off the calls of the others.
        if self.replica.history().has_wrong_outcomes() || self.replica.history().lacks_write() {
            return;
        }
        let delay = if precedes_record {
            Duration::ZERO
        } else if schedule.is_last_resort {
            LAST_RESORT_DELAY
        } else {
            CONFIRM_DELAY + schedule.jitter
        };
        let next = self.replica.with_progress(|progress| progress.next);
        let Some(ended) = worker.lingering.lock().due_note(next, delay, schedule.is_draining) else { return };
        if self.append(Content::HandlersEnded(ended.clone())).await {
            worker.lingering.lock().closing.observe(&ended);
        }
    }

    /// Only an active agent that follows the log votes.
    async fn append_comparison(&self) {
        let waiting = &self.replica.state().history.comparison;
        let Some(comparison) = waiting.lock().clone() else { return };
        let is_running = self.replica.with_progress(|progress| progress.state == State::Running);
        if !is_running || self.append(Content::Comparison(comparison.clone())).await {
            waiting.lock().take_if(|waiting| *waiting == comparison);
        }
    }

    /// A report is not retried, because it could then count twice. The next check or snapshot gives another.
    async fn append_cost(&self) {
        let Some((_, report)) = self.replica.state().history.costs.lock().pop_first() else { return };
        if self.replica.with_progress(|progress| progress.state == State::Running) {
            self.append(Content::Pacing(report)).await;
        }
    }

    /// Returns whether the note is committed, and pauses if it is not.
    async fn append(&self, content: Content) -> bool {
        let note = Note { agent: self.agent.into(), class: self.class.into(), content };
        let Err(error) = self.log.append(&note.entry()).await else { return true };
        // An unavailable log is reported elsewhere.
        tracing::debug!(%error, "cannot append a history record or a vote");
        sleep(RETRY_DELAY).await;
        false
    }
}
