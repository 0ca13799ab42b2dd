//! Opens the Raft backend: the agent's peer identity, the listener for peers and the operator, and the local
//! member.
//!
//! ```text
//!   certificates ─▶ identity ─▶ peer client ◀─ RPCs ── log ◀── group from disk, operator or static membership
//!                      └──────▶ listener ── RPCs, heartbeats, operator requests ─▶ local member
//! ```
//!
//! The listener starts before the log exists, because the operator uses it to assign this disk to a group.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::document::group::Group;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout_at;
use tokio_util::sync::CancellationToken;

use super::backend::{Error, OpenBackend};
use crate::agent::Agent;
use crate::app::instance::InstanceDetector;
use crate::backend::heartbeat::Publish;
use crate::backend::raft::clock::poll::ClockPoll;
use crate::backend::raft::heartbeat::inbox::{self, HeartbeatStore};
use crate::backend::raft::heartbeat::sender::{Leader, LeaderLookup, LeaderPublisher};
use crate::backend::raft::member::{LocalMember, routes};
use crate::backend::raft::membership::discovery;
use crate::backend::raft::membership::static_group::GroupFormation;
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::peers::rejection::Refusals;
use crate::backend::raft::peers::{Target, caller, server};
use crate::backend::raft::storage::watermark::VolumeLimit;
use crate::backend::raft::transport::http::{PeerTransport, RpcService, router};
use crate::backend::raft::transport::rpc::{self, RpcEnvelope, RpcResponse};
use crate::backend::raft::types::Member;
use crate::backend::raft::{self, RaftLog, Settings, archive};
use crate::config::Locations;
use certificates::Certificates;
use genesis::wait_for_group;

mod certificates;
mod compaction;
mod disk;
mod genesis;
mod health;
mod lost_journal;
#[cfg(feature = "kafka")]
mod mirror;
mod quarantine;
mod reports;
#[cfg(feature = "kafka")]
mod restore;
#[cfg(not(feature = "kafka"))]
mod without_kafka;

#[cfg(feature = "kafka")]
use self::{mirror::run_mirror, restore::serve_requests};
#[cfg(not(feature = "kafka"))]
use without_kafka::{run_mirror, serve_requests};

/// Timeout for leadership transfer during shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(800);

/// Time allowed for responding to an operator request that makes the process exit.
const RESPONSE_GRACE: Duration = Duration::from_millis(200);

