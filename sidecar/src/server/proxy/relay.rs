//! Forwards the requests of a retired agent, or of a withdrawn one that waits for a resync, to the proxy of an active one.
//!
//! A write always travels with an ID, so it can be sent to one agent after another. Once it may be in the log, the client
//! gets its result or a 504, and never a refusal.

use std::collections::HashMap;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use decree_wire::attributes::header::{COMMAND, DUPLICATE, LAST_WRITE, POSITION, READ};
use decree_wire::position::Position;
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::relayed::{self, Relayed};
use super::{capture, forward, pool};
use crate::agent::Agent;
use crate::proposal::{self, MAX_PAYLOAD};
use crate::server::body::{BodyBudget, BufferedRequest, RequestBody};
use crate::server::prefer;
use crate::server::problem::Problem;
use crate::server::response::encode_id;
use crate::util::https::describe;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle time before TCP keep-alive probes start, and their interval. They detect a failed node.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// The pause after every known agent has failed.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What this agent did with a write before it retired.
#[derive(Debug, Default)]
pub(super) struct Accepted {
    /// Set if the command may be in the log.
    pub(super) id: Option<String>,
    pub(super) position: Option<Position>,
    /// An earlier request had put it there.
    pub(super) is_retry: bool,
}

/// A request on its way to an active agent.
struct Outgoing {
    parts: Parts,
    /// `None` once a body that is not buffered has been sent.
    body: Option<RequestBody>,
    is_ordered: bool,
    committed: Option<Position>,
    /// The request may have taken effect.
    in_doubt: bool,
}

/// Why an attempt produced nothing for the client.
enum Failure {
    Retry(String),
    Final(String),
}

/// The HTTP client for the other agents.
#[derive(Debug)]
pub(super) struct Relay {
    agent: Agent,
    http1: Client<HttpConnector, Body>,
    /// For gRPC.
    http2: Client<HttpConnector, Body>,
    /// When each of the known addresses last failed.
    failed: Mutex<HashMap<String, Instant>>,
}

impl Relay {
    pub(super) fn new(agent: Agent) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEP_ALIVE));
        tcp.set_keepalive_interval(Some(KEEP_ALIVE));
        tcp.set_nodelay(true);
        let http2 = Client::builder(TokioExecutor::new()).http2_only(true).build(tcp.clone());
        Self { agent, http1: pool::http1_builder().build(tcp), http2, failed: Mutex::default() }
    }

    /// Whether the request must be forwarded. Each hop but the first leads to a later activation, which rules out loops.
    ///
    /// This becomes true before the replica refuses anything, so ask after the replica.
    pub(super) fn takes(&self, parts: &Parts) -> bool {
        let forwarded_to = parts.extensions.get::<Relayed>().map(|relayed| relayed.activation);
        self.agent.features().handover.relays_to() > forwarded_to
            || forwarded_to.is_none() && self.agent.relays_until_resync()
    }

    /// Forwards a request that is not ordered. One with a long or streamed body gets a single attempt.
    pub(super) async fn pass(
        &self,
        parts: Parts,
        body: Body,
        budget: &BodyBudget,
    ) -> Result<Response, Problem> {
        let body = match body.size_hint().exact().or(body.is_end_stream().then_some(0)) {
            Some(size) if size <= MAX_PAYLOAD as u64 => RequestBody::Buffered(budget.read(body).await?),
            _ => RequestBody::Unread(body),
        };
        let mut request =
            Outgoing { parts, body: Some(body), is_ordered: false, committed: None, in_doubt: false };
        let result = self.send(&mut request).await;
        result.map_err(|why| match request.in_doubt {
            true => forward::broke_off(&why),
            false => no_active_agent(&why),
        })
    }

    /// Forwards a request that is ordered.
    pub(super) async fn write(
        &self,
        mut parts: Parts,
        body: BufferedRequest,
        accepted: Accepted,
    ) -> Result<Response, Problem> {
        let pending = self.agent.features().handover.relayed_writes.token();
        let client_id = capture::capture(&parts, body.bytes.clone(), &HeaderMap::new())?.id;
        let committed = accepted.position.or_else(|| parts.extensions.get::<Relayed>()?.committed);
        let is_generated = client_id.is_none();
        let in_doubt = accepted.id.is_some() || committed.is_some();
        let id = client_id.or(accepted.id).unwrap_or_else(proposal::generate_id);
        capture::strip_hop_by_hop(&mut parts.headers);
        if is_generated && let Some(id) = encode_id(&id) {
            parts.headers.insert("ce-id", id);
        }
        let body = Some(RequestBody::Buffered(body));
        let mut request = Outgoing { parts, body, is_ordered: true, committed, in_doubt };
        let result = self.send(&mut request).await;
        let mut response = result.map_err(|why| match committed {
            Some(position) => Problem::from(proposal::Error::NotApplied { id, position, why }),
            None if request.in_doubt => Problem::from(proposal::Error::NotOrdered { id, why }),
            None => no_active_agent(&why),
        })?;
        if is_generated {
            response.headers_mut().remove(DUPLICATE);
        } else if accepted.is_retry {
            response.headers_mut().insert(DUPLICATE, HeaderValue::from_static("true"));
        }
        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &pending;
                frame
            }))
        }))
    }

    /// Tries the active agents for as long as the client waits. The error describes the last failure.
    async fn send(&self, request: &mut Outgoing) -> Result<Response, String> {
        let deadline = Instant::now() + prefer::timeout(&request.parts.headers);
        let mut why = "no active agent is known".to_owned();
        loop {
            for address in self.addresses() {
                let failure = match Box::pin(self.attempt(&address, request)).await {
                    Ok(response) => return Ok(response),
                    Err(failure) => failure,
                };
                let (Failure::Retry(cause) | Failure::Final(cause)) = &failure;
                why = format!("forwarding to {address} failed: {cause}");
                self.failed.lock().insert(address, Instant::now());
                if matches!(failure, Failure::Final(_))
                    || request.body.is_none()
                    || Instant::now() >= deadline
                {
                    return Err(why);
                }
            }
            self.agent.features().handover.roll_call_needed.notify_one();
            sleep(RETRY_DELAY).await;
            // An agent that has become active again sends the requests that it held to itself.
            let has_target = self.takes(&request.parts) || self.agent.features().handover.is_active();
            if Instant::now() >= deadline || !has_target {
                return Err(why);
            }
        }
    }

    /// The addresses of the active agents. Those that failed most recently come last.
    fn addresses(&self) -> Vec<String> {
        let handover = self.agent.features().handover.get();
        let mut addresses = handover.map(|handover| handover.active_addresses()).unwrap_or_default();
        let mut failed = self.failed.lock();
        failed.retain(|address, _| addresses.contains(address));
        addresses.sort_by_key(|address| failed.get(address).copied());
        addresses
    }

    async fn attempt(&self, address: &str, request: &mut Outgoing) -> Result<Response, Failure> {
        let client = if forward::is_grpc(&request.parts) { &self.http2 } else { &self.http1 };
        let message = self
            .message(address, request)
            .ok_or_else(|| Failure::Retry("it is not a valid target".into()))?;
        let response = match forward::exchange(client, message).await {
            Some(Ok(response)) => response,
            Some(Err(error)) if error.is_connect() => return Err(Failure::Retry(describe(&error))),
            Some(Err(error)) => return Err(request.interrupted(describe(&error))),
            None => return Err(request.interrupted("there was no response".into())),
        };
        request.check(response.status(), response.headers())?;
        Ok(response.map(Body::new))
    }

    fn message(&self, address: &str, request: &mut Outgoing) -> Option<http::Request<Body>> {
        let authority: Authority = address.parse().ok()?;
        let class = relayed::class_of(&self.agent)?;
        let activation = self.agent.features().handover.with_view(|view| view.revisions.active.number)?;
        let header = Relayed { class, activation, committed: request.committed }.encode()?;
        let body = match &request.body {
            Some(RequestBody::Buffered(buffered)) => Body::from(buffered.bytes.clone()),
            _ => request.body.take()?.into_body(),
        };
        let mut message = forward::request(&authority, request.parts.clone(), body).ok()?;
        message.headers_mut().insert(relayed::HEADER, header);
        for name in [READ, COMMAND] {
            if let Some(value) = request.parts.headers.get(name) {
                message.headers_mut().insert(name, value.clone());
            }
        }
        for token in request.parts.headers.get_all(LAST_WRITE) {
            message.headers_mut().append(LAST_WRITE, token.clone());
        }
        // The active agent does not stream an outcome to such a client.
        if request.parts.version == Version::HTTP_10 {
            *message.version_mut() = Version::HTTP_10;
        }
        Some(message)
    }
}

