//! Event-driven metrics of a Raft member.

use openraft::async_runtime::WatchReceiver;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

use super::storage::state_machine::Raft;

/// Histogram buckets for `fdatasync` latency, from 0.1 ms to 10 s.
const SYNC_BUCKETS: [f64; 12] =
    [0.000_1, 0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.064, 0.256, 1.0, 10.0];

/// A member's metrics. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MemberMetrics {
    /// Disk sync latency.
    pub synced: Histogram,
    /// The number of new terms observed.
    pub elections: Counter,
    /// The number of leader changes observed.
    pub leaders: Counter,
    /// The number of proposals that Kafka acknowledged but that never reach an application.
    pub lost: Counter,
}

impl Default for MemberMetrics {
    fn default() -> Self {
        let elections = Counter::default();
        let leaders = Counter::default();
        let lost = Counter::default();
        Self { synced: Histogram::new(SYNC_BUCKETS), elections, leaders, lost }
    }
}

impl MemberMetrics {
    /// Counts elections and leader changes until openraft shuts down.
    pub async fn count(self, raft: Raft) {
        let mut metrics = raft.server_metrics();
        let mut last = (0, None);
        loop {
            let (term, leader) = {
                let current = metrics.borrow_watched();
                (current.vote.leader_id.term, current.current_leader)
            };
            if term > last.0 {
                self.elections.inc();
            }
            if leader.is_some() && leader != last.1 {
                self.leaders.inc();
            }
            last = (term, leader.or(last.1));
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
