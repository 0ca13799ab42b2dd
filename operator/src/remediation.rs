//! Remediation for running agents: eviction planning, disruption budgets, network isolation and warnings.
//!
//! | Input | Module | Result |
//! | --- | --- | --- |
//! | pods, heartbeats | [`evict`], [`backoff`] | The next pod to evict, and what blocks the others |
//! | heartbeats | [`poison`] | Commands that crash the application in successive pods |
//! | heartbeats | `lag`, `slow_pods` | Agents to restart because they do not keep up with the log |
//! | pods, heartbeats, workloads | `rollout` | Evictions of inactive agents, which let a rollout finish |
//! | pods | [`uninjected`] | Labeled pods without a sidecar |
//! | budgets | [`protection`] | PodDisruptionBudgets to apply or delete |
//! | policies | `isolation` | NetworkPolicies to apply or delete |
//! | the group | [`crate::backend::raft::disruption`] | How many agents may be unavailable at once |
//! | Services | [`bypass`] | Services that bypass the log |
//! | pods, heartbeats | [`outdated`] | Pods that need a restart to pick up a change |
//! | heartbeats | [`volumes`] | Log volumes that are full or nearly full |
//! | heartbeats | [`mirror_stalls`] | Stalled ingest or publishing |
//! | consumer groups | [`crate::backend::kafka::consumer_groups`] | Consumer groups of deleted pods |
//!
//! None of these modules does I/O. The engine reconciler supplies the inputs and acts on the results.

pub mod backoff;
pub mod bypass;
pub mod detector;
pub(crate) mod divergence;
pub mod evict;
pub mod history;
pub(crate) mod isolation;
pub(crate) mod lag;
pub mod mirror_stalls;
pub mod outdated;
pub mod poison;
pub mod protection;
pub(crate) mod rollout;
mod slow_pods;
pub mod uninjected;
pub mod volumes;
