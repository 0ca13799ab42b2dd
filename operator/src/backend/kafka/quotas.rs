//! Broker-side producer quotas, one for each agent's client ID.
//!
//! The operator changes only the quotas of the pods in `status.brokerQuotaPods`, and records a pod there
//! before it sets the quota. A prefix match would not do: an engine with the same name on another Kubernetes
//! cluster can share the brokers, and its client IDs have the same prefix.

pub(crate) mod plan;
pub(crate) mod sync;
pub(crate) mod warning;
