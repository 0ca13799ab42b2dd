//! Piggybacks commit index updates on the `AppendEntries` stream to one follower.
//!
//! openraft sends an empty request to announce each new commit index. That is exactly when a client that was
//! waiting sends its next command, whose request would carry the same commit index. A request costs both ends
//! more than its contents do, so the empty one is delayed briefly and dropped if entries follow.
//!
//! A client may instead wait for a follower to apply the entry before it sends more. The delay then only adds
//! latency, so it is used only while the `Predictor` expects entries.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::backend::raft::types::AppendRequest;

mod predictor;

use predictor::Predictor;

/// How long a commit index update waits for entries to piggyback on. The follower applies that much later.
pub(super) const PIGGYBACK_DELAY: Duration = Duration::from_millis(2);

/// The commit index update that has not been sent yet.
#[derive(Debug, Default)]
pub(super) struct Piggyback {
    /// The latest update, and when the first of those that it replaces arrived.
    held: Option<(AppendRequest, Instant)>,
    /// When the last update arrived, unless entries have followed it.
    updated_at: Option<Instant>,
    predictor: Predictor,
}

impl Piggyback {
    pub(super) fn hold(&mut self, update: AppendRequest) {
        let now = Instant::now();
        self.updated_at = Some(now);
        let since = self.held.take().map_or(now, |(_, since)| since);
        self.held = Some((update, since));
    }

    /// Drops the update, because a request with entries carries the same commit index or a later one.
    pub(super) fn entries_arrived(&mut self, is_update_in_flight: bool) {
        let is_soon = self.updated_at.take().is_some_and(|at| at.elapsed() <= PIGGYBACK_DELAY);
        let was_held = self.held.take().is_some();
        if is_soon || was_held || is_update_in_flight {
            self.predictor.entries_followed();
        }
    }

    /// Takes the update unless entries are expected. `is_last` means that none can follow.
    pub(super) fn take_if_due(&mut self, is_last: bool) -> Option<AppendRequest> {
        if self.predictor.expects_entries() && !is_last {
            return None;
        }
        self.held.take().map(|(update, _)| update)
    }

    /// Completes when an update has waited for entries in vain, and is therefore due. Cancel safe.
    pub(super) async fn expired(&mut self) {
        let Some((_, since)) = &self.held else { return pending().await };
        sleep_until(*since + PIGGYBACK_DELAY).await;
        self.predictor.delay_expired();
    }
}
