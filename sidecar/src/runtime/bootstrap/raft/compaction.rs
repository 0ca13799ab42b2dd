//! Runs the Raft member's part in snapshots: purging its log, and archiving it in S3.

use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use decree_wire::rollout::Role;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::backend::raft::RaftLog;
use crate::backend::raft::archive::Archiver;
use crate::backend::raft::compaction::{Compaction, Consumers};
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::peers::client::PeerClient;
use crate::features::handover::View;

/// Runs until dropped. `stopping` is canceled once the agent has drained.
pub(super) async fn run(
    agent: Agent,
    log: RaftLog,
    client: PeerClient,
    heartbeats: HeartbeatStore,
    stopping: CancellationToken,
) {
    let snapshots = agent.features().snapshots.clone();
    let compaction = Compaction { log: log.clone(), snapshots: snapshots.clone(), client };
    let unsent_from = || agent.features().subscriptions.state().ledger.unsent_from();
    let consumers = || Consumers {
        replica: needed_from(&agent),
        awaited: agent.features().handover.with_view(View::awaited_snapshot).flatten(),
        unsent_from: unsent_from(),
        publishes: agent
            .document()
            .is_some_and(|config| config.group.iter().any(|group| group.publish.is_some())),
    };
    let archive = async {
        // Only the operator can start a group from the archive, so a static group has none.
        let Some(genesis) = agent.member().and_then(|member| member.genesis()?.to_wire()) else { return };
        let cluster = agent.document().map(|config| config.cluster.clone()).unwrap_or_default();
        // A log has dedicated voters only at a later level than seals need.
        let may_seal = || {
            agent.pod().is_voter
                || agent
                    .engine()
                    .is_some_and(|engine| engine.replica.log().has(LogCapability::SnapshotEntries))
        };
        Archiver { log, snapshots, genesis, cluster, heartbeats, stopping }.run(may_seal).await;
    };
    tokio::join!(compaction.run(consumers), Box::pin(compaction.erase()), archive);
}

/// The position from which this agent needs the log. The replica of a standby or retired agent reads none of it.
fn needed_from(agent: &Agent) -> Position {
    // The configuration can arrive long after the entry that adds a class, and only its classes limit a purge.
    let configured =
        agent.features().snapshots.settings().map(|settings| settings.classes).unwrap_or_default();
    if agent.pod().is_voter {
        return agent.features().control_reader.needed_from(&configured);
    }
    if agent.engine().is_some_and(|engine| engine.replica.log().has_added_class(&configured)) {
        return Position(0);
    }
    let followed = |view: &View| matches!(view.role(), Role::Standby | Role::Retired).then_some(view.next);
    agent
        .features()
        .handover
        .with_view(followed)
        .flatten()
        .or_else(|| agent.progress()?.position)
        .unwrap_or_default()
}
