//! Classifies the failure of a request to one broker, and converts it to the crate's error type.

use std::io;

use kafka_protocol::ResponseError;

use crate::error::{Attempt, Error};

/// Why a request to one broker failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    Unreachable(String),
    Timeout,
    Untrusted(String),
    Unauthenticated(String),
    Unauthorized,
    Unsupported(String),
    /// The broker rejected the request's contents.
    Invalid(String),
    Other(String),
}

impl Failure {
    /// Converts a response's error code and message. Code 0 is success.
    pub(crate) fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
        let detail = message.filter(|text| !text.is_empty()).map_or_else(|| error.to_string(), str::to_owned);
        Err(match error {
            ResponseError::ClusterAuthorizationFailed | ResponseError::TopicAuthorizationFailed => {
                Self::Unauthorized
            }
            ResponseError::SaslAuthenticationFailed
            | ResponseError::UnsupportedSaslMechanism
            | ResponseError::IllegalSaslState => Self::Unauthenticated(detail),
            ResponseError::UnsupportedVersion => Self::Unsupported(detail),
            ResponseError::InvalidRequest | ResponseError::PolicyViolation => Self::Invalid(detail),
            ResponseError::RequestTimedOut => Self::Timeout,
            _ => Self::Other(detail),
        })
    }

    pub(crate) fn malformed(detail: &str) -> Self {
        Self::Other(format!("malformed response: {detail}"))
    }

    /// Whether the other brokers of the cluster would respond in the same way.
    pub(crate) fn is_cluster_wide(&self) -> bool {
        matches!(self, Self::Unauthenticated(_) | Self::Unauthorized | Self::Invalid(_))
    }

    pub(crate) fn is_network(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Timeout)
    }

    pub(crate) fn into_error(self, context: Attempt) -> Error {
        let Attempt { action: attempt, brokers, timeout, needs, .. } = context;
        match self {
            Self::Unreachable(detail) => Error::Unreachable { attempt, brokers, detail },
            Self::Timeout => Error::Timeout { attempt, brokers, limit: timeout },
            Self::Untrusted(detail) => Error::Untrusted { attempt, brokers, detail },
            Self::Unauthenticated(detail) => Error::Unauthenticated { attempt, brokers, detail },
            Self::Unauthorized => Error::Unauthorized { attempt, brokers, needs },
            Self::Unsupported(detail) => Error::Invalid {
                attempt,
                detail: format!("the brokers do not support this request ({detail})"),
            },
            Self::Invalid(detail) => Error::Invalid { attempt, detail },
            Self::Other(detail) => Error::Failed { attempt, detail },
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        use rustls::AlertDescription as Alert;
        let detail = error.to_string();
        match error.get_ref().and_then(|source| source.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => Self::Untrusted(detail),
            // With TLS 1.3, the broker rejects a client certificate only after the handshake.
            Some(rustls::Error::AlertReceived(
                Alert::BadCertificate
                | Alert::CertificateExpired
                | Alert::CertificateRequired
                | Alert::CertificateRevoked
                | Alert::CertificateUnknown
                | Alert::UnknownCA,
            )) => Self::Unauthenticated(detail),
            _ => Self::Unreachable(detail),
        }
    }
}
