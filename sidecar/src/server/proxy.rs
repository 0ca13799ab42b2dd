//! The replicating HTTP proxy (port 7072). Requests that match a rule go through the log, unless it exempts them. Other
//! writes are refused, and reads are forwarded directly to the application. A retired agent forwards both kinds to an active one.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::attributes::header::{ID, IDEMPOTENCY_KEY};
use decree_wire::document::proxy::Proxy as Settings;
use decree_wire::document::snapshots::Source;
use decree_wire::document::{Mode, Reads, Rule};
use decree_wire::heartbeat::Trouble;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};

use crate::agent::readiness;
use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Engine};
use crate::app::http::hook::report::is_refusal;
use crate::server::body::{BodyBudget, RequestBody};
use crate::server::file_budget::FileBudget;
use crate::server::header_names::{is_same_header, remove_if};
use crate::server::prefer;
use crate::server::problem::Problem;

mod authorize;
mod caller;
mod capture;
mod cookies;
mod cors;
mod credentials;
mod enrichments;
mod exceptions;
mod forward;
mod forwarded_for;
mod json_field;
mod jwt;
mod last_write;
mod order;
mod pool;
mod read_clock;
mod reads;
mod refusal;
mod relay;
pub(crate) mod relay_check;
mod relayed;
mod resume;
mod rules;
mod streamed;
mod upgrade;

use authorize::Authorizer;
use cors::{Cors, CrossOrigin};
use exceptions::Verdict;
use forward::Forwarder;
#[doc(hidden)]
pub use jwt::KeySet;
use pool::Destination;
use relay::Relay;
use upgrade::Tunnels;

/// Connection limit of the proxy port, unless the open file limit is low.
pub const CONNECTIONS: usize = FileBudget::FULL.connections;

#[derive(Debug)]
struct Proxy {
    agent: Agent,
    budget: BodyBudget,
    forward: Forwarder,
    authorizer: Authorizer,
    verifier: jwt::Verifier,
    tunnels: Tunnels,
    relay: Relay,
    cors: Cors,
}

/// Builds the router that handles every request on the proxy port.
pub fn router(agent: Agent, budget: BodyBudget) -> Router {
    let files = FileBudget::of_process();
    let relay = Relay::new(agent.clone());
    Router::new().fallback(handle).with_state(Arc::new(Proxy {
        agent,
        budget,
        forward: Forwarder::new(files),
        authorizer: Authorizer::default(),
        verifier: jwt::Verifier::default(),
        tunnels: Tunnels::new(files.tunnels),
        relay,
        cors: Cors::default(),
    }))
}

/// The SDKs of model providers retry a 504 unless this header forbids it. Without an ID, that is a second command.
fn discourage_retry(response: &mut Response) {
    if response.status() != StatusCode::GATEWAY_TIMEOUT {
        return;
    }
    // The problem may be another agent's, to which this one has forwarded the request.
    let is_problem =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|media| media == "application/problem+json");
    if is_problem && response.headers().contains_key(ID) {
        response.headers_mut().entry("x-should-retry").or_insert(HeaderValue::from_static("false"));
    }
}

