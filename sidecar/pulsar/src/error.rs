//! Errors, classified by what the caller can do about them.

use pulsar::error::{ConnectionError, ConsumerError, ProducerError, ServiceDiscoveryError};
use pulsar::proto::ServerError;

/// All that the client reports about a failed TLS or protocol handshake.
const HANDSHAKE_FAILED: &str = "fatal error when connecting to the Pulsar server";

/// The reason a Pulsar operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No broker responded, or the topic is temporarily unavailable. Nothing was written.
    #[error("{0}")]
    Unreachable(String),
    /// The brokers rejected the connection, the token or its permissions.
    #[error("{0}")]
    Refused(String),
    /// The admin API's certificate is not trusted.
    #[error("{0}")]
    Untrusted(String),
    /// The message may or may not have been stored.
    #[error("{0}")]
    Unknown(String),
    /// Too many messages are in flight.
    #[error("too many messages are waiting for the broker")]
    Full,
    /// The message exceeds Pulsar's size limit.
    #[error("{0}")]
    TooLarge(String),
    /// The topic does not exist, or has no messages.
    #[error("topic {0} does not exist or is empty")]
    Missing(String),
    /// The topic no longer has the messages that it had.
    #[error("topic {0} was truncated, or deleted and recreated")]
    Replaced(String),
    /// The request or the topic is invalid. Retrying will not help.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Classifies a client error from an operation on `topic` that wrote nothing.
    pub(crate) fn of(topic: &str, error: &pulsar::Error) -> Self {
        let text = format!("topic {topic}: {error}");
        let code = match error {
            pulsar::Error::Connection(error)
            | pulsar::Error::Consumer(ConsumerError::Connection(error))
            | pulsar::Error::Producer(ProducerError::Connection(error))
            | pulsar::Error::ServiceDiscovery(ServiceDiscoveryError::Connection(error)) => match error {
                ConnectionError::PulsarError(code, _) => *code,
                ConnectionError::Io(error) if error.to_string() == HANDSHAKE_FAILED => {
                    return Self::Refused(format!(
                        "topic {topic}: the handshake failed because of the token, the certificate or the \
                         URL's scheme"
                    ));
                }
                _ => None,
            },
            pulsar::Error::ServiceDiscovery(ServiceDiscoveryError::Query(code, _)) => *code,
            _ => None,
        };
        match code {
            Some(ServerError::AuthenticationError | ServerError::AuthorizationError) => Self::Refused(text),
            Some(ServerError::TopicNotFound) => Self::Missing(topic.to_owned()),
            Some(
                ServerError::InvalidTopicName
                | ServerError::TopicTerminatedError
                | ServerError::IncompatibleSchema
                | ServerError::NotAllowedError,
            ) => Self::Invalid(text),
            _ => Self::Unreachable(text),
        }
    }

    pub(crate) fn timeout(topic: &str) -> Self {
        Self::Unreachable(format!("topic {topic}: the broker did not respond in time"))
    }
}
