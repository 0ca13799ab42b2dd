//! Gathers the state of an engine's Pulsar topics.

use std::time::{Duration, Instant};

use decree_crds::labels;
use decree_pulsar::{Connection, index_topic};
use decree_wire::position::EngineName;

use crate::backend::kafka::topics::{Error, Scan};
use crate::backend::pulsar::Cluster;
use crate::controller::cache::engines::{EngineCache, ObservedTopics, QueryPermit, TopicsResult};

/// Timeout for inspecting an engine's topics.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the state of the topics, from Pulsar or from the cache. Returns `None` if nothing is cached and the
/// concurrency limit defers the query.
pub(super) async fn topics(
    name: &EngineName,
    (connection, admin_url): (&Connection, &str),
    topic: &str,
    notes: &EngineCache,
) -> Option<TopicsResult> {
    notes.uses_brokers(name, &connection.service_url);
    if let Some(fresh) = notes.cached_topics(name, Instant::now()) {
        return Some(fresh);
    }
    let _permits = match notes.try_acquire_query(name, Instant::now()) {
        QueryPermit::Ask(permits) => permits,
        QueryPermit::Later(cached) => return cached,
    };
    let inspecting = async { inspect(name, &Cluster::new(connection, admin_url).await?, topic, notes).await };
    let found = tokio::time::timeout(INSPECT_TIMEOUT, Box::pin(inspecting)).await;
    let found = found.unwrap_or_else(|_| Err(Error::Unreachable("inspecting the topics timed out".into())));
    notes.record_topics(name, None, found.clone(), Instant::now());
    notes.cached_topics(name, Instant::now()).or(Some(found))
}

async fn inspect(name: &EngineName, cluster: &Cluster, topic: &str, notes: &EngineCache) -> TopicsResult {
    let log = match cluster.log(topic).await? {
        None => None,
        Some(log) => {
            let scan = match notes.cached_scan(name, &log.id) {
                Some(scan @ (Scan::Settings { .. } | Scan::Unreadable(_))) => scan,
                Some(Scan::Unfinished { next, .. } | Scan::None { next }) => {
                    cluster.scan(topic, &log.id, next).await?
                }
                None => cluster.scan(topic, &log.id, 0).await?,
            };
            Some((log, scan))
        }
    };
    let heartbeats = cluster.topic(&labels::heartbeats_topic(topic)).await?;
    let index = index_topic(topic);
    let mirrored = [(index.clone(), cluster.topic(&index).await?)].into();
    Ok(ObservedTopics { brokers: 1, start: 0, log, heartbeats, mirrored })
}
