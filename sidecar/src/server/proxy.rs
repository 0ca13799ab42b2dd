//! The replicating HTTP proxy (port 7072). Requests that match a rule go through the log. All others are
//! forwarded directly to the application.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::command::Command;
use decree_wire::document::snapshots::Source;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::heartbeat::Trouble;
use decree_wire::record::MAX_TARGET;
use http::{HeaderValue, Method, StatusCode, header};

use crate::agent::readiness;
use crate::agent::shutdown::{Phase, ProposalListener};
use crate::agent::{Agent, Engine};
use crate::proposal::{self, DEFAULT_WAIT, Wait};
use crate::server::body::BodyBudget;
use crate::server::prefer;
use crate::server::problem::Problem;
use crate::server::response::respond;

mod capture;
mod forward;
mod forwarded_for;
mod reads;
mod rules;

use forward::Forwarder;

/// Connection limit of the proxy port.
pub const CONNECTIONS: usize = 768;
/// Maximum size of a command's headers. Together with the largest body they must fit in one record.
const MAX_HEADERS: usize = 12 << 10;

#[derive(Clone, Debug)]
struct Proxy {
    agent: Agent,
    intake: BodyBudget,
    forward: Forwarder,
}

/// Builds the router that handles every request on the proxy port.
pub fn router(agent: Agent, intake: BodyBudget) -> Router {
    Router::new().fallback(handle).with_state(Proxy { agent, intake, forward: Forwarder::default() })
}

