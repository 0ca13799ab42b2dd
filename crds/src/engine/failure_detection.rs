//! `spec.failureDetection`: agent heartbeats and the eviction limit.

use std::time;

use kube::KubeSchema;
use kube::core::Duration;
use serde::{Deserialize, Serialize};

/// Agent heartbeat settings and the limit on concurrent evictions.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailureDetection {
    /// Interval between the heartbeats in which each sidecar reports its state and position. Range: 100ms to
    /// 1m. Default: 1s.
    #[serde(default = "default_heartbeat")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('100ms') && duration(self) <= duration('1m')")
        .message("failureDetection.heartbeat must use the units ms, s, m or h, and be from 100ms to 1m, for example 1s"))]
    pub heartbeat: Duration,
    /// Number of consecutive missed heartbeats after which an agent is marked suspect. Range: 2 to 100.
    /// Default: 3.
    #[serde(default = "default_suspect_after")]
    #[schemars(range(min = 2, max = 100))]
    pub suspect_after: i32,
    /// Limits evictions of agents that need a new pod.
    #[serde(default)]
    pub restart: Restart,
    /// An agent whose lag is above this value is not ready while at least half of its class keeps up. The
    /// operator evicts it if the lag is not shrinking. Range: 1s to 24h, or 0s to turn both off. Default: 5s
    /// with `spec.snapshots`, otherwise off. See docs/concepts.md#readiness-on-lag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && (duration(self) == duration('0s') || (duration(self) >= duration('1s') && duration(self) <= duration('24h')))")
        .message("failureDetection.maxLag must use the units ms, s, m or h, and be from 1s to 24h, or 0s to turn off restarts for lag"))]
    pub max_lag: Option<Duration>,
}

/// The disruption budget for evicting agents that need a new pod.
#[derive(KubeSchema, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restart {
    /// Maximum number of unavailable agents per class. The operator delays an agent's eviction while this
    /// many other agents of the class are not ready, for any reason. Range: 1 to 100. Default: 1.
    #[serde(default = "default_max_unavailable")]
    #[schemars(range(min = 1, max = 100))]
    pub max_unavailable: i32,
}

fn default_max_unavailable() -> i32 {
    1
}

impl Default for Restart {
    fn default() -> Self {
        Self { max_unavailable: default_max_unavailable() }
    }
}

fn default_heartbeat() -> Duration {
    time::Duration::from_secs(1).into()
}

fn default_suspect_after() -> i32 {
    3
}

impl Default for FailureDetection {
    fn default() -> Self {
        Self {
            heartbeat: default_heartbeat(),
            suspect_after: default_suspect_after(),
            restart: Restart::default(),
            max_lag: None,
        }
    }
}
