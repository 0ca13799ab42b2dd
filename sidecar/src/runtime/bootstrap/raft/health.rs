//! Compares the local member's health with that of the others, over the peer port.

use std::time::Duration;

use axum::Router;
use tokio::time::{Instant, sleep_until};

use crate::agent::Agent;
use crate::agent::shutdown::Phase;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::peer_health::{self, PeerHealth};
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::{RaftLog, commit_check, slow_leader};
use crate::protocol::rank::{Rank, Ranked};

/// The shortest interval between commit checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The route that tells other members about this one.
pub(super) fn router(agent: Agent) -> Router {
    peer_health::router(move || report(&agent))
}

fn report(agent: &Agent) -> PeerHealth {
    let completes_writes = agent.features().withdrawal.lock().completes_writes();
    if !completes_writes || agent.phase() != Phase::Running {
        return PeerHealth::default();
    }
    let sync_time = agent.member().and_then(LocalMember::log).and_then(slow_leader::offered_sync_time);
    PeerHealth {
        serves_class: agent.class().ok().filter(|_| agent.can_substitute()).map(|class| class.name),
        rank: agent.ranked().rank,
        sync_micros: sync_time.and_then(|time| u64::try_from(time.as_micros()).ok()),
    }
}

/// Runs until dropped.
pub(super) async fn run(agent: Agent, log: RaftLog, peers: PeerClient) {
    tokio::join!(check_regularly(&agent, &log, &peers), slow_leader::run(&log, &peers));
}

/// Checks that the member completes writes. Only an agent with a fault looks for a substitute.
async fn check_regularly(agent: &Agent, log: &RaftLog, peers: &PeerClient) {
    let withdrawal = &agent.features().withdrawal;
    let mut substitute = None;
    loop {
        let next_check = Instant::now() + CHECK_INTERVAL;
        let check = commit_check::check(log).await;
        let completed_writes = withdrawal.lock().completes_writes();
        let is_stalled = check.is_err() || !completed_writes;
        let own = if is_stalled { Ranked { rank: Rank::Unfit, ..agent.ranked() } } else { agent.ranked() };
        substitute = match agent.class() {
            Ok(class) if is_stalled && agent.is_applying() || agent.needs_substitute() => {
                peer_health::find_substitute(peers, log, &class.name, own, substitute).await
            }
            _ => None,
        };
        withdrawal.lock().record(check, substitute.is_some());
        sleep_until(next_check).await;
    }
}
