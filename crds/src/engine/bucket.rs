//! The bucket that an engine's spec names.

use super::DecisionEngine;

impl DecisionEngine {
    /// Whether the snapshots are in a bucket that all agents share, and not on each member's volume.
    #[must_use]
    pub fn has_bucket(&self) -> bool {
        self.spec.snapshots.as_ref().is_some_and(|snapshots| snapshots.s3.is_some())
    }
}