/// Opens the local member, and then its log once the disk is assigned to a group. Returns `None` on shutdown. A dedicated
/// voter has no `detector`.
pub(super) async fn open(
    agent: &Agent,
    locations: &Locations,
    detector: Option<&dyn InstanceDetector>,
    publisher: watch::Sender<Option<Arc<dyn Publish>>>,
    stop: CancellationToken,
) -> Result<Option<OpenBackend>, Error> {
    let Some(disk) = disk::open(agent, locations, &stop).await? else { return Ok(None) };
    let limit =
        locations.effective_state_limit().map(|bytes| VolumeLimit { folder: locations.state.clone(), bytes });
    let member = LocalMember::new(agent.pod().name.clone(), disk.with_limit(limit));
    reports::prepare(agent, &member);
    agent.set_member(member.clone());
    let address = locations.peers;
    let listener = TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })?;
    tracing::info!(member = %member.id(), %address, "opened the local Raft member");
    let (identity, identities) = watch::channel(None);
    let refusals = Refusals::new(agent.metrics().clone());
    let peers = PeerClient::new(identities.clone(), refusals.clone());

    let adapter = Arc::new(MemberAdapter(member.clone()));
    let heartbeats = HeartbeatStore::default();
    let peer_routes =
        router(adapter).merge(inbox::router(heartbeats.clone())).merge(discovery::router(member.clone()));
    let peer_routes = peer_routes.merge(health::router(agent.clone()));
    let snapshots = &agent.features().snapshots;
    let peer_routes = peer_routes.merge(raft::compaction::peers::router(member.clone(), snapshots.clone()));
    let cluster = agent.document().map(|document| document.cluster.clone()).unwrap_or_default();
    let operator_routes = routes::router(member.clone(), heartbeats.clone());
    let operator_routes = operator_routes.merge(archive::restore::router(snapshots.clone(), cluster));
    let routes = caller::routes(peer_routes, operator_routes, &refusals);
    // Keep serving after `stop`. Peers and in-flight proposals need this member until it has been replaced.
    let stopped = CancellationToken::new();
    let serving = server::serve(listener, routes, identities, refusals, stopped.clone());
    let renewing =
        Certificates::new(agent.clone(), locations.token.clone(), locations.identity.clone(), identity)
            .run(stopped.clone());
    let restore_agent = agent.clone();
    let restore_member = member.clone();
    let restoring: BoxFuture<'static, ()> =
        Box::pin(async move { serve_requests(&restore_agent, &restore_member).await });
    let reporting: BoxFuture<'static, ()> = Box::pin(reports::run(agent.clone(), member.clone()));
    let mut background: BoxFuture<'static, ()> = Box::pin(async {
        tokio::select! {
            _ = async { tokio::join!(serving, renewing) } => {}
            () = restoring => {}
            () = reporting => {}
        }
    });

    let opening = async {
        let Some(group) = wait_for_group(agent, &member).await? else { return Ok(None) };
        if let Some(fixed) = &group.fixed
            && detector.is_some_and(|detector| lost_journal::is_possible(agent, locations, detector))
        {
            lost_journal::check(&member, fixed, &peers, locations).await?;
        }
        let log = RaftLog::open(member.disk(), settings(&group), Arc::new(PeerTransport::new(peers.clone())))
            .await?;
        Ok(Some((group, log)))
    };
    let opened: Result<_, Error> = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(None),
        () = &mut background => Ok(None),
        () = member.restart_requested() => {
            tokio::time::sleep(RESPONSE_GRACE).await;
            Err(Error::Renewed)
        }
        opened = opening => opened,
    };
    let Some((group, log)) = opened? else {
        stopped.cancel();
        return Ok(None);
    };
    let comparing_clocks: BoxFuture<'static, ()> = Box::pin(ClockPoll::new(log.clone(), peers.clone()).run());
    let checking_health: BoxFuture<'static, ()> =
        Box::pin(health::run(agent.clone(), log.clone(), peers.clone()));
    member.set_log(log.clone());
    publisher.send_replace(Some(Arc::new(LeaderPublisher::new(
        MemberAdapter(member.clone()),
        peers.clone(),
        heartbeats.clone(),
    ))));
    let compacting: BoxFuture<'static, ()> = Box::pin(compaction::run(
        agent.clone(),
        log.clone(),
        peers.clone(),
        heartbeats.clone(),
        stop.clone(),
    ));
    let task_agent = agent.clone();
    let task_member = member.clone();
    let mirror_log = log.clone();
    let member_stopped = stopped.clone();
    let formation = group.fixed.map(|fixed| GroupFormation {
        pod: agent.pod().name.clone(),
        fixed,
        member,
        log: log.clone(),
        peers,
        blocked: agent.blocked_operations().clone(),
    });
    let keep = Box::pin(async move {
        let running = async {
            let result = run_member(&task_agent, &task_member, formation, stop).await;
            stopped.cancel();
            result
        };
        // Boxed because the combined future exceeds the compiler's depth limit in optimized builds.
        let mirroring: BoxFuture<'_, ()> = Box::pin(async {
            let agent = &task_agent;
            let member = &task_member;
            let Some(genesis) = member.genesis() else { return };
            // Runs past `stop`, because a member that still votes can still become leader.
            tokio::select! {
                biased;
                () = member_stopped.cancelled() => {}
                // Nothing may purge the log, or mix its snapshots with those of the other members.
                () = mirror_log.conflict_found() => {}
                () = run_mirror(agent, &mirror_log, genesis, &heartbeats) => {}
                () = compacting => {}
                () = comparing_clocks => {}
                () = checking_health => {}
            }
        });
        // A failed member exits at once. A graceful stop would wait for responses that may never come.
        let background = async {
            tokio::join!(background, mirroring);
            Ok(())
        };
        tokio::try_join!(background, running).map(|((), ())| ())
    });
    Ok(Some(OpenBackend { log: Arc::new(log), keep }))
}

