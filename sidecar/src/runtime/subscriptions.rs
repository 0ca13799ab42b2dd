//! Connects the agent's part in subscriptions to its replica, its endpoints and its shutdown.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::rollout::Role;
use decree_wire::subscription::Request;
use tokio::time::{sleep, timeout};

use crate::agent::{Agent, Engine};
use crate::features::subscriptions::session::Session;
use crate::features::subscriptions::state::State;
use crate::features::subscriptions::{AgentFacts, Host, Response};
use crate::protocol::subscriptions::record::Event;

/// How long a stopping agent waits for its subscriptions, before SIGTERM and after it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const SIGTERM_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct AgentHost<'a> {
    agent: &'a Agent,
    engine: &'a Engine,
}

#[async_trait]
impl Host for AgentHost<'_> {
    fn facts(&self) -> AgentFacts {
        facts(self.agent, self.engine)
    }

    fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        self.engine.replica.may_have_delivered(positions)
    }

    fn is_paused(&self, subscription: &str) -> bool {
        self.agent.features().webhooks.is_paused(subscription)
    }

    fn request(&self, subscription: &str) -> Option<Request> {
        self.agent.features().webhooks.request(subscription)
    }

    async fn post(&self, subscription: &str, event: &Event) -> Result<Response, String> {
        let features = self.agent.features();
        features.webhooks.post(&features.upstreams, subscription, event).await
    }
}

/// What decides whether this agent's events may leave, for a subscription or for Kafka.
pub(super) fn facts(agent: &Agent, engine: &Engine) -> AgentFacts {
    let features = agent.features();
    let replica = engine.replica.subscription_facts();
    AgentFacts {
        is_inactive: features.rollout.with_view(|view| view.role() != Role::Active) == Some(true),
        is_wrong: replica.is_wrong || features.snapshots.is_outvoted(),
        ..replica
    }
}

/// Runs until dropped, except in a backtest, whose events must not leave.
pub(super) async fn run(agent: &Agent, engine: &Engine) {
    if !agent.features().is_backtest() {
        let subscriptions = agent.features().events.subscriptions();
        let host = AgentHost { agent, engine };
        Session { subscriptions, log: &*engine.log, host: &host, agent: &agent.pod().name }.run().await;
    }
}

/// Whether any class has a subscription.
pub(super) fn are_used(agent: &Agent) -> bool {
    !agent.features().is_backtest() && !agent.features().events.subscriptions().state().ledger.is_empty()
}

/// Starts no further POST, and waits briefly until the log has this agent's events and the senders' progress.
///
/// Any class's backlog takes the whole timeout. Its sender may be stopping too, and needs the Raft quorum for its last record.
pub(super) async fn flush(agent: &Agent) {
    agent.features().webhooks.stop();
    let Some(engine) = agent.engine() else { return };
    if !are_used(agent) {
        return;
    }
    let subscriptions = agent.features().events.subscriptions();
    let is_flushed = || {
        let state = subscriptions.state();
        state.reports().iter().all(|report| report.drained)
            && state.ledger.iter().all(|(_, active)| active.backlog() == 0)
    };
    let flushed = async {
        while !facts(agent, &engine).is_inactive && (engine.replica.is_delivering() || !is_flushed()) {
            subscriptions.change(State::flush);
            sleep(FLUSH_POLL_INTERVAL).await;
        }
    };
    let limit = agent.shutdown().current().terminated_at.map_or(FLUSH_TIMEOUT, |_| SIGTERM_FLUSH_TIMEOUT);
    let _ = timeout(limit, flushed).await;
}
