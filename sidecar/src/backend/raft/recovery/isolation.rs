//! Detects an isolated member: one that has not heard from a leader since startup, for much longer than an
//! election takes.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::backend::raft::node::RaftNode;

/// The number of election timeouts to wait. Split votes can require several elections.
const ELECTIONS: u32 = 5;
/// Minimum wait, because other members may start slightly later.
const MIN_WAIT: Duration = Duration::from_secs(10);

/// Tracks how long a member has been waiting for its first leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IsolationTimer {
    since: Instant,
    limit: Duration,
}

impl IsolationTimer {
    /// Starts the timer.
    pub(crate) fn new(election_timeout: Duration) -> Self {
        Self { since: Instant::now(), limit: MIN_WAIT.max(election_timeout * ELECTIONS) }
    }

    /// Whether the member is isolated: its stored configuration includes it, the timer has expired, and no
    /// leader has sent it a commit index yet. Once a leader has, this stays `false`.
    pub(crate) fn is_isolated(&self, node: &RaftNode) -> bool {
        let saw_leader = node.raft.data_metrics().borrow_watched().cluster_committed.is_some();
        let belongs = || node.metrics().membership_config.get_node(&node.id()).is_some();
        !saw_leader && self.since.elapsed() >= self.limit && !node.hold.is_frozen() && belongs()
    }
}
