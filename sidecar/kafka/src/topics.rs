//! Admin operations that describe, create, configure and delete topics.

use std::collections::BTreeMap;

use rdkafka::types::RDKafkaErrorCode as Code;

use crate::admin::{Admin, native_error};
use crate::error::Result;
use crate::native;
use crate::topic::{ConfigEntry, NewTopic, Right, Topic};

impl Admin {
    /// Describes a topic, or returns `None` if the responding broker does not know it. A lagging broker may
    /// not know a new topic yet; see [`Admin::is_topic_taken`].
    pub async fn topic(&self, name: &str) -> Result<Option<Topic>> {
        let attempt = self.topic_attempt(format!("describe topic {name}"), name, "DESCRIBE");
        self.request(&attempt, || native::describe_topic(self.client(), name, self.timeout())).await
    }

    /// Checks the topic's ACLs and fails with `Unauthorized` for the first missing operation. Succeeds if the
    /// broker does not report authorized operations.
    pub async fn check_acls(&self, name: &str, rights: &[Right]) -> Result<()> {
        let Some(first) = rights.first() else { return Ok(()) };
        let attempt =
            |right: &Right| self.topic_attempt(format!("use topic {name}"), name, &right.to_string());
        // READ and WRITE both imply DESCRIBE, so a denied describe means that both are missing.
        let request = || native::topic_rights(self.client(), name, self.timeout());
        let allowed = self.request(&attempt(first), request).await?;
        let missing = allowed.and_then(|allowed| rights.iter().find(|right| !allowed.contains(right)));
        missing.map_or(Ok(()), |right| Err(attempt(right).error(Code::TopicAuthorizationFailed, "")))
    }

    /// Asks the controller, which is authoritative, whether the topic exists. Requires the CREATE ACL.
    pub async fn is_topic_taken(&self, name: &str) -> Result<bool> {
        let attempt = self.topic_attempt(format!("query the controller for topic {name}"), name, "CREATE");
        self.request(&attempt, || native::is_taken(self.client(), name, self.timeout())).await
    }

    /// Creates a topic. Fails with `TopicExists` if it already exists.
    pub async fn create_topic(&self, name: &str, topic: &NewTopic) -> Result<()> {
        let NewTopic { partitions, replication, .. } = topic;
        let action =
            format!("create topic {name} with {partitions} partitions and replication {replication}");
        let attempt = self.topic_attempt(action, name, "CREATE");
        self.request(&attempt, || native::create_topic(self.client(), name, topic, self.timeout())).await
    }

    /// Returns the topic's full configuration, including defaults. A different broker may respond than for
    /// [`Admin::topic`], so `TopicMissing` can mean that this broker is lagging.
    pub async fn topic_config(&self, name: &str) -> Result<BTreeMap<String, ConfigEntry>> {
        let action = format!("describe the configuration of topic {name}");
        let attempt = self.topic_attempt(action, name, "DESCRIBE_CONFIGS");
        self.request(&attempt, || native::topic_config(self.client(), name, None, self.timeout())).await
    }

    /// Sets the given entries and leaves all others unchanged.
    pub async fn set_topic_config(&self, name: &str, entries: &BTreeMap<String, String>) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let keys = entries.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        let attempt = self.topic_attempt(format!("set {keys} of topic {name}"), name, "ALTER_CONFIGS");
        self.request(&attempt, || native::set_topic_config(self.client(), name, entries, self.timeout()))
            .await
    }

    /// Deletes a topic. Fails with `TopicMissing` if it does not exist. Deletion completes asynchronously.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        let attempt = self.topic_attempt(format!("delete topic {name}"), name, "DELETE");
        let options = self.options();
        let request = || async {
            let response = self.rdkafka().delete_topics(&[name], &options).await;
            response.map_err(|error| native_error(&error))
        };
        match self.request(&attempt, request).await?.into_iter().next() {
            Some(Ok(_)) => Ok(()),
            Some(Err((_, code))) => Err(self.failed(&attempt, code, &code.to_string())),
            None => Err(self.failed(&attempt, Code::Fail, "the response has no result")),
        }
    }
}
