//! Problems, which keep an engine or group from being ready, and warnings, which do not.

use crate::topics;

/// A failure that keeps an engine from being provisioned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// A CamelCase name, used as the condition type, the reason of `Ready`, the Event reason and a metric
    /// label.
    pub reason: &'static str,
    /// What happened and what to do. Must be stable across retries, or each retry would write the status.
    pub message: String,
    /// How the problem gets resolved.
    pub cure: Cure,
}

/// Collects the validation errors of a spec.
#[derive(Debug, Default)]
pub struct Faults(Vec<String>);

impl Faults {
    /// Adds the error `fault` unless `fine` is true.
    pub fn unless(&mut self, fine: bool, fault: impl Into<String>) {
        if !fine {
            self.0.push(fault.into());
        }
    }

    /// Joins all errors into one message. Returns `None` if there are none.
    #[must_use]
    pub fn all(self) -> Option<String> {
        (!self.0.is_empty()).then(|| self.0.join("; "))
    }
}

/// How a problem gets resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cure {
    /// An administrator must act. Reported as `Stalled`. The operator keeps checking and recovers once the
    /// cause is fixed.
    Person,
    /// It may resolve on its own. Reported as `Reconciling`.
    Time,
}

/// A warning about a provisioned engine, reported as a condition that is present only while it applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The condition's type.
    pub reason: &'static str,
    /// What happened and what to do.
    pub message: String,
}

impl Alert {
    /// The warning for a failed check of the agents' Kafka credentials. Returns `None` if the error is
    /// unrelated to them.
    #[must_use]
    pub fn agents(error: &topics::Error) -> Option<Self> {
        let prefix = "Agents cannot connect to Kafka";
        let message = match error {
            topics::Error::Unreachable(_) => format!(
                "{prefix}: no broker responds. Check that the brokers are running and that spec.kafka.tls \
                 and spec.kafka.sasl match their listener."
            ),
            topics::Error::Unauthenticated(why) => format!(
                "{prefix}: {why}. Check that the Secrets in spec.kafka.sasl and spec.kafka.tls hold \
                 credentials that the brokers accept."
            ),
            topics::Error::Untrusted(why) => {
                format!("{prefix}: {why}. Set spec.kafka.tls.caSecret to the brokers' CA.")
            }
            topics::Error::Unusable(why) => {
                format!("{prefix}: {why}. Fix the Secrets in spec.kafka.tls.")
            }
            topics::Error::Unauthorized(why) => {
                format!(
                    "The agents are missing a Kafka ACL: {why}. Grant it to their principal (see \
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
    /// A problem that an administrator must fix.
    #[must_use]
    pub fn person(reason: &'static str, message: String) -> Self {
        Self { reason, message, cure: Cure::Person }
    }

    /// A problem that may resolve on its own.
    #[must_use]
    pub fn time(reason: &'static str, message: String) -> Self {
        Self { reason, message, cure: Cure::Time }
    }

    /// The problem for a failed Kafka request by the operator.
    #[must_use]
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
            topics::Error::Unauthenticated(why) => {
                format!(
                    "The operator cannot authenticate to Kafka: {why}. Check that the Secrets in spec.kafka \
                     hold credentials that the brokers accept."
                )
            }
            topics::Error::Untrusted(why) => {
                format!(
                    "The operator cannot connect to Kafka: {why}. Set spec.kafka.tls.caSecret to the \
                     brokers' CA."
                )
            }
            topics::Error::Unauthorized(why) => {
                format!(
                    "The operator is missing a Kafka ACL: {why}. Grant it to the operator's principal (see \
                     docs/how-to/kafka.md)."
                )
            }
            error => error.to_string(),
        };
        let cure = if error.retryable() { Cure::Time } else { Cure::Person };
        Self { reason: error.reason(), message, cure }
    }
}
