//! Gathers the state of an engine's Kafka topics.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_crds::{DecisionEngine, labels};
use decree_kafka::Connection;
use decree_wire::position::EngineName;

use crate::backend::kafka::topic_config;
use crate::backend::kafka::topics::{Clusters, Error, Scan, Topics};
use crate::controller::cache::engines::{EngineCache, ObservedTopics, TopicsResult};
use crate::controller::context::Context;
use crate::controller::engine::log_backend::query::{self, INSPECT_TIMEOUT};
use crate::controller::engine::mirror::GroupTopics;
use crate::controller::engine::observed::Fetched;
use crate::model::validate;

/// Number of retries before a missing log topic that the status records counts as lost. Metadata for a new
/// topic reaches the brokers at different times.
const MISSING_TOPIC_RETRIES: u32 = 4;

/// Returns the state of the events topics and of the `group`'s topics or, without one, of the log's. Returns
/// `None` if the engine does not use Kafka or the query is deferred.
pub(crate) async fn topics(
    name: &EngineName,
    fetched: &Fetched,
    group: Option<&GroupTopics>,
    context: &Context,
) -> Option<TopicsResult> {
    match fetched.credentials.operator.as_ref()? {
        Ok(connection) => {
            let cache = context.engine_cache();
            let clusters = context.clusters.as_ref();
            query_topics(name, &fetched.object, group, connection, cache, clusters).await
        }
        Err(problem) => Some(Err(query::no_credentials(problem))),
    }
}

async fn query_topics(
    name: &EngineName,
    object: &DecisionEngine,
    group: Option<&GroupTopics>,
    connection: &Connection,
    cache: &EngineCache,
    clusters: &dyn Clusters,
) -> Option<TopicsResult> {
    cache.set_connection(name, connection);
    let mut others: Vec<String> = group.iter().flat_map(|group| group.names()).map(str::to_owned).collect();
    if let Some(events) = validate::features::events(object) {
        others.extend([events.cursors_topic(), events.topic]);
    }
    let query = async {
        let cluster = match clusters.at(connection) {
            Ok(cluster) => cluster,
            Err(error) => return (None, Err(error)),
        };
        let inspect = async {
            let mut topics = match group {
                None => inspect_log_topics(name, object, cache, cluster.as_ref()).await?,
                Some(_) => {
                    let brokers = cluster.brokers().await?;
                    let mirrored = BTreeMap::new();
                    ObservedTopics { brokers, start: 0, log: None, heartbeats: None, mirrored }
                }
            };
            for topic in &others {
                topics.mirrored.insert(topic.clone(), cluster.topic(topic).await?);
            }
            Ok(topics)
        };
        let response = tokio::time::timeout(INSPECT_TIMEOUT, inspect).await.unwrap_or_else(|_| {
            Err(Error::Unreachable(format!("inspecting topics timed out after {INSPECT_TIMEOUT:?}")))
        });
        let configured = object.spec.kafka.as_ref().map(|kafka| &kafka.topic.config);
        let is_needed = |key: &str| {
            topic_config::is_managed(key) || configured.is_some_and(|config| config.contains_key(key))
        };
        (Some(cluster), response.map(|topics| topics.retain_config(is_needed)))
    };
    query::cached_or(name, &others, cache, query).await
}

