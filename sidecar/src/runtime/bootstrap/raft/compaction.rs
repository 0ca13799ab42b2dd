//! Runs the Raft member's part in snapshots: purging its log, and archiving it in S3.

use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::backend::raft::RaftLog;
use crate::backend::raft::archive::Archiver;
use crate::backend::raft::compaction::{Compaction, Consumers};
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::peers::client::PeerClient;

/// Runs until dropped. `stopping` is canceled once the agent has drained.
pub(super) async fn run(
    agent: Agent,
    log: RaftLog,
    (client, heartbeats): (PeerClient, HeartbeatStore),
    stopping: CancellationToken,
) {
    let snapshots = agent.features().snapshots.clone();
    let compaction = Compaction { log: log.clone(), snapshots: snapshots.clone(), client };
    let consumers = || Consumers {
        replica: agent.progress().and_then(|progress| progress.position).unwrap_or_default(),
        publishes: agent
            .document()
            .is_some_and(|config| config.group.iter().any(|group| group.publish.is_some())),
    };
    let archive = async {
        // Only the operator can start a group from the archive, so a static group has none.
        let Some(genesis) = agent.member().and_then(|member| member.genesis()?.to_wire()) else { return };
        let cluster = agent.document().map(|config| config.cluster.clone()).unwrap_or_default();
        let may_seal = || agent.engine().is_some_and(|engine| engine.replica.supports_snapshots());
        Archiver { log, snapshots, genesis, cluster, heartbeats, stopping }.run(may_seal).await;
    };
    tokio::join!(compaction.run(consumers), archive);
}
