//! Carries Raft RPCs over the peer transport, encoded with postcard and versioned by URL path.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::IntoResponse;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use decree_wire::identity::Peer;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::rpc::{Error, ProposeResult, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::peers::client::{PeerClient, PeerStream};
use crate::backend::raft::peers::framing::Frame;
use crate::backend::raft::peers::segments::Segments;
use crate::backend::raft::peers::{self, Target, server};
use crate::backend::raft::types::{Member, MemberId};

/// The path prefix. The encoding has no field names, so any change to a message type needs a new version.
const VERSION: &str = "/raft/v1";
/// The path of a stream of [`RpcEnvelope`]s and [`StreamResponse`]s.
const STREAM_PATH: &str = "/streams/raft/v1";

/// A [`RaftTransport`] implementation that uses pooled peer connections.
#[derive(Clone, Debug)]
pub struct PeerTransport(PeerClient);

impl PeerTransport {
    /// Wraps a peer client.
    pub fn new(peers: PeerClient) -> Self {
        Self(peers)
    }
}

#[async_trait]
impl RaftTransport for PeerTransport {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let path = [VERSION, "/", envelope.question.kind()].concat();
        let body = frame(&envelope)?.into_message();
        let proposed = match envelope.question {
            RpcRequest::Propose(records) => Some(records.len()),
            _ => None,
        };
        match (self.0.exchange(&target(to), &path, body, limit).await, proposed) {
            (Err(peers::Error::Refused { status: 429, .. }), Some(count)) => {
                Ok(RpcResponse::Propose(vec![ProposeResult::Full; count]))
            }
            (response, _) => decode_response(&response.map_err(error)?),
        }
    }

    async fn open_stream(&self, _: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        let opened = self.0.open_stream(&target(to), STREAM_PATH, limit).await;
        let stream = opened.inspect_err(|error| tracing::debug!(%error, "cannot open a stream")).ok()?;
        Some(Box::new(stream))
    }
}

#[async_trait]
impl RpcStream for PeerStream {
    fn send(&mut self, envelope: RpcEnvelope) -> Result<(), Error> {
        self.send_frame(frame(&envelope)?).map_err(Error::NoAnswer)
    }

    async fn receive(&mut self) -> Result<RpcResponse, Error> {
        match decode_response(&self.next_message().await.map_err(Error::NoAnswer)?)? {
            StreamResponse::Answered(response) => Ok(response),
            StreamResponse::Refused(why) => Err(Error::Refused(why)),
            StreamResponse::Failed(why) => Err(Error::NoAnswer(why)),
        }
    }

    fn is_current(&self) -> bool {
        self.has_current_connection()
    }
}

/// The response to one message of a stream, which has no HTTP status of its own.
#[derive(Debug, Serialize, Deserialize)]
enum StreamResponse {
    Answered(RpcResponse),
    /// The request had no effect.
    Refused(String),
    Failed(String),
}

fn target(member: &Member) -> Target {
    Target { pod: member.agent.clone(), address: member.address.clone() }
}

fn frame(envelope: &RpcEnvelope) -> Result<Segments, Error> {
    Segments::frame(envelope, envelope.question.records()).map_err(|error| Error::NotSent(error.to_string()))
}

/// Takes the message, so that it is not kept beside its decoded copy.
fn decode_request(message: Bytes) -> Result<RpcEnvelope, String> {
    postcard::from_bytes(&message).map_err(|error| format!("decode the request: {error}"))
}

fn encode(message: &impl Serialize) -> postcard::Result<Bytes> {
    Frame::encode(message).map(Frame::into_message)
}

fn decode_response<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(bytes).map_err(|error| Error::NoAnswer(format!("decode the response: {error}")))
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
    Router::new()
        .route(&format!("{VERSION}/{{kind}}"), post(handle))
        .route(STREAM_PATH, post(handle_stream))
        .with_state(service)
}

