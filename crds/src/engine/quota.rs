//! `spec.quota`: rate limits for each agent's proposals.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Rate limits for each agent's proposals. An agent may burst by one second's worth, and responds 429 beyond
/// that.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Quota {
    /// Commands per second. Minimum: 1. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub commands_per_second: Option<i32>,
    /// Bytes of payload and headers per second, for example `5Mi`. With the Kafka backend, the operator also
    /// sets this as each agent's producer quota on the brokers. Minimum: 1Ki. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<Quantity>,
}
