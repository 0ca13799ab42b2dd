//! Sends the application's request to an upstream, within a span.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use decree_wire::attributes::TRACEPARENT;
use decree_wire::hook::route::{Prefix, Routes, is_same_origin};
use decree_wire::hook::{
    ACCEPT_STREAM_HEADER, ANY_UPSTREAM, DETACHED_HEADER, ERROR_HEADER, ORIGIN_HEADER, PROXY_HEADER,
    QUIET_HEADER, ROUTES_HEADER, STREAM_HEADER, TASK_HEADER, TIMEOUT_HEADER,
};
use decree_wire::proposal::trace_context;
use decree_wire::shown::truncate;
use http::{HeaderMap, HeaderValue, StatusCode, Uri};
use opentelemetry::trace::SpanKind;
use url::Url;

use super::location;
use crate::agent::Agent;
use crate::server::hop_by_hop;
use crate::server::problem::Problem;
use crate::upstream::{CallOptions, ClientTimeouts, Error};

/// An upstream's name, a path and query below its URL, and what the hook says about the call.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub(super) agent: Agent,
    pub(super) name: String,
    pub(super) target: String,
    /// The origin that the application named, if the hook has routed the call.
    pub(super) origin: Option<String>,
    /// Set from generator 8, if a command makes the call.
    pub(super) task: Option<String>,
    pub(super) is_detached: bool,
    pub(super) accepts_stream: bool,
    pub(super) options: CallOptions,
    /// Each process makes this call for itself, so a backtest does too.
    pub(super) is_exempt: bool,
}

impl Destination {
    /// Removes the hook's headers from the request's `headers`.
    pub(super) fn new(agent: Agent, name: &str, target: &str, headers: &mut HeaderMap) -> Self {
        headers.remove(ROUTES_HEADER);
        let mut take = |name| Some(String::from_utf8_lossy(headers.remove(name)?.as_bytes()).into_owned());
        let origin = take(ORIGIN_HEADER);
        let task = take(TASK_HEADER);
        let options = CallOptions {
            is_routed: origin.is_some(),
            is_from_command: task.is_some() && origin.is_some(),
            is_borrowed: name == ANY_UPSTREAM,
            timeouts: ClientTimeouts::parse(&take(TIMEOUT_HEADER).unwrap_or_default()),
            proxy: take(PROXY_HEADER),
        };
        Self {
            agent,
            name: name.into(),
            target: target.into(),
            origin,
            task,
            is_detached: take(DETACHED_HEADER).is_some(),
            accepts_stream: take(ACCEPT_STREAM_HEADER).is_some(),
            options,
            is_exempt: false,
        }
    }

    /// How messages name the service.
    pub(super) fn service(&self) -> String {
        match &self.origin {
            Some(origin) if self.name == ANY_UPSTREAM => truncate(origin),
            _ => format!("upstream {}", truncate(&self.name)),
        }
    }

    /// The path and query that the application named, with the prefix that its route has removed.
    pub(super) fn whole_target(&self, routes: &Routes) -> String {
        let route = routes.get(&self.name).filter(|_| self.origin.is_some());
        let prefix = route.and_then(|prefix| prefix.parse::<Prefix>().ok());
        format!("{}{}", prefix.as_ref().map_or("", Prefix::path), self.target)
    }

    /// Whether the spec names the service, by a route or by an upstream's `url`.
    pub(super) fn is_declared(&self) -> bool {
        self.name != ANY_UPSTREAM || self.resolve().is_ok_and(|(name, _)| name != ANY_UPSTREAM)
    }

    /// The upstream whose settings apply, and the URL.
    pub(super) fn resolve(&self) -> Result<(String, Uri), Error> {
        if self.name != ANY_UPSTREAM {
            return Ok((self.name.clone(), self.url()?));
        }
        let upstreams = &self.agent.features().upstreams;
        let invalid = || Error::BadRequest("the URL is invalid");
        let origin: Prefix =
            self.origin.as_ref().and_then(|origin| origin.parse().ok()).ok_or_else(invalid)?;
        if self.agent.features().is_backtest() && !self.is_exempt {
            return Ok((origin.label(), upstreams.url(&origin.label(), &self.target)?));
        }
        let text = format!("{}{}", origin.origin(), self.target);
        let url = Url::parse(&text).map_err(|_| invalid())?;
        let configured = upstreams.base_urls();
        let name = match location::find(&configured, ANY_UPSTREAM, &url) {
            Some((name, Some(_))) => name,
            _ => ANY_UPSTREAM,
        };
        Ok((name.to_owned(), text.parse().map_err(|_| invalid())?))
    }