impl Outgoing {
    /// Records that the request was sent, and got no response.
    fn interrupted(&mut self, why: String) -> Failure {
        self.in_doubt = true;
        if self.is_ordered || self.parts.method.is_safe() { Failure::Retry(why) } else { Failure::Final(why) }
    }

    /// Fails unless the client should get the response with this head.
    fn check(&mut self, status: StatusCode, headers: &HeaderMap) -> Result<(), Failure> {
        let why = || format!("it responded with status {}", status.as_u16());
        if headers.contains_key(relayed::HEADER) {
            return Err(match status {
                StatusCode::GATEWAY_TIMEOUT => self.interrupted(why()),
                _ => Failure::Retry(why()),
            });
        }
        if !self.is_ordered || !self.in_doubt || headers.contains_key(POSITION) {
            Ok(())
        } else if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            Err(Failure::Retry(why()))
        } else {
            Err(Failure::Final(why()))
        }
    }
}

fn no_active_agent(why: &str) -> Problem {
    Problem::unavailable(format!("this agent is retired or withdrawn, and {why}; try again"))
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    /// What becomes of a POST after each of these responses, given as a status and one header.
    fn verdicts(is_ordered: bool, responses: &[(u16, &'static str)]) -> Vec<&'static str> {
        let parts = http::Request::post("/").body(()).unwrap().into_parts().0;
        let mut request = Outgoing { parts, body: None, is_ordered, committed: None, in_doubt: false };
        let verdicts = responses.iter().map(|&(status, header)| {
            let headers =
                HeaderMap::from_iter([(HeaderName::from_static(header), HeaderValue::from_static("1"))]);
            match request.check(StatusCode::from_u16(status).unwrap(), &headers) {
                Ok(()) => "return",
                Err(Failure::Retry(_)) => "retry",
                Err(Failure::Final(_)) => "fail",
            }
        });
        verdicts.collect()
    }

    #[test]
    fn a_write_that_may_be_in_the_log_is_never_reported_as_refused() {
        assert_eq!(verdicts(true, &[(503, relayed::HEADER), (403, "date")]), ["retry", "return"]);
        assert_eq!(
            verdicts(true, &[(504, relayed::HEADER), (429, "date"), (403, "date")]),
            ["retry", "retry", "fail"]
        );
        assert_eq!(verdicts(true, &[(504, relayed::HEADER), (500, POSITION)]), ["retry", "return"]);
    }

    #[test]
    fn an_unordered_post_is_repeated_only_if_the_sidecar_refused_it() {
        assert_eq!(verdicts(false, &[(503, relayed::HEADER), (503, "date")]), ["retry", "return"]);
        assert_eq!(verdicts(false, &[(504, relayed::HEADER)]), ["fail"]);
    }
}
