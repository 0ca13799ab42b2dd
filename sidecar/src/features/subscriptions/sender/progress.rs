//! Records in the log how many events the endpoint has accepted, without making each event wait for that.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::context::Sender;
use crate::protocol::subscriptions::record::{Sent, Step};

/// The interval between records.
const RECORD_INTERVAL: Duration = Duration::from_millis(200);
/// Sending waits while progress of this age is not in the log, which limits what a failover repeats.
const MAX_UNRECORDED: Duration = Duration::from_secs(1);

/// The progress that the log lacks, and since when it lacks any.
#[derive(Debug, Default)]
pub(super) struct Progress(watch::Sender<Option<(Sent, Instant)>>);

impl Progress {
    pub(super) fn set(&self, sent: Sent) {
        self.0.send_modify(|unrecorded| {
            let since = unrecorded.map_or_else(Instant::now, |(_, since)| since);
            *unrecorded = Some((sent, since));
        });
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.0.borrow().is_some_and(|(_, since)| since.elapsed() > MAX_UNRECORDED)
    }

    /// Runs until dropped.
    pub(super) async fn record(&self, sender: &Sender<'_>) {
        let mut changes = self.0.subscribe();
        while let Ok(Some((sent, _))) = changes.wait_for(Option::is_some).await.map(|unrecorded| *unrecorded)
        {
            let started = Instant::now();
            sender.append(Step::Sent(sent)).await;
            self.0.send_modify(|unrecorded| {
                *unrecorded = unrecorded.filter(|(last, _)| *last != sent).map(|(last, _)| (last, started));
            });
            sleep(RECORD_INTERVAL).await;
        }
    }
}
