//! Types for topic metadata, configuration and ACL operations.

use std::collections::BTreeMap;
use std::fmt;

/// The all-zero topic ID, which a broker reports if it has no IDs. It identifies no topic.
pub const NO_TOPIC_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// Topic metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic ID in URL-safe base64, as Kafka's tools print it. It changes when the topic is recreated,
    /// unless it is [`NO_TOPIC_ID`].
    pub id: String,
    pub partitions: i32,
    /// Number of replicas of partition 0.
    pub replication: i32,
    /// Whether partition 0 currently has a leader.
    pub has_leader: bool,
}

/// Parameters for creating a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub partitions: i32,
    pub replication: i32,
    pub config: BTreeMap<String, String>,
}

/// A topic configuration value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// `None` for sensitive values.
    pub value: Option<String>,
    /// Whether the value is inherited from the broker instead of set on the topic.
    pub is_default: bool,
}

/// An ACL operation on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    Read,
    Write,
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
        })
    }
}

/// Converts a topic ID from librdkafka's standard base64 to Kafka's URL-safe base64, so that users can copy
/// IDs between tools.
pub(crate) fn to_url_safe_base64(id: &str) -> String {
    id.replace('+', "-").replace('/', "_")
}