/// Passes each message to the service as if it were a request, so that it gets the same checks.
async fn handle_stream(
    State(service): State<Arc<dyn RpcService>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Result<Body, StatusCode> {
    let pod: Arc<str> = peer.pod.into();
    let body = server::stream::respond(request, move |message| {
        let service = service.clone();
        let pod = pod.clone();
        async move {
            let response = match decode_request(message) {
                Ok(envelope) => service.answer(&pod, envelope).await,
                Err(why) => Err(Error::Refused(why)),
            };
            let response = match response {
                Ok(response) => StreamResponse::Answered(response),
                Err(Error::Refused(why)) => StreamResponse::Refused(why),
                Err(Error::NotSent(why) | Error::NoAnswer(why)) => StreamResponse::Failed(why),
            };
            Frame::encode(&response).map_err(|error| format!("encode the response: {error}"))
        }
    });
    body.ok_or(StatusCode::BAD_REQUEST)
}

async fn handle(
    State(service): State<Arc<dyn RpcService>>,
    request: Request,
) -> Result<Bytes, impl IntoResponse> {
    let refused = |text: String| (StatusCode::BAD_REQUEST, text);
    let (head, body) = request.into_parts();
    let peer = head.extensions.get::<Peer>().ok_or_else(|| refused("the caller is not an agent".into()))?;
    let body = to_bytes(body, peers::MAX_BODY_BYTES).await.map_err(|error| refused(error.to_string()))?;
    let envelope = decode_request(body).map_err(refused)?;
    match service.answer(&peer.pod, envelope).await {
        Ok(response) => encode(&response)
            .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("encode the response: {error}"))),
        Err(Error::Refused(why)) => Err((StatusCode::CONFLICT, why)),
        Err(error @ (Error::NotSent(_) | Error::NoAnswer(_))) => {
            Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use openraft::EntryPayload;

    use super::*;
    use crate::backend::raft::types::{AppendRequest, CommittedLeaderId, Entry, LogId, Proposal, Vote};

    #[test]
    fn appends_and_proposals_share_their_records_and_keep_their_encoding() {
        let records = [1 << 20, 200, 2 << 10].map(|length| Bytes::from(vec![7; length]));
        let entries = (0..).zip(records.clone()).map(|(index, record)| Entry {
            log_id: LogId::new(CommittedLeaderId::new(1), index),
            payload: EntryPayload::Normal(Proposal { log_time: 0, record }),
        });
        let vote = Vote::new_committed(1, 1);
        let append =
            AppendRequest { vote, prev_log_id: None, entries: entries.collect(), leader_commit: None };
        let propose = RpcRequest::Propose(records.to_vec());
        assert_eq!(format!("{VERSION}/{}", propose.kind()), peers::PROPOSE_PATH);
        for question in [RpcRequest::Append(append), propose] {
            let envelope = RpcEnvelope { incarnation: "i".into(), from: 1, to: 2, question };
            let mut message = frame(&envelope).unwrap().into_message();
            let mut sent = Vec::new();
            let mut copied = 0;
            while message.has_remaining() {
                let chunk = message.chunk();
                if !records.iter().any(|record| record.as_ptr() == chunk.as_ptr()) {
                    copied += chunk.len();
                }
                sent.extend_from_slice(chunk);
                message.advance(chunk.len());
            }
            assert!(sent == encode(&envelope).unwrap());
            assert!(copied < 300, "{copied} bytes were copied");
        }
    }

    /// If this fails, keep the old encoding or add a new path.
    #[test]
    fn the_responses_of_a_stream_keep_their_encoding() {
        assert_eq!(encode(&StreamResponse::Answered(RpcResponse::Head(Some(7)))).unwrap(), [0, 5, 1, 7][..]);
        assert_eq!(encode(&StreamResponse::Refused("a".into())).unwrap(), [1, 1, b'a'][..]);
        assert_eq!(encode(&StreamResponse::Failed("a".into())).unwrap(), [2, 1, b'a'][..]);
    }
}