async fn handle(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    // For a forwarded request: whether this agent was in service on arrival. That may change either way meanwhile.
    let was_in_service = request.headers().contains_key(relayed::HEADER).then(|| proxy.is_in_service());
    let cross_origin = CrossOrigin::of(&request);
    let has_id = [IDEMPOTENCY_KEY, "ce-id"].iter().any(|name| request.headers().contains_key(*name));
    let result = proxy.route(request).await;
    let refused = result.is_err();
    let mut response = result.unwrap_or_else(Problem::into_response);
    if !has_id {
        discourage_retry(&mut response);
    }
    let is_in_service =
        || was_in_service == Some(true) && proxy.is_in_service() && !proxy.agent.application_exited();
    if refused && was_in_service.is_some() && relayed::should_retry(response.status(), is_in_service()) {
        response.headers_mut().insert(relayed::HEADER, HeaderValue::from_static("retry"));
    }
    if let Some(request) = &cross_origin {
        if refused || cors::is_refusal(&response) {
            let to = proxy.preflight_destination(request);
            Box::pin(proxy.cors.allow(request, response.headers_mut(), &proxy.forward, to)).await;
        } else {
            proxy.cors.observe(request, response.headers());
        }
    }
    // Close the connection after a 503, so that the client's retry can reach another pod behind the Service.
    // Also close it during shutdown, because open connections outlive the removal of the pod's endpoint.
    let is_shutting_down =
        proxy.agent.phase() != Phase::Running && response.status() != StatusCode::SWITCHING_PROTOCOLS;
    if is_shutting_down || refused && response.status() == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Rejects requests that have no path to match.
fn supported(request: &Request) -> Result<(), Problem> {
    if request.method() == Method::CONNECT {
        return Err(upgrade::unsupported("the proxy forwards requests only to its application"));
    }
    if !request.uri().path().starts_with('/') {
        return Err(Problem::bad_request("the request target must be a path"));
    }
    Ok(())
}

impl Proxy {
    async fn route(&self, mut request: Request) -> Result<Response, Problem> {
        if let Some(conflict) = self.agent.member().and_then(|member| member.conflict()) {
            return Err(Problem::from_trouble(&conflict));
        }
        // Open connections outlive the removal of the pod's endpoint.
        if let Some(trouble) = self.agent.withdrawn()
            && (request.headers().contains_key(relayed::HEADER) || !self.agent.relays_until_resync())
        {
            return Err(Problem::from_trouble(&trouble));
        }
        if let Some(header) = request.headers_mut().remove(relayed::HEADER) {
            Box::pin(relayed::admit(&self.agent, header, &mut request)).await?;
        }
        let waiting = |why| Trouble { reason: "WaitingForDocument".into(), message: why };
        // Read under one lock, so that a switch between an endpoint and JWTs leaves no request unchecked.
        let (document, jwt) = {
            let updates = self.agent.config_updates();
            let state = updates.borrow();
            (state.current.clone(), self.agent.features().jwt())
        };
        // Borrowed from the shared configuration, because a copy costs several allocations for each rule.
        let name = self.agent.pod().class.as_deref();
        let Some((document, class)) =
            document.as_ref().and_then(|document| Some((document, document.class(name)?)))
        else {
            let why = self
                .agent
                .class()
                .err()
                .unwrap_or_else(|| "the configuration has just changed; try again".into());
            return Err(Problem::from_trouble(&waiting(why)));
        };
        let (rules, reads) = match &class.mode {
            Mode::Replicate { rules, reads } => {
                (&rules[..], reads::of_class(&self.agent, document, &class.name, *reads))
            }
            // The class no longer has replication rules, so a forwarded write would change only this pod.
            Mode::Apply { .. } if self.agent.pod().replicates() => match request.method().is_safe() {
                true => (&[][..], Reads::default()),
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
        // Also if this engine sets no such cookie, because another one on the same host name may.
        last_write::move_cookies_to_header(request.headers_mut());
        if let Some(endpoint) = &class.proxy.authorize {
            authorize::remove_identity(endpoint, request.headers_mut());
        }
        if let Some(jwt) = &jwt {
            remove_if(request.headers_mut(), |sent| is_same_header(sent, jwt.settings.header()));
        }
        let method = request.method();
        let uri = request.uri();
        let headers = request.headers();
        // Most requests are reads, which need none of these settings.
        let capture = (!method.is_safe() || rules::overrides_method(uri, headers))
            .then(|| self.agent.features().capture_settings());
        let passing =
            capture.as_ref().and_then(|capture| rules::passing(&capture.pass_through, method, uri, headers));
        let is_specific =
            |rule: &&Rule| passing.is_none_or(|passing| rule.path_prefix.len() >= passing.path_prefix.len());
        let matches = rules::matches(rules.iter().filter(is_specific), method, uri, headers);
        let is_form =
            class.proxy.order_forms != Some(false) && rules::matches_as_form(rules, method, uri, headers);
        let unmatched = match &capture {
            Some(capture) if !matches && !is_form && passing.is_none() => {
                rules::unmatched_write(rules, &capture.enrichment_paths, method, uri, headers)
            }
            _ => None,
        };
        if matches || is_form {
            let (parts, body) = request.into_parts();
            // A form's body could override its method, so it is never exempt.
            let (is_exempt, body) = match is_form {
                true => (false, RequestBody::Unread(body)),
                false => self.check_exceptions(&parts, body, rules, &class.proxy).await?,
            };
            if !is_exempt {
                // Boxed, so that reads do not allocate and copy this large future.
                return Box::pin(self.order(parts, body, &class.proxy, reads, jwt.as_deref())).await;
            }
            request = Request::from_parts(parts, body.into_body());
        }
        if !request.method().is_safe() && self.loads_state(&class.name, &request) {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "reserved-path",
                "this path is reserved",
                "it is the class's snapshot.http.load endpoint, and the request would change only one replica",
            ));
        }
        if let Some(method) = unmatched {
            return Err(refusal::without_rule(&self.agent, &method, request.uri()));
        }
        self.forward_request(request, reads).await
    }

    fn is_in_service(&self) -> bool {
        self.agent.phase() == Phase::Running
            && self.agent.withdrawn().is_none()
            && self.agent.engine().is_some_and(|engine| require_serving(&engine).is_ok())
    }

    /// Where the sidecar may send a preflight request of its own: only where it would forward a client's.
    fn preflight_destination(&self, request: &CrossOrigin) -> Option<Destination> {
        let document = self.agent.document()?;
        let class = document.class(self.agent.pod().class.as_deref())?;
        let Mode::Replicate { rules, .. } = &class.mode else { return None };
        if rules::matches(rules, &Method::OPTIONS, &request.path()?, &HeaderMap::new()) {
            return None;
        }
        let engine = self.serving().ok()?;
        destination(&engine).ok()
    }

    /// Returns whether a request that matches a rule is exempt. Reads its body if that decides.
    async fn check_exceptions(
        &self,
        parts: &Parts,
        body: Body,
        rules: &[Rule],
        settings: &Settings,
    ) -> Result<(bool, RequestBody), Problem> {
        let capture_settings = self.agent.features().capture_settings();
        Ok(match exceptions::check(rules, &capture_settings, parts) {
            Verdict::Ordered => (false, RequestBody::Unread(body)),
            Verdict::Exempt => (true, RequestBody::Unread(body)),
            Verdict::DependsOnBody(check) => {
                let buffered = Box::pin(self.read_body(body, settings)).await?;
                (check.is_exempt(&buffered.bytes), RequestBody::Buffered(buffered))
            }
        })
    }

    fn loads_state(&self, class: &str, request: &Request) -> bool {
        let document = self.agent.document();
        let source =
            document.as_ref().and_then(|document| document.features.snapshots.as_ref()?.sources.get(class));
        matches!(source, Some(Source::Http { load, .. }) if rules::may_reach(load, request.uri()))
    }

    async fn forward_request(&self, request: Request, reads: Reads) -> Result<Response, Problem> {
        let (mut parts, body) = request.into_parts();
        let reads = reads::read_mode(&parts.headers, reads)?;
        let engine = self.agent.require_engine()?;
        let before = rebuilds(&engine);
        let mut prefix = None;
        let is_current = if let Err(problem) = require_serving(&engine) {
            Err(problem)
        } else if reads == Reads::Barrier {
            let passed =
                Box::pin(engine.barriers.wait_for_read(&parts, prefer::timeout(&parts.headers))).await;
            passed.map(|guard| prefix = guard).map_err(Problem::from)
        } else {
            reads::wait_for_writes(&self.agent, &engine, &parts.headers, reads).await
        };
        // Only now, because the application may have restarted during the wait.
        let to = is_current.and_then(|()| destination(&engine));
        let tunnel = self.tunnels.reserve(&mut parts)?;
        if self.relay.takes(&parts) {
            drop(prefix);
            let mut response = Box::pin(self.relay.pass(parts, body, &self.budget)).await?;
            if let Some(tunnel) = tunnel {
                // The active agent closes it when it stops serving.
                tunnel.open(&mut response, || true);
            }
            return Ok(response);
        }
        let mut to = to?;
        to.guard = read_clock::header(&engine.replica, &to, &parts.headers).or(to.guard);
        let pending_request = engine.replica.track_pass_through();
        let mut response = match self.forward.send(&to, parts, body).await {
            Ok(response) => response,
            // The replica knows better why a connection failed.
            Err(problem) if problem.status() == StatusCode::SERVICE_UNAVAILABLE => {
                return require_known_instance(&engine).and(Err(problem));
            }
            Err(problem) => return Err(problem),
        };
        pending_request.responded();
        if to.guard.is_some() && is_refusal(response.headers()) {
            engine.replica.suspect_worker();
            return Err(Problem::unavailable(
                "the request reached a worker process that lacks the state; try again",
            ));
        }
        // A body may never end, and would keep commands from overlapping.
        drop(prefix);
        // The connection was not verified, or the instance's state has come into doubt since.
        if !to.instance.as_ref().is_some_and(|instance| engine.replica.is_recorded_instance(instance)) {
            engine.replica.responder_known().map_err(|trouble| Problem::from_trouble(&trouble))?;
        }
        if rebuilds(&engine) != before {
            return Err(Problem::unavailable("the application was rebuilt during the request; try again"));
        }
        if let Some(tunnel) = tunnel {
            // A weak reference, so that an open tunnel does not keep the journal open.
            let engine = Arc::downgrade(&engine);
            let is_serving = move |engine: Arc<Engine>| {
                rebuilds(&engine) == before
                    && engine.replica.with_progress(readiness::serving_blocker).is_none()
            };
            tunnel.open(&mut response, move || engine.upgrade().is_some_and(is_serving));
        }
        Ok(response)
    }

    /// Returns the engine if the application's state is known and current enough to serve requests.
    fn serving(&self) -> Result<Arc<Engine>, Problem> {
        let engine = self.agent.require_engine()?;
        require_serving(&engine)?;
        engine.replica.application_recently_known().map_err(|trouble| Problem::from_trouble(&trouble))?;
        Ok(engine)
    }
}

fn require_serving(engine: &Engine) -> Result<(), Problem> {
    let blocker = engine.replica.with_progress(readiness::serving_blocker);
    blocker.map_or(Ok(()), |trouble| Err(Problem::from_trouble(&trouble)))
}

/// Where to forward a request. Checks the listening socket now, unless the pool does so for each connection or
/// it does not matter yet.
fn destination(engine: &Engine) -> Result<Destination, Problem> {
    let to = Destination::of(engine);
    if to.instance.is_none() && !engine.replica.accepts_any_instance() {
        require_known_instance(engine)?;
    }
    Ok(to)
}

fn rebuilds(engine: &Engine) -> u64 {
    engine.replica.with_progress(|progress| progress.tally.rebuilds)
}

fn require_known_instance(engine: &Engine) -> Result<(), Problem> {
    engine.replica.application_known().map_err(|trouble| Problem::from_trouble(&trouble))
}
