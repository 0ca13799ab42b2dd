//! Replaces an agent's processes without failing a request to any front address.
//!
//! The agent's sidecar may be the leader, or needed for the quorum. All fronts therefore hold new requests until the
//! group commits again.

use std::time::Duration;

use decree_wire::heartbeat::reason;
use futures::future::join_all;
use http::Method;
use tokio::time::{Instant, sleep, timeout};

use crate::dev::agent::Duty;
use crate::dev::class::{Class, Statuses};
use crate::dev::monitor;

/// How long a step waits for long commands to end, before it pauses other clients.
pub(super) const LONG_COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the agent may take to finish its requests, and then its commands.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the requests at other agents get to reach the log. Subscriptions among them never end.
const APPEND_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the sidecar may take to start, and then the group to elect a leader.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);
/// Clients are held only for commands that end within this time.
const SHORT_COMMAND: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns once the new sidecar runs. `class` is one of `classes`.
pub(super) async fn replace(
    classes: &[Class<'_>],
    class: &Class<'_>,
    index: usize,
    duty: Duty,
    revision: u64,
) {
    let agent = &class.agents[index];
    class.router.set_withdrawn(Some(index));
    let _ = timeout(DRAIN_TIMEOUT, class.router.idle(Some(index))).await;
    tokio::select! {
        () = Box::pin(wait_for_long_commands(class, index)) => {}
        // The handover is going to fail, and to name that handler.
        _ = class.wait(LONG_COMMAND_TIMEOUT, |all| has_overdue_handler(all, index).then_some(())) => {}
    }
    Box::pin(monitor::wait_for_history(std::slice::from_ref(agent))).await;
    let _holds: Vec<_> = classes.iter().map(|class| class.router.hold()).collect();
    let _ = timeout(APPEND_TIMEOUT, join_all(classes.iter().map(|class| class.router.idle(None)))).await;
    // Another agent would repeat a recorded call that this one is making.
    let _ = timeout(DRAIN_TIMEOUT, Box::pin(barrier(class, index))).await;
    agent.assign(duty, revision);
    agent.replace.notify_one();
    // The monitor drops the statuses of the previous sidecar.
    class.wait(RESTART_TIMEOUT, |all| all[index].as_ref()?.rollout.as_ref().map(|_| ())).await;
    let mut agents =
        classes.iter().flat_map(|class| (0..class.agents.len()).map(move |index| (class, index)));
    if let Some((class, index)) = agents.find(|(class, index)| is_applying(class, *index)) {
        let _ = timeout(RESTART_TIMEOUT, Box::pin(barrier(class, index))).await;
    }
    class.router.set_withdrawn(None);
}

/// Returns once the agent's commands end quickly. Other clients are served meanwhile. The caller limits the time.
async fn wait_for_long_commands(class: &Class<'_>, index: usize) {
    loop {
        let started = Instant::now();
        Box::pin(barrier(class, index)).await;
        if started.elapsed() < SHORT_COMMAND {
            return;
        }
    }
}

fn has_overdue_handler(statuses: &Statuses, index: usize) -> bool {
    let mut troubles = statuses[index].iter().flat_map(|status| &status.troubles);
    troubles.any(|trouble| trouble.reason == reason::HANDLER_OVERDUE)
}

fn is_applying(class: &Class<'_>, index: usize) -> bool {
    class.statuses.borrow()[index]
        .as_ref()
        .is_some_and(|status| status.ready && status.blocked_at().is_none())
}

/// Waits until the group has a leader, and the agent has applied all commands, unless it cannot. The
/// caller limits the time.
async fn barrier(class: &Class<'_>, index: usize) {
    let attempt = async || class.agents[index].connect().await?.send(Method::POST, "/v1/barrier").await;
    while is_applying(class, index) && attempt().await.is_err() {
        sleep(RETRY_DELAY).await;
    }
}