async fn handle(State(proxy): State<Proxy>, request: Request) -> Response {
    let answer = proxy.answer(request).await;
    let refused = answer.is_err();
    let mut response = answer.unwrap_or_else(Problem::into_response);
    // Close the connection after a 503, so that the client's retry can reach another pod behind the Service.
    // Also close it during shutdown, because open connections outlive the removal of the pod's endpoint.
    let ending = proxy.agent.phase() != Phase::Running;
    if ending || refused && response.status() == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Rejects requests that a request-response proxy cannot carry. Offers to upgrade to h2c or TLS are ignored,
/// since clients continue without them (RFC 9110 §7.8). A WebSocket has no such fallback.
fn supported(request: &Request) -> Result<(), Problem> {
    let offers = request.headers().get_all(header::UPGRADE).iter().filter_map(|value| value.to_str().ok());
    let websocket = |offer: &str| offer.trim().eq_ignore_ascii_case("websocket");
    if request.method() == Method::CONNECT || offers.flat_map(|offer| offer.split(',')).any(websocket) {
        return Err(Problem::new(
            StatusCode::NOT_IMPLEMENTED,
            "upgrade-not-supported",
            "connection upgrades are not supported",
            "HTTP replication supports only plain requests; use the application's own port for other protocols",
        ));
    }
    if !request.uri().path().starts_with('/') {
        return Err(Problem::bad_request("the request target must be a path"));
    }
    Ok(())
}

fn replicated(rules: &[Rule], request: &Request) -> bool {
    rules::matches(rules, request.method(), request.uri(), request.headers())
}

impl Proxy {
    async fn answer(&self, request: Request) -> Result<Response, Problem> {
        let waiting = |why| Trouble { reason: "WaitingForDocument".into(), message: why };
        let class = self.agent.class().map_err(|why| Problem::troubled(&waiting(why)))?;
        let (rules, reads) = match class.mode {
            Mode::Replicate { rules, reads } => (rules, reads),
            // The class no longer has replication rules, so a forwarded write would change only this pod.
            Mode::Apply { .. } if self.agent.pod().replicates() => match request.method().is_safe() {
                true => (Vec::new(), Reads::default()),
                false => {
                    return Err(Problem::unavailable(
                        "the class was switched from replicate to apply after this pod was created; recreate the pod",
                    ));
                }
            },
            Mode::Apply { .. } => {
                return Err(Problem::not_found(
                    "HTTP replication is not enabled for this class; send commands to POST /v1/commands on the \
                     local API, or set agents[].replicate",
                ));
            }
        };
        supported(&request)?;
        if replicated(&rules, &request) {
            return self.order(request).await;
        }
        if !request.method().is_safe() && self.loads_state(&class.name, &request) {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "reserved-path",
                "this path is reserved",
                "it is the class's snapshot.http.load endpoint, and the request would change only one replica",
            ));
        }
        self.pass(request, reads).await
    }

    fn loads_state(&self, class: &str, request: &Request) -> bool {
        let document = self.agent.document();
        let source =
            document.as_ref().and_then(|document| document.features.snapshots.as_ref()?.sources.get(class));
        matches!(source, Some(Source::Http { load, .. }) if rules::may_reach(load, request.uri()))
    }

    async fn order(&self, request: Request) -> Result<Response, Problem> {
        self.agent.accepts(ProposalListener::Service)?;
        let engine = self.serving()?;
        let (mut parts, body) = request.into_parts();
        forwarded_for::append_forwarded_for(&mut parts);
        target_fits(parts.uri.path_and_query().map_or(0, |target| target.as_str().len()))?;
        let taken = self.intake.read(body).await?;
        // The drain may have finished while the body was read. This agent would never apply a command
        // proposed now.
        self.agent.accepts(ProposalListener::Service)?;
        let command = capture::capture(&parts, taken.bytes.clone(), &self.agent.deliver_headers())?;
        headers_fit(&command)?;
        let (Wait::Applied(limit) | Wait::Ordered(limit)) = prefer::wait(&parts.headers);
        let answer = engine.proposer.propose(command, Wait::Applied(limit.max(DEFAULT_WAIT))).await;
        let answer = answer.map_err(proposal_problem)?;
        let response = respond(answer);
        let response = if parts.method == Method::HEAD { without_length(response) } else { response };
        self.intake.hold(response).await
    }

    async fn pass(&self, request: Request, reads: Reads) -> Result<Response, Problem> {
        let (parts, body) = request.into_parts();
        let reads = reads::read_mode(&parts.headers, reads)?;
        let rebuilds = |engine: &Engine| engine.replica.progress().borrow().tally.rebuilds;
        let before = rebuilds(&*self.agent.engine_now()?);
        let engine = self.serving()?;
        if reads == Reads::Barrier {
            engine.barriers.pass(DEFAULT_WAIT).await?;
            // The application may have restarted during the wait.
            require_known_instance(&engine)?;
        }
        let asks = engine.replica.asks();
        let response = self.forward.send(engine.port, parts, body).await?;
        asks.answered();
        // Check again after the exchange, to confirm that the response came from the known application
        // instance.
        engine.replica.answerer_known().map_err(|trouble| Problem::troubled(&trouble))?;
        if rebuilds(&engine) != before {
            return Err(Problem::unavailable("the application was rebuilt during the request; try again"));
        }
        Ok(response.map(Body::new))
    }

    /// Returns the engine if the application's state is known and current enough to serve requests.
    fn serving(&self) -> Result<Arc<Engine>, Problem> {
        let engine = self.agent.engine_now()?;
        if let Some(trouble) = readiness::serving_blocker(&engine.replica.progress().borrow()) {
            return Err(Problem::troubled(&trouble));
        }
        require_known_instance(&engine)?;
        Ok(engine)
    }
}

/// Maps every case of a replica that is not applying to 503, so that the client retries and reaches another
/// pod behind the Service.
fn proposal_problem(error: proposal::Error) -> Problem {
    match error {
        proposal::Error::NotFollowing(trouble) => Problem::troubled(&trouble),
        error => error.into(),
    }
}

fn require_known_instance(engine: &Engine) -> Result<(), Problem> {
    engine.replica.application_known().map_err(|trouble| Problem::troubled(&trouble))
}

/// Omits `Content-Length` from a response to HEAD. It should give the length of the GET body, which outcomes
/// do not record, and 0 would be wrong.
fn without_length(response: Response) -> Response {
    response.map(|body| Body::from_stream(body.into_data_stream()))
}

fn target_fits(size: usize) -> Result<(), Problem> {
    if size <= MAX_TARGET {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::URI_TOO_LONG,
        "target-too-long",
        "path and query are too long",
        format!("the path and query of a replicated request are limited to {MAX_TARGET} bytes in total"),
    ))
}

/// Checks the size of the headers stored in the command. Cookies, which can be large, are not stored.
fn headers_fit(command: &Command) -> Result<(), Problem> {
    let headers = command.request.iter().flat_map(|request| &request.headers);
    let size: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
    if size <= MAX_HEADERS {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        "headers-too-large",
        "the headers are too large",
        format!("the headers of a replicated request are limited to {MAX_HEADERS} bytes in total"),
    ))
}
