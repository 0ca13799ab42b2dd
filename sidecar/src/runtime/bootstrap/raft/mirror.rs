//! Runs ingest from the proposals topic and publishing to the decisions topic. Restarts both when a topic or
//! the broker connection changes.

use std::sync::Arc;
use std::time::Duration;

use decree_kafka::{Connection, Guarantee};
use decree_wire::document::group::{self, Ingest, Publish};
use decree_wire::group::transactional_id;
use decree_wire::heartbeat::{ReceivedHeartbeat, reason};
use decree_wire::position::Incarnation;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::backend::raft::RaftLog;
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::mirror::kafka::Topic;
use crate::backend::raft::mirror::kafka::decisions::KafkaDecisions;
use crate::backend::raft::mirror::kafka::proposals::KafkaProposalSource;
use crate::backend::raft::mirror::{ingest, publish};
use crate::backend::raft::storage::genesis::Genesis;
use crate::config::watcher::State;
use crate::log::failures::{BlockedOperations, Operation};

/// Interval between checks that an agent can store what is ingested.
const CONSUMER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// An agent that has missed this many heartbeats is no longer relied on.
const MISSED_HEARTBEATS: u64 = 5;

/// The configured proposals and decisions topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topics {
    proposals: Option<Topic>,
    /// When the engine was created, if it starts from an export.
    not_before_ms: Option<i64>,
    pub(super) decisions: Option<(Topic, Guarantee)>,
    /// The transactional ids that earlier epochs published with.
    earlier_ids: Vec<String>,
}

/// Ingests and publishes whenever this member is the leader. Runs until dropped.
pub(super) async fn run_mirror(agent: &Agent, log: &RaftLog, genesis: &Genesis, heartbeats: &HeartbeatStore) {
    let may_ingest =
        || !agent.pod().is_voter || has_consumer(&heartbeats.all(), agent.features().document().heartbeat_ms);
    let mut configs = agent.config_updates();
    loop {
        let current = configured_topics(agent, &configs.borrow_and_update().clone(), genesis);
        let changed = async {
            while configs.changed().await.is_ok() {
                if configured_topics(agent, &configs.borrow_and_update().clone(), genesis) != current {
                    return;
                }
            }
            std::future::pending().await
        };
        let blocked = agent.blocked_operations();
        let lost = &agent.metrics().raft().lost;
        tokio::select! {
            () = changed => {}
            () = ingest_and_publish(blocked, lost, log, genesis, current.clone(), &may_ingest) => {}
        }
    }
}

/// Whether an agent is running and has room for more entries. Until one does, a dedicated voter leaves the proposals on
/// their topic. Its log could otherwise outgrow the volume of every agent, and none could take a snapshot again.
fn has_consumer(heartbeats: &[ReceivedHeartbeat], interval_ms: u64) -> bool {
    heartbeats.iter().any(|ReceivedHeartbeat { heartbeat, age_ms }| {
        !heartbeat.class.is_empty()
            && *age_ms <= interval_ms.max(1000).saturating_mul(MISSED_HEARTBEATS)
            && heartbeat.troubles.iter().all(|trouble| trouble.reason != reason::VOLUME_FULL)
    })
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(CONSUMER_CHECK_INTERVAL).await;
    }
}

/// Runs until dropped. Records broker rejections and counts lost proposals.
async fn ingest_and_publish(
    blocked: &BlockedOperations,
    lost: &Counter,
    log: &RaftLog,
    genesis: &Genesis,
    wanted: Topics,
    may_ingest: &(dyn Fn() -> bool + Sync),
) {
    let Topics { proposals, not_before_ms, decisions, earlier_ids } = wanted;
    // Clear errors from the previous configuration. They no longer apply, and the tasks that would clear them
    // have stopped.
    for operation in [Operation::Ingest, Operation::Publish] {
        blocked.record(operation, None);
    }
    let ingesting: BoxFuture<'_, ()> = Box::pin(async {
        match proposals {
            Some(topic) => {
                let source = KafkaProposalSource::new(topic, lost.clone()).not_before(not_before_ms);
                let source = Arc::new(source);
                loop {
                    wait_until(may_ingest).await;
                    tokio::select! {
                        () = ingest::run(log.clone(), source.clone(), blocked.clone()) => {}
                        () = wait_until(|| !may_ingest()) => blocked.record(Operation::Ingest, None),
                    }
                }
            }
            None => std::future::pending().await,
        }
    });
    let publishing: BoxFuture<'_, ()> = Box::pin(async {
        match decisions {
            Some((topic, guarantee)) => {
                let decisions =
                    KafkaDecisions::new(topic, guarantee, genesis.clone()).with_earlier_ids(earlier_ids);
                publish::run(log.clone(), Arc::new(decisions), blocked.clone()).await;
            }
            None => std::future::pending().await,
        }
    });
    tokio::join!(ingesting, publishing);
}

