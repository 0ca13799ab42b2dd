//! Creates the log topic so that its ownership is known even if the brokers' response is lost.

use decree_wire::position::EngineName;

use super::topic_settings;
use crate::backend::kafka::topics::{Error, NewTopic, Topic, Topics};
use crate::controller::cache::engines::{CreateRequest, EngineCache};
use crate::model::spec::Kafka;

/// Creates the log topic. The request is recorded first, because the response may never arrive.
///
/// # Errors
/// Same as [`Topics::create`].
pub(super) async fn create_log_topic(
    engine: &EngineName,
    kafka: &Kafka,
    log: &str,
    new: &NewTopic,
    request: CreateRequest,
    cluster: &dyn Topics,
    cache: &EngineCache,
) -> Result<Topic, Error> {
    cache.record_create_request(engine, request);
    let created = topic_settings::create(cluster, kafka, log, new).await;
    // Creation definitely failed, so any topic of this name, now or later, belongs to someone else.
    if created.as_ref().is_err_and(Error::created_nothing) {
        cache.clear_create_request(engine);
    }
    created
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use decree_kafka::Connection;

    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;

    #[tokio::test]
    async fn a_create_request_is_kept_after_a_lost_response_but_not_after_a_refusal() {
        let topics = MemoryTopics::default();
        let cache = EngineCache::default();
        let engine = EngineName { namespace: "a".into(), name: "b".into() };
        cache.observe_generation(&engine, &("uid".into(), 1));
        let request = || CreateRequest::new(&Connection::plain(["a:1"], "test"), None);
        let new = NewTopic { replication: 1, config: BTreeMap::new() };
        let kafka = crate::model::spec::example_kafka();
        let create =
            async |log: &str| create_log_topic(&engine, &kafka, log, &new, request(), &topics, &cache).await;

        topics.create("foreign", &new).await.unwrap();
        topics.set_drops_create_responses(true);
        assert_eq!(create("own").await.unwrap_err().reason(), "KafkaUnreachable");
        assert!(topics.topic("own").await.unwrap().is_some(), "the topic was created");
        assert!(cache.has_create_request(&engine, &request()));

        assert_eq!(create("foreign").await, Err(Error::Exists("foreign".into())));
        assert!(!cache.has_create_request(&engine, &request()), "the topic already existed");
    }
}
