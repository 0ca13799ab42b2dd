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
    (engine, kafka): (&EngineName, &Kafka),
    (log, new): (&str, &NewTopic),
    asked: CreateRequest,
    cluster: &dyn Topics,
    notes: &EngineCache,
) -> Result<Topic, Error> {
    notes.record_create_request(engine, asked);
    let made = topic_settings::create(cluster, kafka, log, new).await;
    // Creation definitely failed, so any topic of this name, now or later, belongs to someone else.
    if made.as_ref().is_err_and(Error::created_nothing) {
        notes.clear_create_request(engine);
    }
    made
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use decree_kafka::Connection;

    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;

    #[tokio::test]
    async fn a_log_is_known_for_ours_though_no_answer_came_and_never_where_it_was_refused() {
        let (topics, notes) = (MemoryTopics::default(), EngineCache::default());
        let engine = EngineName { namespace: "a".into(), name: "b".into() };
        notes.observe_generation(&engine, &("uid".into(), 1));
        let asked = || CreateRequest::new(&Connection::plain(["a:1"], "test"), None);
        let new = NewTopic { replication: 1, config: BTreeMap::new() };
        let kafka = crate::model::spec::example_kafka();
        let make = async |log: &str| {
            create_log_topic((&engine, &kafka), (log, &new), asked(), &topics, &notes).await
        };

        topics.create("theirs", &new).await.unwrap();
        topics.set_drops_create_responses(true);
        assert_eq!(make("ours").await.unwrap_err().reason(), "KafkaUnreachable");
        assert!(topics.topic("ours").await.unwrap().is_some(), "it was made");
        assert!(notes.has_create_request(&engine, &asked()));

        assert_eq!(make("theirs").await, Err(Error::Exists("theirs".into())));
        assert!(!notes.has_create_request(&engine, &asked()), "somebody was quicker");
    }
}
