//! Recorded calls from a simulated application.

use std::sync::Arc;

use bytes::Bytes;
use decree_wire::position::Position;

use crate::features::calls::{self, Calls};
use crate::protocol::calls::message::{RecordedResponse, RequestHash};

/// A sidecar's endpoint for recorded calls.
#[derive(Clone, Debug)]
pub struct RecordedUpstreams(pub(super) Arc<Calls>);

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The sidecar will rebuild the application.
    Trimmed,
    Other(String),
}

impl RecordedUpstreams {
    /// Returns the status and body for a `request` of the command at `position`. `upstream` is polled only if this
    /// agent makes the call.
    ///
    /// # Errors
    /// If the call is not recorded.
    pub async fn call(
        &self,
        position: Position,
        name: &str,
        request: &[u8],
        upstream: impl Future<Output = (u16, Bytes)>,
    ) -> Result<(u16, Bytes), CallError> {
        let mark = position.to_string();
        let command = self
            .0
            .command(name, Some(mark.as_bytes()))
            .ok_or_else(|| CallError::Other("was passed through".into()))?;
        let upstream = async {
            let (status, body) = upstream.await;
            RecordedResponse { status, headers: Vec::new(), body }
        };
        match self.0.call(&command, RequestHash::of(name, "POST", "/", request), |_| upstream).await {
            Ok(response) => Ok((response.status, response.body)),
            Err(calls::Error::Trimmed) => Err(CallError::Trimmed),
            Err(error) => Err(CallError::Other(error.to_string())),
        }
    }
}
