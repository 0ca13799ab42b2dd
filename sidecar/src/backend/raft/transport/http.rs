//! Carries Raft RPCs over the peer transport, encoded with postcard and versioned by URL path.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use axum::routing::post;
use decree_wire::identity::Peer;
use http::StatusCode;
use postcard::ser_flavors::Size;
use serde::Serialize;

use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcResponse};
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::peers::{self, Target};
use crate::backend::raft::types::Member;

/// The path prefix. The encoding has no field names, so any change to a message type needs a new version.
const VERSION: &str = "/raft/v1";

/// A [`RaftTransport`] implementation that uses pooled peer connections.
#[derive(Clone, Debug)]
pub struct PeerTransport(PeerClient);

impl PeerTransport {
    /// Wraps a peer client.
    #[must_use]
    pub fn new(peers: PeerClient) -> Self {
        Self(peers)
    }
}

#[async_trait]
impl RaftTransport for PeerTransport {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let path = [VERSION, "/", envelope.question.kind()].concat();
        let body = encode(&envelope).map_err(|error| Error::NotSent(error.to_string()))?;
        let target = Target { pod: to.agent.clone(), address: to.address.clone() };
        let response = self.0.call(&target, &path, body.into(), limit).await.map_err(error)?;
        postcard::from_bytes(&response)
            .map_err(|error| Error::NoAnswer(format!("decode the response: {error}")))
    }
}

/// Measures the message first, because a growing buffer would copy its entries several times.
fn encode(message: &impl Serialize) -> postcard::Result<Vec<u8>> {
    let size = postcard::serialize_with_flavor(message, Size::default())?;
    postcard::to_extend(message, Vec::with_capacity(size))
}

fn error(error: peers::Error) -> Error {
    let text = error.to_string();
    match error {
        peers::Error::NotSent { .. } => Error::NotSent(text),
        peers::Error::NoAnswer { .. } => Error::NoAnswer(text),
        // After a server error, the request may have partly taken effect.
        peers::Error::Refused { status, .. } if status >= 500 => Error::NoAnswer(text),
        peers::Error::Refused { .. } => Error::Refused(text),
    }
}

/// The server side of Raft RPCs.
#[async_trait]
pub trait RpcService: Send + Sync {
    /// Handles an RPC from the agent in `pod`. [`Error::Refused`] guarantees that the request has no effect.
    async fn answer(&self, pod: &str, envelope: RpcEnvelope) -> Result<RpcResponse, Error>;
}

/// Returns the routes for Raft RPCs.
pub fn router(service: Arc<dyn RpcService>) -> Router {
    Router::new().route(&format!("{VERSION}/{{kind}}"), post(handle)).with_state(service)
}

async fn handle(
    State(service): State<Arc<dyn RpcService>>,
    request: Request,
) -> Result<Vec<u8>, impl IntoResponse> {
    let refused = |text: String| (StatusCode::BAD_REQUEST, text);
    let (head, body) = request.into_parts();
    let peer = head.extensions.get::<Peer>().ok_or_else(|| refused("the caller is not an agent".into()))?;
    let body = to_bytes(body, peers::MAX_BODY_BYTES).await.map_err(|error| refused(error.to_string()))?;
    let envelope =
        postcard::from_bytes(&body).map_err(|error| refused(format!("decode the request: {error}")))?;
    match service.answer(&peer.pod, envelope).await {
        Ok(response) => encode(&response)
            .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("encode the response: {error}"))),
        Err(Error::Refused(why)) => Err((StatusCode::CONFLICT, why)),
        Err(error @ (Error::NotSent(_) | Error::NoAnswer(_))) => {
            Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    }
}
