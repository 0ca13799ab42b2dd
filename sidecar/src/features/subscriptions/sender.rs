//! Sends one subscription's events to its endpoint, while this agent is the class's sender.

mod attempt;
mod conflicts;
mod context;
mod probe;
mod progress;
mod queue;
mod term;

use context::POLL_INTERVAL;
pub(super) use context::Sender;
use progress::Progress;
use term::Term;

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
                () = Box::pin(Term::new(self, &progress).run()) => {}
            }
            self.report(None);
        }
    }
}
