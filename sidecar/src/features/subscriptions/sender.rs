//! Sends one subscription's events to its endpoint, while this agent is the class's sender.

mod attempt;
mod conflicts;
mod context;
mod probe;
mod progress;
mod queue;
mod term;

use std::time::Duration;

use context::POLL_INTERVAL;
pub(super) use context::Sender;
use progress::Progress;
use term::Term;
use tokio::time::sleep;

use crate::protocol::subscriptions::record::ControlStep;

/// The interval between checks that the log has the event of a tentative refusal.
const TRIM_CHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Sender<'_> {
    /// Runs until dropped.
    pub(super) async fn run(&self) {
        loop {
            self.subscriptions.wait(POLL_INTERVAL, |state| state.quorum.is_sender()).await;
            let progress = Progress::default();
            tokio::select! {
                biased;
                () = self.subscriptions.wait(POLL_INTERVAL, |state| !state.quorum.is_sender()) => {}
                () = progress.record(self) => {}
                () = Box::pin(self.end_trimmed_refusals()) => {}
                () = Box::pin(Term::new(self, &progress).run()) => {}
            }
            self.report(None);
        }
    }

    /// Ends a tentative refusal whose event an earlier release has trimmed. Otherwise every new snapshot would need an
    /// entry that is gone, and could not be exported. Runs until dropped.
    async fn end_trimmed_refusals(&self) {
        loop {
            if let Some(event) = self.controls(|controls| controls.tentative_event().cloned())
                && self.log.earliest_event().await.is_ok_and(|earliest| event.entry < earliest)
            {
                // The attempt to copy the event then lists it as trimmed.
                self.commit(ControlStep::Withdraw { number: event.number }).await;
            }
            sleep(TRIM_CHECK_INTERVAL).await;
        }
    }
}
