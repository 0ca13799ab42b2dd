//! What every backend reports about a log: its topic, the result of a settings scan, and request errors.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::record::{self, Record};
use decree_wire::settings::Settings;

/// A topic's configuration.
pub type Config = BTreeMap<String, String>;

/// A topic as described by the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic ID, which identifies the log's incarnation.
    pub id: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor of partition 0. On Pulsar, the ack quorum.
    pub replication: i32,
    /// The effective configuration, including broker defaults.
    pub config: Arc<Config>,
}

/// The result of scanning for the first settings entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// A settings entry was found.
    Settings {
        /// The entry's position.
        position: u64,
        /// The entry's content.
        settings: Box<Settings>,
    },
    /// The first settings entry has a format that this build cannot parse. Holds the parse error.
    Unreadable(String),
    /// The scan reached the end of the log without finding one.
    None {
        /// The position of the next entry. It is 0 if nothing was ever written.
        next: u64,
    },
    /// The scan ran out of time, and should be resumed later.
    Unfinished {
        /// The position to resume from.
        next: u64,
        /// The last known end of the log.
        end: u64,
    },
}

/// The result of a scan that has reached this record, if it is a settings entry.
pub(crate) fn settings_entry(position: u64, record: &Record) -> Option<Scan> {
    match record::decode(record) {
        Body::Control(Control::Settings(settings)) => {
            Some(Scan::Settings { position, settings: Box::new(settings.without_key()) })
        }
        Body::Control(Control::Unknown { kind, reason }) if kind == "settings" => {
            Some(Scan::Unreadable(reason))
        }
        Body::Control(_) | Body::Command(_) | Body::Void(_) => None,
    }
}

/// The reason a request to the brokers failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No broker responded.
    #[error("{0}")]
    Unreachable(String),
    /// The brokers rejected the SASL credentials or client certificate.
    #[error("{0}")]
    Unauthenticated(String),
    /// The brokers' certificate is not trusted.
    #[error("{0}")]
    Untrusted(String),
    /// The ACLs deny the operation.
    #[error("{0}")]
    Unauthorized(String),
    /// The Secrets that the spec references are missing or invalid.
    #[error("{message}")]
    NoCredentials {
        /// The condition reason.
        reason: &'static str,
        /// What is wrong with the Secrets.
        message: String,
    },
    /// The configured certificate or key cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The topic already exists.
    #[error("topic {0} already exists")]
    Exists(String),
    /// The topic does not exist.
    #[error("topic {0} does not exist")]
    Missing(String),
    /// The topic was deleted and recreated.
    #[error("topic {0} was deleted and recreated")]
    Replaced(String),
    /// The consumer group still has members.
    #[error("consumer group {0} has members")]
    InUse(String),
    /// The cluster rejected the request as invalid. Retrying will not help.
    #[error("{0}")]
    Invalid(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Whether the same call may succeed later.
    pub(crate) fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_)
            | Self::Unauthenticated(_)
            | Self::Untrusted(_)
            | Self::Unauthorized(_)
            | Self::Exists(_)
            | Self::Missing(_)
            | Self::Replaced(_)
            | Self::InUse(_)
            | Self::Failed(_) => true,
            Self::NoCredentials { .. } | Self::Unusable(_) | Self::Invalid(_) => false,
        }
    }

    /// Whether the failure is caused by credentials or TLS trust.
    pub(crate) fn is_credential_error(&self) -> bool {
        matches!(
            self,
            Self::Unauthenticated(_) | Self::Untrusted(_) | Self::NoCredentials { .. } | Self::Unusable(_)
        )
    }

    /// Whether a failed request to create a topic definitely created none.
    pub(crate) fn created_nothing(&self) -> bool {
        matches!(self, Self::Exists(_) | Self::Unauthorized(_) | Self::Invalid(_))
    }

    /// The reason code for conditions, Events and metrics. The Pulsar backend substitutes its own for Kafka's.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "KafkaUnreachable",
            Self::Unauthenticated(_) => "KafkaUnauthenticated",
            Self::Untrusted(_) => "UntrustedCertificate",
            Self::Unauthorized(_) => "KafkaUnauthorized",
            Self::NoCredentials { reason, .. } => reason,
            Self::Unusable(_) => "CredentialsUnusable",
            Self::Exists(_) | Self::Missing(_) | Self::Replaced(_) => "TopicChanging",
            Self::InUse(_) => "GroupInUse",
            Self::Invalid(_) => "KafkaRefuses",
            Self::Failed(_) => "KafkaError",
        }
    }
}
