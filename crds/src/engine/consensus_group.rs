//! `spec.consensusGroup`: the reference that selects the Raft backend.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Reference to the `ConsensusGroup` that orders an engine's commands.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsensusGroupRef {
    /// Name of a ConsensusGroup in the engine's namespace. A group serves only one engine.
    #[schemars(length(min = 1, max = 40), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
}
