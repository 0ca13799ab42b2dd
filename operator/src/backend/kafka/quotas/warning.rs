//! The `BrokerQuotaNotSet` condition. Its messages omit error details, which vary between retries.

use decree_kafka::Error;

use crate::model::conditions::Alert;

/// The condition's type and reason.
pub(crate) const REASON: &str = "BrokerQuotaNotSet";
/// Consecutive failures after which a possibly transient error is reported.
const FAILURE_THRESHOLD: u32 = 3;

/// The warning for the latest of `failures` consecutive errors. `None` if it is too early to report it.
pub(crate) fn warning(error: &Error, failures: u32) -> Option<Alert> {
    let message = match error {
        Error::Unauthorized { .. } => {
            "The operator is not allowed to set or remove the agents' producer quotas on the brokers. Grant \
             its Kafka principal DescribeConfigs and AlterConfigs on the cluster (see \
             docs/how-to/quotas.md)."
                .to_owned()
        }
        Error::Invalid { .. } => {
            "The brokers do not support or accept client quota requests, so only the sidecars enforce \
             spec.quota. Use Kafka 2.6 or later and grant the operator DescribeConfigs and AlterConfigs on \
             the cluster. The operator's log has the brokers' response."
                .to_owned()
        }
        _ if failures < FAILURE_THRESHOLD => return None,
        error => {
            let cause =
                if matches!(error, Error::Timeout { .. }) { "KafkaUnreachable" } else { error.reason() };
            format!(
                "The operator failed to update the agents' producer quotas on the brokers ({cause}) and \
                 keeps retrying. Look for \"failed to update producer quotas\" in the operator's log."
            )
        }
    };
    Some(Alert { reason: REASON, message })
}