/// Runs the member until `stop` is canceled and its vote is no longer needed, or until it fails.
async fn run_member(
    agent: &Agent,
    member: &LocalMember,
    formation: Option<GroupFormation>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let Some(log) = member.log() else { return Ok(()) };
    let working = async {
        match formation {
            Some(formation) => {
                let configured = || agent.document()?.group.as_ref()?.fixed.clone();
                let log_level = || agent.engine()?.replica.log().level();
                Box::pin(formation.run(configured, log_level, stop)).await;
                keep_quorum(agent).await;
            }
            None => stop.cancelled().await,
        }
        let transferred = log.transfer_leadership(TRANSFER_TIMEOUT).await;
        if transferred {
            agent.shutdown().hand_over();
        }
        tracing::info!(handed = transferred, "the local member is stepping down for shutdown");
        if let Some(deadline) = agent.shutdown().current().votes_until()
            && member.needs_replacement()
        {
            // Wait for a replacement voter, unless the next pod inherits this disk.
            let released = async {
                tokio::select! { () = log.wait_until_removed() => {} () = member.released() => {} }
            };
            let released = timeout_at(deadline, released).await.is_ok();
            tracing::info!(let_go = released, "stopping the local member");
        }
    };
    tokio::select! {
        biased;
        why = log.failed() => return Err(Error::Member(why)),
        () = member.restart_requested() => {
            tokio::time::sleep(RESPONSE_GRACE).await;
            return Err(Error::Renewed);
        }
        () = working => {}
    }
    log.close().await;
    Ok(())
}

/// Keeps a drained member of a static group voting until SIGTERM, because other agents may still be saving a final
/// snapshot.
async fn keep_quorum(agent: &Agent) {
    let has_handovers = !agent.features().document().rollouts.is_empty();
    if let Some(deadline) = agent.shutdown().current().votes_until()
        && has_handovers
    {
        let _ = timeout_at(deadline, agent.shutdown().terminated()).await;
    }
}

fn settings(group: &Group) -> Settings {
    Settings {
        election_timeout: Duration::from_millis(group.election_timeout_ms),
        heartbeat_interval: Duration::from_millis(group.heartbeat_interval_ms),
    }
}

/// Adapts the local member for peer RPCs and heartbeat routing.
#[derive(Debug)]
struct MemberAdapter(LocalMember);

#[async_trait]
impl RpcService for MemberAdapter {
    async fn answer(&self, pod: &str, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        let refused = |why: String| Err(rpc::Error::Refused(why));
        let Some(log) = self.0.log() else { return refused("this agent has no Raft log yet".into()) };
        if !log.may_act_as(pod, envelope.from) {
            return refused(format!("pod {pod} is not authorized to act as member {:016x}", envelope.from));
        }
        log.handle_rpc(envelope).await
    }
}

impl LeaderLookup for MemberAdapter {
    fn leader(&self) -> Option<Leader> {
        // The operator would compare a conflicting member's digest, and could evict its pod.
        let log = self.0.log().filter(|log| !log.has_conflict())?;
        let view = log.view();
        let leader = view.leader?;
        if leader == view.id {
            return Some(Leader::Own);
        }
        let configured = view.members.into_iter().find(|progress| progress.id == leader)?.member;
        let Member { agent, address, .. } = log.addresses().resolve(leader, &configured);
        Some(Leader::Other(Target { pod: agent, address }))
    }
}
