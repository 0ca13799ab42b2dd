//! Orders a replicated request: authorizes it, proposes it as a command and returns the application's response.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::attributes::header::{CALLER, DROPPED_HEADERS};
use decree_wire::command::Command;
use decree_wire::document::Reads;
use decree_wire::document::proxy::Proxy as Settings;
use decree_wire::level::LogCapability;
use decree_wire::record::{MAX_OWN_HEADER_BYTES, MAX_TARGET};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Version};
use tokio::sync::oneshot;

use super::authorize::{self, Decision};
use super::last_write::Issuer;
use super::pool::Destination;
use super::relay::Accepted;
use super::relayed::Relayed;
use super::{
    Proxy, caller, capture, cors, credentials, enrichments, forward, forwarded_for, reads, refusal, resume,
    rules, streamed, upgrade,
};
use crate::agent::Engine;
use crate::agent::shutdown::ProposalListener;
use crate::config::credentials::LoadedJwt;
use crate::proposal::{self, Failure, Proxied, StreamedResponse, Wait};
use crate::server::body::{BodyLimit, BufferedRequest, RequestBody};
use crate::server::enrich::{Enricher, not_enrichable};
use crate::server::listener::Client;
use crate::server::prefer;
use crate::server::problem::Problem;
use crate::server::response::respond;

/// The size of a command's headers that fits in one record together with the largest body.
const ASSURED_HEADER_BYTES: usize = 12 << 10;
/// What a record's own limit on headers must also cover, such as the ID and the trace context.
const ATTRIBUTE_BYTES: usize = 3 << 10;
const SIZE_ADVICE: &str = "raise agents[].replicate.maxBodySize (at most 16Mi), or send less data";

/// A request's [caller].
#[derive(Clone)]
struct Caller(Bytes);

impl Proxy {
    pub(super) async fn order(
        &self,
        mut parts: Parts,
        body: RequestBody,
        settings: &Settings,
        reads: Reads,
        jwt: Option<&LoadedJwt>,
    ) -> Result<Response, Problem> {
        if upgrade::is_websocket(&parts.headers) || forward::is_grpc(&parts) {
            return Err(upgrade::unsupported(
                "WebSockets and gRPC cannot be replicated; use a path that matches no rule",
            ));
        }
        target_fits(parts.uri.path_and_query().map_or(0, |target| target.as_str().len()))?;
        let accepted = self.agent.accepts(ProposalListener::Service).map_err(Problem::from);
        let mut engine = accepted.and_then(|()| self.serving());
        // The application's own check is a read, and the client's last write may be its login.
        if settings.authorize.as_ref().is_some_and(|endpoint| endpoint.url.is_none())
            && let Ok(serving) = &engine
        {
            let applied = Box::pin(reads::wait_for_writes(&self.agent, serving, &parts.headers, reads)).await;
            engine = applied.and_then(|()| self.serving());
        }
        if self.relay.takes(&parts) {
            let buffered = self.buffer(body, settings).await?;
            return Box::pin(self.relay.write(parts, buffered, Accepted::default())).await;
        }
        let engine = engine?;
        // Before the ID is looked up, so that a repeat cannot fetch an outcome without credentials.
        let verified = self.verifier.check(jwt, &parts.headers).await;
        self.agent.features().traffic.set_token_keys_trouble(self.verifier.trouble());
        let subject = match verified {
            Ok(subject) => subject,
            Err(refusal) => return Ok(cors::refusal(refusal.into_response())),
        };
        let mut identity = Vec::new();
        if let Some((jwt, subject)) = jwt.zip(subject) {
            identity.push((jwt.settings.header().to_ascii_lowercase(), subject.into_bytes().into()));
        }
        if let Some(endpoint) = &settings.authorize {
            let tls = self.agent.config_updates().borrow().credentials.authorize_tls.clone();
            let to = Destination::of(&engine);
            match self.authorizer.check(endpoint, &tls, &self.forward, &to, &parts).await? {
                Decision::Allow(headers) => identity.extend(authorize::identity(endpoint, &headers)),
                Decision::Deny(response) => return Ok(cors::refusal(response)),
            }
        }
        forwarded_for::append_forwarded_for(&mut parts);
        // The address must not be appended again if the request is forwarded after all.
        parts.extensions.remove::<Client>();
        let buffered = self.buffer(body, settings).await?;
        // The drain may have finished while the body was read. This agent would never apply a command
        // proposed now.
        self.agent.accepts(ProposalListener::Service)?;
        let mut command = capture::capture(&parts, buffered.bytes.clone(), &self.agent.deliver_headers())?;
        let capture_settings = self.agent.features().capture_settings();
        let policy = credentials::Policy { proxy: settings, capture: &capture_settings };
        let refuse =
            |names: Vec<_>| refusal::with_credentials(&self.agent, parts.method.as_str(), &parts.uri, &names);
        let dropped = policy.apply(&mut command).map_err(refuse)?;
        let caller = caller::of(&identity, &parts.headers, policy, &self.agent.features().caller_key());
        if let Some(request) = &mut command.request {
            request.headers.append(&mut identity);
            if engine.replica.log().has(LogCapability::Callers) {
                request.headers.push((CALLER.into(), caller.clone()));
            }
        }
        parts.extensions.insert(Caller(caller));
        if let Some(cancellation) = rules::cancellation(&capture_settings.rules, &parts) {
            parts.extensions.insert(cancellation);
        }
        let limit = settings.max_body();
        headers_fit(&command, limit)?;
        let selected =
            enrichments::select(&capture_settings.rules, &parts, settings.order_forms != Some(false));
        let enricher = Enricher::new(
            &self.agent,
            &self.budget,
            selected.map_err(not_enrichable)?,
            &parts.headers,
            limit,
        );
        let mut response = self.propose(engine, &parts, command, buffered, enricher, limit).await?;
        let status = response.status();
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) && !dropped.is_empty() {
            let traffic = &self.agent.features().traffic;
            traffic.denied_without_credentials(
                &parts.method,
                parts.uri.path(),
                status,
                &dropped,
                &capture_settings,
            );
            if let Ok(names) = HeaderValue::try_from(dropped.join(", ")) {
                response.headers_mut().insert(DROPPED_HEADERS, names);
            }
        }
        Ok(resume::skip_received(&parts.headers, response))
    }

    async fn buffer(&self, body: RequestBody, settings: &Settings) -> Result<BufferedRequest, Problem> {
        match body {
            RequestBody::Unread(body) => self.read_body(body, settings).await,
            RequestBody::Buffered(buffered) => Ok(buffered),
        }
    }

    /// Reads the body of a request that may become a command.
    pub(super) async fn read_body(
        &self,
        body: Body,
        settings: &Settings,
    ) -> Result<BufferedRequest, Problem> {
        self.budget.read_upload(BodyLimit { bytes: settings.max_body(), advice: SIZE_ADVICE }, body).await
    }

    /// Proposes the command. Returns its outcome, or the application's response as soon as that begins to stream.
    async fn propose(
        &self,
        engine: Arc<Engine>,
        parts: &Parts,
        command: Command,
        buffered: BufferedRequest,
        mut enricher: Option<Enricher>,
        limit: usize,
    ) -> Result<Response, Problem> {
        let wait = Wait::Applied(prefer::timeout(&parts.headers));
        let has_default_wait = prefer::has_default_wait(&parts.headers);
        let (on_stream, stream) = oneshot::channel::<StreamedResponse>();
        // With HTTP/1.0, a client cannot tell an aborted body from a complete one.
        let on_stream = (parts.version != Version::HTTP_10).then_some(on_stream);
        let committed = parts.extensions.get::<Relayed>().and_then(|relayed| relayed.committed);
        let caller = parts.extensions.get::<Caller>().map(|caller| caller.0.clone());
        let cancellation = parts.extensions.get().copied().unwrap_or_default();
        let issuer = Issuer::new(&self.agent, &engine, parts);
        let mut proposal = Box::pin(async move {
            let uses_reserve = buffered.uses_reserve;
            let mut proxied = Proxied {
                on_stream,
                committed,
                caller,
                is_retry: false,
                has_default_wait,
                uses_reserve,
                cancellation,
            };
            let enrich = enricher.as_mut().map(|enricher| enricher as _);
            let result =
                engine.proposer.propose_up_to::<Problem>(limit, command, wait, &mut proxied, enrich).await;
            (result, buffered, proxied.is_retry)
        });
        let (result, buffered, is_retry) = tokio::select! {
            biased;
            ended = &mut proposal => ended,
            Ok(stream) = stream => {
                let result = async move { proposal.await.0.map_err(proposal_problem) };
                let position = stream.head.position;
                let mut response = streamed::response(stream, result, self.budget.clone());
                if let Some(issuer) = &issuer {
                    issuer.add_streamed_token(response.headers_mut(), position);
                }
                return Ok(response);
            }
        };
        let unfinished = result.as_ref().err().and_then(|failure| unfinished(failure, is_retry));
        if let Some(accepted) = unfinished
            && self.relay.takes(parts)
        {
            return Box::pin(self.relay.write(parts.clone(), buffered, accepted)).await;
        }
        let applied = result.map_err(proposal_problem)?;
        let position = applied.position;
        let mut response = respond(applied);
        if let Some(issuer) = &issuer {
            issuer.add_token(response.headers_mut(), position);
        }
        let response = if parts.method == Method::HEAD { without_length(response) } else { response };
        self.budget.reserve_response(response).await
    }
}