    /// The name by which `decree replay --upstream` lets a call without a route reach a stand-in.
    pub(super) fn stand_in(&self) -> Option<String> {
        let origin = self
            .origin
            .as_ref()
            .filter(|_| self.name == ANY_UPSTREAM && self.agent.features().is_backtest())?;
        Some(origin.parse::<Prefix>().ok()?.label())
    }

    /// Fails if a routed call would take the application's credentials to an origin that it did not name. The routes are
    /// in the log and the URL is in the configuration, so the two can disagree.
    pub(super) fn url(&self) -> Result<Uri, Error> {
        let url = self.agent.features().upstreams.url(&self.name, &self.target)?;
        if let Some(origin) = &self.origin
            && !is_same_origin(origin, &url.to_string())
            && !self.is_stand_in()
        {
            return Err(Error::Failed(format!(
                "the application called {}, but the upstream's url has another origin; give url and matchUrl the same \
                 scheme, host and port",
                truncate(origin)
            )));
        }
        Ok(url)
    }

    /// Whether a flag of `decree dev` or `decree replay` has chosen the upstream's URL. A backtest has no other URLs.
    fn is_stand_in(&self) -> bool {
        let features = self.agent.features();
        features.is_backtest() || features.document().stand_ins.contains(&self.name)
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, Error> {
        let (name, url) = self.resolve()?;
        self.send_to(&name, url, request).await
    }

    /// Sends a call that is not recorded.
    pub(super) async fn forward(&self, request: Request) -> Response {
        self.send(request).await.unwrap_or_else(|error| self.error_response(&error))
    }

    /// Sends one request of the call. After a redirect, `name` may be another upstream.
    pub(super) async fn send_to(
        &self,
        name: &str,
        url: Uri,
        mut request: Request,
    ) -> Result<Response, Error> {
        let features = self.agent.features();
        if features.is_backtest() && !self.is_exempt {
            let budget = features.calls.get().and_then(|calls| calls.backtest());
            let budget = budget.ok_or_else(|| Error::Failed("the backtest has not started".into()))?;
            budget.take().map_err(|error| Error::Failed(error.to_string()))?;
        }
        let (parent, trace_state) = trace_context(request.headers());
        let mut span =
            features.tracing.start("upstream", SpanKind::Client, parent.as_deref(), trace_state.as_deref());
        if let Some(span) = &mut span {
            span.set("decree.upstream", || name.to_owned());
            let parent = HeaderValue::try_from(span.traceparent());
            request
                .headers_mut()
                .extend(parent.map(|parent| (http::HeaderName::from_static(TRACEPARENT), parent)));
        }
        let result = features.upstreams.send_to(name, url, request, &self.options).await;
        if let Some(span) = span {
            span.end_with_response(result.as_ref().map(|response| response.status().as_u16()));
        }
        let mut response = result?;
        hop_by_hop::strip(response.headers_mut());
        // The hook acts on these.
        for header in [STREAM_HEADER, QUIET_HEADER, ERROR_HEADER] {
            response.headers_mut().remove(header);
        }
        Ok(response)
    }

    /// Where the application alone would have got an exception, the hook raises one in place of this response.
    pub(super) fn error_response(&self, error: &Error) -> Response {
        let detail = format!("{} {error}", self.service());
        let kind = match error {
            Error::Expired(_) => Some("timeout"),
            Error::Timeout(_) if self.name == ANY_UPSTREAM => Some("timeout"),
            Error::Failed(_) if self.name == ANY_UPSTREAM => Some("connect"),
            _ => None,
        };
        let text = kind
            .map(|kind| format!("{kind} {detail}").replace(|character| !matches!(character, ' '..='~'), "?"));
        let mut response = Self::problem(error, detail).into_response();
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            response.headers_mut().insert(ERROR_HEADER, value);
        }
        response
    }

    fn problem(error: &Error, detail: String) -> Problem {
        match error {
            Error::Unknown => Problem::not_found(detail),
            Error::BadRequest(_) => Problem::bad_request(detail),
            Error::Busy(_) => Problem::over_quota(detail),
            Error::Open { retry_after } => Problem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "circuit-open",
                "the circuit breaker is open",
                detail,
            )
            .retry_in(*retry_after),
            Error::Timeout(_) | Error::Expired(_) => Problem::new(
                StatusCode::GATEWAY_TIMEOUT,
                "upstream-timeout",
                "the upstream timed out",
                detail,
            ),
            Error::Failed(_) => {
                Problem::new(StatusCode::BAD_GATEWAY, "upstream-failed", "the upstream failed", detail)
            }
        }
    }
}
