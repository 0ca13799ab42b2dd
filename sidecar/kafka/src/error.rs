//! Kafka errors, with their retry classification and condition reasons.

use std::time::Duration;

use rdkafka::types::RDKafkaErrorCode as Code;

use crate::connection_failure::{ConnectionFailure, Kind};

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{attempt}: cannot reach any broker at {brokers} ({detail})")]
    Unreachable { attempt: String, brokers: String, detail: String },
    #[error("{attempt}: no response from {brokers} within {limit:?}")]
    Timeout { attempt: String, brokers: String, limit: Duration },
    #[error("{attempt}: the brokers at {brokers} rejected the credentials ({detail})")]
    Unauthenticated { attempt: String, brokers: String, detail: String },
    #[error("{attempt}: the broker certificate of {brokers} is not trusted ({detail})")]
    Untrusted { attempt: String, brokers: String, detail: String },
    #[error("{attempt}: the ACLs on {brokers} do not allow {needs}")]
    Unauthorized { attempt: String, brokers: String, needs: String },
    #[error("{attempt}: invalid TLS certificate or key ({detail})")]
    Unusable { attempt: String, detail: String },
    #[error("topic {topic} does not exist on {brokers}")]
    TopicMissing { topic: String, brokers: String },
    #[error("topic {topic} already exists on {brokers}")]
    TopicExists { topic: String, brokers: String },
    #[error("topic {topic} was deleted and recreated: its ID changed from {expected} to {found}")]
    TopicReplaced { topic: String, expected: String, found: String },
    #[error("offset {asked} of topic {topic} is out of range ({low} to {high})")]
    OutOfRange { topic: String, asked: i64, low: i64, high: i64 },
    #[error(
        "topic {topic} was truncated before offset {asked} and lost records that were already read ({detail})"
    )]
    Truncated { topic: String, asked: i64, detail: String },
    #[error("append to topic {topic}: the producer's queue is full")]
    QueueFull { topic: String },
    #[error("append to topic {topic}: a record of {bytes} bytes exceeds the brokers' size limit")]
    TooLarge { topic: String, bytes: usize },
    #[error("append to topic {topic}: not delivered ({detail})")]
    NotDelivered { topic: String, detail: String },
    #[error("append to topic {topic}: the record may or may not have been persisted ({detail})")]
    DeliveryUnknown { topic: String, detail: String },
    #[error("{attempt}: fenced by a newer producer with the same transactional ID")]
    Fenced { attempt: String },
    #[error("delete group {group}: the consumer group still has members")]
    GroupInUse { group: String },
    #[error("{attempt}: {detail}")]
    Invalid { attempt: String, detail: String },
    #[error("{attempt}: {detail}")]
    Failed { attempt: String, detail: String },
}

impl Error {
    /// Returns whether retrying the same call can succeed.
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Timeout { .. }
            | Self::QueueFull { .. }
            | Self::NotDelivered { .. }
            | Self::DeliveryUnknown { .. }
            | Self::TopicMissing { .. }
            | Self::Unauthenticated { .. }
            | Self::Untrusted { .. }
            | Self::Unauthorized { .. }
            | Self::GroupInUse { .. }
            | Self::Failed { .. } => true,
            // A fenced producer cannot recover. A new one must take over the transactional ID.
            Self::Fenced { .. }
            | Self::TopicExists { .. }
            | Self::TopicReplaced { .. }
            | Self::OutOfRange { .. }
            | Self::Truncated { .. }
            | Self::TooLarge { .. }
            | Self::Unusable { .. }
            | Self::Invalid { .. } => false,
        }
    }

    /// Returns a CamelCase reason for conditions, Events and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "KafkaUnreachable",
            Self::Timeout { .. } => "KafkaTimeout",
            Self::Unauthenticated { .. } => "KafkaUnauthenticated",
            Self::Untrusted { .. } => "UntrustedCertificate",
            Self::Unauthorized { .. } => "KafkaUnauthorized",
            Self::Unusable { .. } => "CredentialsUnusable",
            Self::TopicMissing { .. } => "TopicMissing",
            Self::TopicExists { .. } => "TopicConflict",
            Self::TopicReplaced { .. } => "LogReplaced",
            Self::OutOfRange { .. } => "OffsetOutOfRange",
            Self::Truncated { .. } => "LogTruncated",
            Self::QueueFull { .. } => "QueueFull",
            Self::TooLarge { .. } => "TooLarge",
            Self::NotDelivered { .. } => "NotDelivered",
            Self::DeliveryUnknown { .. } => "DeliveryUnknown",
            Self::Fenced { .. } => "ProducerFenced",
            Self::GroupInUse { .. } => "GroupInUse",
            Self::Invalid { .. } => "Invalid",
            Self::Failed { .. } => "KafkaError",
        }
    }
}