async fn inspect_log_topics(
    name: &EngineName,
    object: &DecisionEngine,
    cache: &EngineCache,
    cluster: &dyn Topics,
) -> TopicsResult {
    let topic = object.spec.kafka.as_ref().and_then(|kafka| kafka.topic.name.clone());
    let topic = topic.unwrap_or_else(|| labels::default_topic(&name.namespace, &name.name));
    let is_recorded = object.status.as_ref().is_some_and(|status| status.topic.is_some());
    let brokers = cluster.brokers().await?;
    let mut log = cluster.topic(&topic).await?;
    for _ in 0..MISSING_TOPIC_RETRIES {
        if log.is_none() && is_recorded {
            tokio::time::sleep(Duration::from_millis(500)).await;
            log = cluster.topic(&topic).await?;
        }
    }
    let mut start = 0;
    let log = match log {
        None => None,
        Some(log) => {
            let scan = match cache.cached_scan(name, &log.id) {
                Some(scan @ (Scan::Settings { .. } | Scan::Unreadable(_))) => scan,
                Some(Scan::Unfinished { next, .. }) => cluster.scan(&topic, &log.id, Some(next)).await?,
                // A topic with several partitions has no total order, so it is not scanned.
                None | Some(Scan::None { .. }) if log.partitions != 1 => Scan::None { next: 1 },
                None | Some(Scan::None { .. }) => cluster.scan(&topic, &log.id, None).await?,
            };
            // A scan starts at the earliest retained record, so it does not reveal trimming.
            if log.partitions == 1 {
                start = cluster.start(&topic).await?;
            }
            Some((log, scan))
        }
    };
    let heartbeats = cluster.topic(&labels::heartbeats_topic(&topic)).await?;
    Ok(ObservedTopics { brokers, start, log, heartbeats, mirrored: BTreeMap::new() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use decree_kafka::Right;
    use decree_wire::settings::Settings;
    use futures::StreamExt;

    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;
    use crate::backend::kafka::topics::{NewTopic, Topic};

    /// Never responds, like a network that drops packets. A real broker cannot be made to do this.
    #[derive(Debug)]
    struct Hanging;

    #[async_trait::async_trait]
    impl Topics for Hanging {
        async fn brokers(&self) -> Result<usize, Error> {
            std::future::pending().await
        }
        async fn topic(&self, _: &str) -> Result<Option<Topic>, Error> {
            std::future::pending().await
        }
        async fn create(&self, _: &str, _: &NewTopic) -> Result<Topic, Error> {
            std::future::pending().await
        }
        async fn set_config(&self, _: &str, _: &BTreeMap<String, String>) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn may(&self, _: &str, _: &[Right]) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn start(&self, _: &str) -> Result<u64, Error> {
            std::future::pending().await
        }
        async fn delete(&self, _: &str, _: Option<&str>) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn scan(&self, _: &str, _: &str, _: Option<u64>) -> Result<Scan, Error> {
            std::future::pending().await
        }
        async fn append_settings(&self, _: &str, _: &Settings) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn groups(&self, _: &str) -> Result<Vec<String>, Error> {
            std::future::pending().await
        }
        async fn committed(&self, _: &[String], _: &str) -> Result<Vec<String>, Error> {
            std::future::pending().await
        }
        async fn delete_groups(&self, _: &[String]) -> Result<(), Error> {
            std::future::pending().await
        }
    }

    #[derive(Debug)]
    struct HangingButOne;

    impl Clusters for HangingButOne {
        fn at(&self, connection: &Connection) -> Result<Arc<dyn Topics>, Error> {
            match connection.bootstrap_servers.as_slice() {
                [server] if server == "good:1" => Ok(Arc::new(MemoryTopics::default())),
                _ => Ok(Arc::new(Hanging)),
            }
        }
    }

    fn engine(name: &str, server: &str) -> (EngineName, DecisionEngine) {
        let object = serde_json::json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": name, "namespace": "a"},
            "spec": {"kafka": {"bootstrapServers": [server]}, "agents": []},
        });
        (EngineName { namespace: "a".into(), name: name.into() }, serde_json::from_value(object).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn engines_that_retry_hanging_brokers_do_not_delay_other_engines() {
        let cache = EngineCache::default();
        let unreachable = || Err(Error::Unreachable("timed out".into()));
        let long_ago = Instant::now() - Duration::from_secs(3600);
        let engines: Vec<_> = (0..200).map(|n| engine(&format!("bad-{n}"), "bad:1")).collect();
        for (name, _) in &engines {
            cache.record_topics(name, None, unreachable(), long_ago);
        }
        assert_healthy_engine_is_not_delayed(engines, &cache).await;
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_brokers_do_not_delay_other_engines_after_an_operator_restart() {
        let engines = (0..200).map(|n| engine(&format!("bad-{n}"), "bad:1")).collect();
        assert_healthy_engine_is_not_delayed(engines, &EngineCache::default()).await;
    }

    /// Queues one healthy engine behind `engines`, each with its own credentials, and checks that it is not
    /// delayed.
    async fn assert_healthy_engine_is_not_delayed(
        mut engines: Vec<(EngineName, DecisionEngine)>,
        cache: &EngineCache,
    ) {
        const WORKERS: usize = 64;
        engines.push(engine("good", "good:1"));
        let queries = engines.iter().map(async |(name, object)| {
            let servers = object.spec.kafka.clone().unwrap().bootstrap_servers;
            let connection = Connection::plain(servers, &name.name);
            (name, query_topics(name, object, None, &connection, cache, &HangingButOne).await)
        });
        let start = tokio::time::Instant::now();
        let mut responses = futures::stream::iter(queries).buffer_unordered(WORKERS);
        while let Some((name, response)) = responses.next().await {
            if name.name == "good" {
                assert!(matches!(response, Some(Ok(_))), "{response:?}");
                assert!(start.elapsed() < Duration::from_secs(1), "it waited {:?}", start.elapsed());
                return;
            }
        }
        panic!("the healthy engine was never queried");
    }
}
