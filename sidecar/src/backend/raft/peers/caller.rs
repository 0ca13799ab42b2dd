//! Authorization on the peer port. Each route is restricted either to the engine's agents or to the operator.

use std::fmt;
use std::net::SocketAddr;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use decree_wire::identity::{Operator, Peer};
use http::StatusCode;

use super::rejection::{Reason, Refusal, Refusals};

/// A caller authenticated by its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Caller {
    /// An agent of the engine.
    Peer(Peer),
    /// The cluster's operator.
    Operator(Operator),
}

impl Caller {
    /// The calling agent, or `None` for the operator.
    pub fn peer(&self) -> Option<&Peer> {
        match self {
            Self::Peer(peer) => Some(peer),
            Self::Operator(_) => None,
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Peer(peer) => peer.fmt(f),
            Self::Operator(operator) => operator.fmt(f),
        }
    }
}

/// The caller's remote address, stored as a request extension.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remote(pub(super) SocketAddr);

/// Merges the agent routes and the operator routes. A caller that uses the other kind's routes gets 403 and
/// is counted.
pub fn routes(peers: Router, operator: Router, refusals: &Refusals) -> Router {
    let for_peers = from_fn_with_state((refusals.clone(), false), admit);
    let for_operator = from_fn_with_state((refusals.clone(), true), admit);
    peers.route_layer(for_peers).merge(operator.route_layer(for_operator))
}

async fn admit(
    State((refusals, operator)): State<(Refusals, bool)>,

    Extension(Remote(remote)): Extension<Remote>,
    request: Request,
    next: Next,
) -> Response {
    let caller = request.extensions().get::<Caller>();
    if caller.is_some_and(|caller| matches!(caller, Caller::Operator(_)) == operator) {
        return next.run(request).await;
    }
    let allowed = if operator { "the operator" } else { "agents" };
    let message = format!("only {allowed} may call {}", request.uri().path());
    let claimed = caller.map(Caller::to_string);
    refusals.record(remote, &Refusal { reason: Reason::Forbidden, claimed, message: message.clone() });
    (StatusCode::FORBIDDEN, message).into_response()
}