/// How far a proposal got, if an active agent could finish it.
fn unfinished(failure: &Failure<Problem>, is_retry: bool) -> Option<Accepted> {
    let Failure::Proposal(error) = failure else { return None };
    let (id, position) = match error {
        proposal::Error::NotApplied { id, position, .. } => (Some(id.clone()), Some(*position)),
        proposal::Error::NotOrdered { id, .. } => (Some(id.clone()), None),
        proposal::Error::NotFollowing(_) | proposal::Error::Draining => (None, None),
        _ => return None,
    };
    Some(Accepted { id, position, is_retry })
}

/// Maps every case of a replica that is not applying to 503, so that the client retries and reaches another
/// pod behind the Service.
fn proposal_problem(failure: Failure<Problem>) -> Problem {
    match failure {
        Failure::Proposal(proposal::Error::NotFollowing(trouble)) => Problem::from_trouble(&trouble),
        failure => failure.into(),
    }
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

/// Checks the size of the headers stored in the command. They may use the room that its body and target leave.
fn headers_fit(command: &Command, max_body: usize) -> Result<(), Problem> {
    let target = command.request.as_ref().map_or(0, |request| request.target.len());
    let beside_target = (MAX_OWN_HEADER_BYTES - ATTRIBUTE_BYTES).saturating_sub(target);
    let beside_body = ASSURED_HEADER_BYTES + max_body.saturating_sub(command.payload.len());
    let limit = beside_target.min(beside_body).max(ASSURED_HEADER_BYTES);
    let headers = command.request.iter().flat_map(|request| &request.headers);
    let size: usize = headers.map(|(name, value)| name.len() + value.len()).sum();
    if size <= limit {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        "headers-too-large",
        "the headers are too large",
        format!("the stored headers of this request are limited to {limit} bytes in total"),
    ))
}
