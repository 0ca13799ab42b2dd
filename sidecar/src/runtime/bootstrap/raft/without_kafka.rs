//! The member's Kafka tasks in a build without the `kafka` feature, whose groups have no topics and no operator.

use crate::agent::Agent;
use crate::backend::raft::RaftLog;
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::storage::genesis::Genesis;

pub(super) async fn run_mirror(_: &Agent, _: &RaftLog, _: &Genesis, _: &HeartbeatStore) {
    std::future::pending().await
}

pub(super) async fn serve_requests(_: &Agent, _: &LocalMember) {
    std::future::pending().await
}

pub(super) async fn check_topics(_: &Agent) -> Result<(), String> {
    Ok(())
}
