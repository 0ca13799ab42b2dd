//! `spec.events`: the outcomes of commands, as events on a Kafka topic.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Writes the outcome of each command to a Kafka topic, exactly once for each class and in log order.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("(has(self.topic) ? self.topic : '') == (has(oldSelf.topic) ? oldSelf.topic : '')")
        .message("events.topic cannot be changed, because events could be repeated or lost meanwhile. Remove spec.events, wait for the agents to see that, and add it again.")
)]
pub struct Events {
    /// Name of the events topic on the brokers in `spec.kafka`, at most 241 characters. The operator creates
    /// it, and a second topic with the suffix `.cursors`. Cannot be changed while `events` is set. Default:
    /// `decree.NAMESPACE.NAME.events`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 241), pattern(r"^[a-zA-Z0-9._-]+$"))]
    pub topic: Option<String>,
}
