//! Connects the agent's part in subscriptions to its replica, its endpoints and its shutdown.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::subscription::Request;
use tokio::time::{sleep, timeout};

use super::session::Session;
use super::state::State;
use super::webhooks::Webhooks;
use super::{AgentFacts, Host, Response, Subscriptions};
use crate::features::handover::Handover;
use crate::log::Log;
use crate::protocol::subscriptions::record::Event;
use crate::replica::Handle;
use crate::upstream::Upstreams;

/// How long a stopping agent waits for its subscriptions, before SIGTERM and after it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const SIGTERM_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// All that subscriptions use of a running agent.
pub(crate) struct AgentHost<'a> {
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) replica: &'a Handle,
    pub(crate) handover: Option<&'a Handover>,
    pub(crate) webhooks: &'a Webhooks,
    pub(crate) upstreams: &'a Upstreams,
}

#[async_trait]
impl Host for AgentHost<'_> {
    fn facts(&self) -> AgentFacts {
        AgentFacts::of(self.replica, self.handover)
    }

    fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        self.replica.may_have_delivered(positions)
    }

    fn is_paused(&self, subscription: &str) -> bool {
        self.webhooks.is_paused(subscription)
    }

    fn request(&self, subscription: &str) -> Option<Request> {
        self.webhooks.request(subscription)
    }

    async fn post(&self, subscription: &str, event: &Event) -> Result<Response, String> {
        self.webhooks.post(self.upstreams, subscription, event).await
    }
}

impl AgentHost<'_> {
    /// Runs until dropped. `agent` is the pod's name.
    pub(crate) async fn run(&self, log: &dyn Log, agent: &str) {
        Session { subscriptions: self.subscriptions, log, host: self, agent }.run().await;
    }

    /// Waits briefly until the log has this agent's events and the senders' progress.
    ///
    /// Any class's backlog takes the whole timeout. Its sender may be stopping too, and needs the Raft quorum for its
    /// last record.
    pub(crate) async fn flush(&self, is_terminated: bool) {
        let is_flushed = || {
            let state = self.subscriptions.state();
            state.reports().iter().all(|report| report.drained)
                && state.ledger.iter().all(|(_, active)| active.backlog() == 0)
        };
        let flushed = async {
            while !self.facts().is_inactive && (self.replica.is_delivering() || !is_flushed()) {
                self.subscriptions.change(State::flush);
                sleep(FLUSH_POLL_INTERVAL).await;
            }
        };
        let limit = if is_terminated { SIGTERM_FLUSH_TIMEOUT } else { FLUSH_TIMEOUT };
        let _ = timeout(limit, flushed).await;
    }
}
