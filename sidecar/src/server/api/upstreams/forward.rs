//! Sends the application's request to an upstream, within a span.

use axum::extract::Request;
use axum::response::Response;
use decree_wire::attributes::TRACEPARENT;
use decree_wire::hook::route::is_same_origin;
use decree_wire::hook::{ACCEPT_STREAM_HEADER, ORIGIN_HEADER, ROUTES_HEADER, STREAM_HEADER};
use decree_wire::proposal::trace_context;
use decree_wire::shown::truncate;
use http::{HeaderValue, StatusCode, Uri};
use opentelemetry::trace::SpanKind;

use crate::agent::Agent;
use crate::server::hop_by_hop;
use crate::server::problem::Problem;
use crate::upstream::Error;

/// An upstream's name, and a path and query below its URL.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) agent: Agent,
    pub(super) name: String,
    pub(super) target: String,
    /// The origin that the application named, if the hook has routed the call.
    pub(super) origin: Option<String>,
}

impl Destination {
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
        self.send_to(&self.name, self.url()?, request).await
    }

    /// Sends one request of the call. After a redirect, `name` may be another upstream.
    pub(super) async fn send_to(
        &self,
        name: &str,
        url: Uri,
        mut request: Request,
    ) -> Result<Response, Error> {
        let features = self.agent.features();
        if features.is_backtest() {
            let budget = features.calls.get().and_then(|calls| calls.backtest());
            let budget = budget.ok_or_else(|| Error::Failed("the backtest has not started".into()))?;
            budget.take().map_err(|error| Error::Failed(error.to_string()))?;
        }
        for header in [ORIGIN_HEADER, ROUTES_HEADER, ACCEPT_STREAM_HEADER] {
            request.headers_mut().remove(header);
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
        let result = features.upstreams.send_to(name, url, request).await;
        if let Some(span) = span {
            span.end_with_response(result.as_ref().map(|response| response.status().as_u16()));
        }
        let mut response = result?;
        hop_by_hop::strip(response.headers_mut());
        // The hook relies on the framing that this header promises.
        response.headers_mut().remove(STREAM_HEADER);
        Ok(response)
    }

    pub(super) fn problem(&self, error: &Error) -> Problem {
        let detail = format!("upstream {} {error}", truncate(&self.name));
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
            Error::Timeout(_) => Problem::new(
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
