//! The interface through which a backend carries heartbeats to the operator.

use std::fmt;

use async_trait::async_trait;
use decree_wire::heartbeat::Heartbeat;
use decree_wire::record::{Record, json_event};

const EVENT_TYPE: &str = "dev.decree.heartbeat";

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

/// Encodes a heartbeat as a CloudEvent, for a heartbeats topic.
pub(super) fn to_record(heartbeat: &Heartbeat) -> Result<Record, String> {
    let value =
        serde_json::to_vec(heartbeat).map_err(|error| format!("cannot encode the heartbeat: {error}"))?;
    let source = format!("/decree/agent/{}", heartbeat.pod);
    Ok(Record {
        value: Some(value.into()),
        headers: json_event(EVENT_TYPE, &source, &uuid::Uuid::now_v7().to_string()),
    })
}
