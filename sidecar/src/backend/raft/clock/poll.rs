//! Reads the other voters' clocks while this member is the leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use super::agreement::{Agreement, is_close};
use super::{GroupClock, Reading};
use crate::backend::raft::RaftLog;
use crate::backend::raft::membership::discovery;
use crate::backend::raft::node::Leader;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::view::View;
use crate::util::now_ms;

/// Interval between comparisons while all clocks agree, and otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A slower response is outdated. Its timeout does not rule that out, because this process may have been paused.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// It takes three clocks to tell which one is wrong.
const MIN_WITNESSES: usize = 2;

struct PeerClock {
    pod: String,
    reading: Reading,
}

/// Keeps a member's [`GroupClock`] up to date.
#[derive(Debug)]
pub(crate) struct ClockPoll {
    log: RaftLog,
    peers: PeerClient,
}

impl ClockPoll {
    /// From now on, writes wait for comparisons, so the caller must run it.
    pub(crate) fn new(log: RaftLog, peers: PeerClient) -> Self {
        log.sequencer.clock().is_polled.store(true, Ordering::Relaxed);
        Self { log, peers }
    }

    /// Runs until dropped.
    pub(crate) async fn run(self) {
        let mut interval = RETRY_INTERVAL;
        loop {
            let is_wanted = timeout(interval, self.clock().wanted.notified()).await.is_ok();
            interval = RETRY_INTERVAL;
            if !is_wanted && self.log.node.leader() != Leader::Me {
                self.report(Vec::new());
            } else if self.compare().await {
                interval = IDLE_INTERVAL;
            }
        }
    }

    fn clock(&self) -> &GroupClock {
        self.log.sequencer.clock()
    }

    /// Returns whether there are other clocks, and all of them agree with the local one.
    async fn compare(&self) -> bool {
        let view = self.log.view();
        let mut responses = FuturesUnordered::new();
        for target in self.witnesses(&view) {
            responses.push(self.read(target));
        }
        let total = responses.len() + 1;
        let mut agreeing = 1;
        let mut clocks = Vec::new();
        while let Some(response) = responses.next().await {
            let Some(clock) = response else { continue };
            let now = now_ms();
            agreeing += usize::from(is_close(clock.reading.offset_from(now), 0));
            clocks.push(clock);
            // A new leader's first write must not wait for its failed predecessor.
            let is_first = self.clock().latest.borrow().is_none();
            if is_first && 2 * agreeing > total {
                self.clock().record(now, Agreement { offset: 0, is_confirmed: true });
            }
        }
        let now = now_ms();
        let offsets: Vec<_> = clocks.iter().map(|clock| clock.reading.offset_from(now)).collect();
        let is_only_voter = view.voters.iter().flatten().all(|id| *id == view.id);
        if is_only_voter && offsets.is_empty() {
            self.clock().record(now, Agreement::default());
        } else {
            self.clock().compare(now, &offsets, self.log.node.store.log_time());
        }
        let by_pod = clocks.into_iter().map(|clock| clock.pod).zip(offsets);
        self.report(by_pod.filter(|(_, offset)| !is_close(*offset, 0)).collect());
        total > 1 && agreeing == total
    }

    /// The other voters. While there are too few, as in a new group, learners and future members fill in.
    fn witnesses(&self, view: &View) -> Vec<Target> {
        let addresses = self.log.addresses();
        let mut voters = Vec::new();
        let mut others = addresses.unconfigured();
        for other in view.members.iter().filter(|other| other.id != view.id) {
            let member = addresses.resolve(other.id, &other.member);
            if other.voter {
                voters.push(member);
            } else {
                others.insert(other.id, member);
            }
        }
        let count = voters.len().max(MIN_WITNESSES);
        let all = voters.into_iter().chain(others.into_values());
        all.take(count).map(|member| Target { pod: member.agent, address: member.address }).collect()
    }

    async fn read(&self, target: Target) -> Option<PeerClock> {
        let sent = Instant::now();
        let time = discovery::query_time(&self.peers, &target).await?;
        let clock = PeerClock { pod: target.pod, reading: Reading::new(time) };
        (sent.elapsed() <= MAX_ROUND_TRIP).then_some(clock)
    }

    fn report(&self, mut skewed: Vec<(String, i64)>) {
        skewed.sort();
        let mut reported = self.clock().skewed.lock();
        if reported.is_empty() && !skewed.is_empty() {
            tracing::warn!(offsets_ms = ?skewed, "the clocks of other voters differ from the leader's");
        }
        *reported = skewed;
    }
}
