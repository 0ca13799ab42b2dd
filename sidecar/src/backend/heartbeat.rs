//! The interface through which a backend carries heartbeats to the operator.

use std::fmt;

use async_trait::async_trait;
use decree_wire::heartbeat::Heartbeat;

/// A destination for heartbeats.
///
/// A call must return within a few seconds and must not wait for earlier heartbeats.
#[async_trait]
pub trait Publish: Send + Sync + fmt::Debug {
    /// Publishes one heartbeat. The error is a user-facing message.
    async fn publish(&self, heartbeat: &Heartbeat) -> Result<(), String>;

    /// See [`Heartbeat::isolated`].
    fn is_isolated(&self) -> bool {
        false
    }
}