/// The context of a request, used to turn a librdkafka error code into an [`Error`](enum@Error).
#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) action: String,
    pub(crate) brokers: String,
    pub(crate) topic: String,
    pub(crate) timeout: Duration,
    /// The ACL operation and resource that the request requires.
    pub(crate) needs: String,
}

impl Attempt {
    /// Sets the required ACL operation and resource.
    pub(crate) fn needs(self, operation: &str, resource: &str) -> Self {
        Self { needs: format!("{operation} on {resource}"), ..self }
    }

    /// Builds an error from the connection failure that caused a timeout.
    pub(crate) fn caused_by(&self, failure: &ConnectionFailure) -> Error {
        let attempt = self.action.clone();
        let brokers = self.brokers.clone();
        let detail = failure.detail.clone();
        match failure.kind {
            Kind::Unreachable => Error::Unreachable { attempt, brokers, detail },
            Kind::Unauthenticated => Error::Unauthenticated { attempt, brokers, detail },
            Kind::Untrusted => Error::Untrusted { attempt, brokers, detail },
        }
    }

    pub(crate) fn error(&self, code: Code, detail: impl Into<String>) -> Error {
        let attempt = self.action.clone();
        let brokers = self.brokers.clone();
        let topic = self.topic.clone();
        let detail = detail.into();
        match code {
            Code::AllBrokersDown
            | Code::BrokerTransportFailure
            | Code::DestroyBroker
            | Code::Resolve
            | Code::BrokerNotAvailable => Error::Unreachable { attempt, brokers, detail },
            Code::OperationTimedOut | Code::RequestTimedOut | Code::TimedOutQueue => {
                Error::Timeout { attempt, brokers, limit: self.timeout }
            }
            Code::Authentication
            | Code::SSL
            | Code::SaslAuthenticationFailed
            | Code::UnsupportedSASLMechanism
            | Code::IllegalSASLState => self.caused_by(&ConnectionFailure::of(code, detail)),
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed => {
                Error::Unauthorized { attempt, brokers, needs: self.needs.clone() }
            }
            Code::UnknownTopic
            | Code::UnknownPartition
            | Code::UnknownTopicOrPartition
            | Code::UnknownTopicId => Error::TopicMissing { topic, brokers },
            Code::ProducerFenced | Code::InvalidProducerEpoch | Code::Fenced => Error::Fenced { attempt },
            Code::TopicAlreadyExists => Error::TopicExists { topic, brokers },
            Code::InvalidArgument
            | Code::InvalidConfig
            | Code::InvalidTopic
            | Code::InvalidPartitions
            | Code::InvalidReplicationFactor
            | Code::InvalidRequest
            | Code::InvalidGroupId
            | Code::PolicyViolation
            | Code::TopicDeletionDisabled
            | Code::UnsupportedVersion
            | Code::UnsupportedFeature => Error::Invalid { attempt, detail },
            _ => Error::Failed { attempt, detail },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt() -> Attempt {
        Attempt {
            action: "describe topic t".into(),
            brokers: "b:9092".into(),
            topic: "t".into(),
            timeout: Duration::from_secs(5),
            needs: "DESCRIBE on topic t".into(),
        }
    }

    #[test]
    fn error_codes_map_to_a_reason_and_retryability() {
        for (code, reason, retryable) in [
            (Code::AllBrokersDown, "KafkaUnreachable", true),
            (Code::DestroyBroker, "KafkaUnreachable", true),
            (Code::OperationTimedOut, "KafkaTimeout", true),
            (Code::SaslAuthenticationFailed, "KafkaUnauthenticated", true),
            (Code::TopicAuthorizationFailed, "KafkaUnauthorized", true),
            (Code::UnknownTopicOrPartition, "TopicMissing", true),
            (Code::TopicAlreadyExists, "TopicConflict", false),
            (Code::InvalidReplicationFactor, "Invalid", false),
            (Code::NotController, "KafkaError", true),
        ] {
            let error = attempt().error(code, "why");
            assert_eq!((error.reason(), error.retryable()), (reason, retryable), "{code:?}");
        }
    }

    #[test]
    fn an_error_message_names_the_action_and_the_brokers() {
        assert_eq!(
            attempt().error(Code::Resolve, "no such host").to_string(),
            "describe topic t: cannot reach any broker at b:9092 (no such host)"
        );
        assert_eq!(
            attempt().error(Code::TopicAuthorizationFailed, "").to_string(),
            "describe topic t: the ACLs on b:9092 do not allow DESCRIBE on topic t"
        );
    }
}
