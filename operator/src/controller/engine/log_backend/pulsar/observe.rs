//! Gathers the state of an engine's Pulsar topics.

use std::collections::BTreeMap;

use decree_crds::labels;
use decree_pulsar::index_topic;
use decree_wire::position::EngineName;

use crate::backend::log::{Error, Scan};
use crate::backend::pulsar::Cluster;
use crate::controller::cache::engines::{EngineCache, ObservedTopics, TopicsResult};
use crate::controller::engine::log_backend::query::{self, INSPECT_TIMEOUT};
use crate::controller::engine::observed::Fetched;
use crate::model::pulsar;

/// Returns the state of the topics, or `None` if the query is deferred.
pub(super) async fn topics(
    name: &EngineName,
    fetched: &Fetched,
    cache: &EngineCache,
) -> Option<TopicsResult> {
    let spec = fetched.object.spec.pulsar.as_ref()?;
    let connection = match fetched.credentials.pulsar.as_ref()? {
        Ok(connection) => connection,
        Err(problem) => return Some(Err(query::no_credentials(problem))),
    };
    cache.uses_brokers(name, &connection.service_url);
    let topic = pulsar::topic(&fetched.object, spec);
    let query = async {
        let inspect =
            async { inspect(name, &Cluster::new(connection, &spec.admin_url).await?, &topic, cache).await };
        let response = tokio::time::timeout(INSPECT_TIMEOUT, Box::pin(inspect)).await;
        (None, response.unwrap_or_else(|_| Err(Error::Unreachable("inspecting the topics timed out".into()))))
    };
    query::cached_or(name, &[], cache, query).await
}

async fn inspect(name: &EngineName, cluster: &Cluster, topic: &str, cache: &EngineCache) -> TopicsResult {
    let log = match cluster.log(topic).await? {
        None => None,
        Some(log) => {
            let scan = match cache.cached_scan(name, &log.id) {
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
    let mut mirrored = BTreeMap::from([(index.clone(), cluster.topic(&index).await?)]);
    // A topic that was created in advance holds no log yet, but may have its own ack quorum.
    if log.is_none()
        && let Some(empty) = cluster.topic(topic).await?
    {
        mirrored.insert(topic.to_owned(), Some(empty));
    }
    Ok(ObservedTopics { brokers: 1, start: 0, log, heartbeats, mirrored })
}