/// Checks that this member can reach the group's topics, if it has any.
pub(super) async fn check_topics(agent: &Agent) -> Result<(), String> {
    let state = agent.config_updates().borrow().clone();
    let Some(connection) = connection(agent, &state) else { return Ok(()) };
    let Some(group) = state.current.as_ref().and_then(|config| config.group.as_ref()) else { return Ok(()) };
    let proposals = group.ingest.as_ref().map(|ingest| &ingest.topic);
    let decisions = group.publish.as_ref().map(|publish| &publish.topic);
    for name in [proposals, decisions].into_iter().flatten() {
        let topic = Topic { connection: connection.clone(), name: name.clone(), id: None };
        topic.check_access().await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// This agent's connection settings for the configured brokers.
pub(super) fn connection(agent: &Agent, state: &State) -> Option<Connection> {
    let config = state.current.as_ref()?;
    let engine = &config.engine;
    let name = format!("decree.{}.{}.{}", engine.namespace, engine.name, agent.pod().name);
    Some(state.credentials.connection(config.kafka.as_ref()?, name))
}

/// Resolves the configured topics for the group's current epoch.
pub(super) fn configured_topics(agent: &Agent, state: &State, genesis: &Genesis) -> Topics {
    let Some(config) = &state.current else { return Topics::default() };
    let Some(connection) = connection(agent, state) else {
        return Topics::default();
    };
    let Some(group) = &config.group else {
        return Topics::default();
    };
    let engine = &config.engine;
    let topic = |name: &String, id: &Option<String>| Topic {
        connection: connection.clone(),
        name: name.clone(),
        id: id.clone(),
    };
    let id = |incarnation: &Incarnation| transactional_id(engine, incarnation);
    let guarantee = |guarantee: &group::Guarantee| match guarantee {
        group::Guarantee::ExactlyOnce => Guarantee::ExactlyOnce(id(&genesis.incarnation)),
        group::Guarantee::AtLeastOnce => Guarantee::AtLeastOnce,
    };
    let proposals = group.ingest.as_ref().map(|Ingest { topic: name, topic_id }| topic(name, topic_id));
    let decisions = group.publish.as_ref().map(|publish| {
        let Publish { topic: name, topic_id, guarantee: configured } = publish;
        (topic(name, topic_id), guarantee(configured))
    });
    let earlier_ids = match &decisions {
        Some((_, Guarantee::ExactlyOnce(_))) => {
            genesis.ancestors.iter().map(|incarnation| id(&incarnation.incarnation)).collect()
        }
        // The agent may have no ACL for any transactional id.
        Some((_, Guarantee::AtLeastOnce)) | None => Vec::new(),
    };
    let not_before_ms = agent.features().document().import.as_ref().and_then(|import| import.created_ms);
    Topics { proposals, not_before_ms, decisions, earlier_ids }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::watch;
    use tokio::time::timeout;

    use super::*;
    use crate::backend::raft::Settings;
    use crate::backend::raft::metrics::MemberMetrics;
    use crate::backend::raft::peers::client::PeerClient;
    use crate::backend::raft::peers::rejection;
    use crate::backend::raft::storage::disk::Disk;
    use crate::backend::raft::transport::http::PeerTransport;
    use crate::telemetry::metrics::Metrics;

    #[tokio::test(flavor = "multi_thread")]
    async fn changing_topics_clears_ingest_and_publish_errors() {
        let folder = tempfile::tempdir().unwrap();
        let disk = Disk::open(folder.path().to_owned(), MemberMetrics::default()).await.unwrap();
        let genesis = Genesis::fixed(Incarnation("i".into()));
        disk.adopt(genesis.clone()).await.unwrap();
        let election_timeout = Duration::from_secs(1);
        let heartbeat_interval = Duration::from_millis(50);
        let (_, identities) = watch::channel(None);
        let peers = PeerClient::new(identities, rejection::Refusals::new(Metrics::default()));
        let settings = Settings { election_timeout, heartbeat_interval };
        let log = RaftLog::open(&disk, settings, Arc::new(PeerTransport::new(peers))).await.unwrap();

        let blocked = BlockedOperations::default();
        blocked.record(Operation::Connect, Some("refused".into()));
        blocked.record(Operation::Ingest, Some("topic p is not there".into()));
        blocked.record(Operation::Publish, Some("topic d is not there".into()));
        let lost = Counter::default();
        let running = ingest_and_publish(&blocked, &lost, &log, &genesis, Topics::default(), &|| true);
        assert!(timeout(Duration::from_millis(10), running).await.is_err(), "runs until dropped");
        let remaining: Vec<_> = blocked.troubles().into_iter().map(|trouble| trouble.message).collect();
        assert_eq!(remaining, ["refused"]);
        log.close().await;
    }

    #[test]
    fn only_a_running_agent_with_room_is_a_consumer() {
        use decree_wire::heartbeat::{Heartbeat, Trouble};
        let is_consumer = |class: &str, age_ms, reason: &str| {
            let troubles = vec![Trouble { reason: reason.into(), message: String::new() }];
            let heartbeat = Heartbeat { class: class.into(), troubles, ..Heartbeat::default() };
            has_consumer(&[ReceivedHeartbeat { heartbeat, age_ms }], 1000)
        };
        assert!(is_consumer("a", 0, reason::VOLUME_NEARLY_FULL));
        assert!(!is_consumer("a", 0, reason::VOLUME_FULL));
        assert!(!is_consumer("a", 60_000, reason::LAGGING));
        assert!(!is_consumer("", 0, reason::LAGGING));
    }
}
