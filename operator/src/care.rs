//! Remediation for running agents: eviction planning, disruption budgets, network isolation and warnings.
//!
//! | Input | Module | Result |
//! | --- | --- | --- |
//! | pods, heartbeats | [`evict`], [`backoff`] | The next pod to evict, and what blocks the others |
//! | heartbeats | [`poison`] | Commands that crash the application in successive pods |
//! | pods | [`bare`] | Labeled pods without a sidecar |
//! | budgets, policies | [`guard`] | PodDisruptionBudgets and NetworkPolicies to apply or delete |
//! | the group | [`spared`] | How many agents may be unavailable at once |
//! | Services | [`bypass`] | Services that bypass the log |
//! | pods, heartbeats | [`outdated`] | Pods that need a restart to pick up a change |
//! | heartbeats | [`volumes`] | Log volumes that are full or nearly full |
//! | heartbeats | [`mirrors`] | Stalled ingest or publishing |
//! | consumer groups | [`groups`] | Consumer groups of deleted pods |
//!
//! None of these modules does I/O. The engine reconciler supplies the inputs and acts on the results.

pub mod backoff;
pub mod bare;
pub mod bypass;
pub mod evict;
pub mod groups;
pub mod guard;
pub mod memory;
pub mod mirrors;
pub mod outdated;
pub mod pods;
pub mod poison;
pub mod spared;
pub mod volumes;
