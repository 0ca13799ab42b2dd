//! Maps Kafka errors to conditions.

use crate::backend::kafka::topics;
use crate::model::conditions::{Alert, Problem, Resolution};

impl Alert {
    /// The warning for a failed check of the agents' Kafka credentials. Returns `None` if the error is
    /// unrelated to them.
    pub fn agents(error: &topics::Error) -> Option<Self> {
        let prefix = "Agents cannot connect to Kafka";
        let message = match error {
            topics::Error::Unreachable(_) => format!(
                "{prefix}: no broker responds. Check that the brokers are running and that spec.kafka.tls \
                 and spec.kafka.sasl match their listener."
            ),
            topics::Error::Unauthenticated(detail) => format!(
                "{prefix}: {detail}. Check that the Secrets in spec.kafka.sasl and spec.kafka.tls hold \
                 credentials that the brokers accept."
            ),
            topics::Error::Untrusted(detail) => {
                format!("{prefix}: {detail}. Set spec.kafka.tls.caSecret to the brokers' CA.")
            }
            topics::Error::Unusable(detail) => {
                format!("{prefix}: {detail}. Fix the Secrets in spec.kafka.tls.")
            }
            topics::Error::Unauthorized(detail) => {
                format!(
                    "The agents are missing a Kafka ACL: {detail}. Grant it to their principal (see \
                     docs/how-to/kafka.md)."
                )
            }
            topics::Error::NoCredentials { .. }
            | topics::Error::Exists(_)
            | topics::Error::Missing(_)
            | topics::Error::Replaced(_)
            | topics::Error::InUse(_)
            | topics::Error::Invalid(_)
            | topics::Error::Failed(_) => return None,
        };
        Some(Self { reason: error.reason(), message })
    }
}

impl Problem {
    /// The problem for a failed Kafka request by the operator.
    pub fn kafka(error: &topics::Error, servers: &[String]) -> Self {
        let message = match error {
            topics::Error::Unreachable(_) => {
                let servers = servers.join(", ");
                format!(
                    "The operator cannot reach any broker in spec.kafka.bootstrapServers ({servers}). Check \
                     that the brokers are running, the addresses are correct and no NetworkPolicy blocks \
                     them."
                )
            }
            topics::Error::Unauthenticated(detail) => {
                format!(
                    "The operator cannot authenticate to Kafka: {detail}. Check that the Secrets in spec.kafka \
                     hold credentials that the brokers accept."
                )
            }
            topics::Error::Untrusted(detail) => {
                format!(
                    "The operator cannot connect to Kafka: {detail}. Set spec.kafka.tls.caSecret to the \
                     brokers' CA."
                )
            }
            topics::Error::Unauthorized(detail) => {
                format!(
                    "The operator is missing a Kafka ACL: {detail}. Grant it to the operator's principal (see \
                     docs/how-to/kafka.md)."
                )
            }
            error => error.to_string(),
        };
        let resolution = if error.retryable() { Resolution::Time } else { Resolution::Person };
        Self { reason: error.reason(), message, cure: resolution }
    }
}
