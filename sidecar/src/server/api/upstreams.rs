//! `/v1/upstreams/{name}/...`: proxies any request to a configured upstream, through its circuit breaker.

use axum::extract::{Request, State};
use axum::response::Response;
use decree_wire::attributes::TRACEPARENT;
use decree_wire::proposal::trace_context;
use decree_wire::shown::truncate;
use http::{HeaderValue, StatusCode};
use opentelemetry::trace::SpanKind;

use super::state::ApiState;
use crate::server::hop_by_hop;
use crate::server::problem::Problem;
use crate::upstream::Error;

const PREFIX: &str = "/v1/upstreams/";

pub(super) async fn call(State(state): State<ApiState>, mut request: Request) -> Result<Response, Problem> {
    // Split the raw target, so that the upstream receives the caller's percent-encoding unchanged.
    let uri = request.uri().clone();
    let rest =
        uri.path_and_query().and_then(|target| target.as_str().strip_prefix(PREFIX)).unwrap_or_default();
    let (name, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    hop_by_hop::strip(request.headers_mut());

    let features = state.agent.features();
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
    let result = features.upstreams.send(name, target, request).await;
    if let Some(span) = span {
        span.end_with_response(result.as_ref().map(|response| response.status().as_u16()));
    }
    let mut response = result.map_err(|error| problem(name, &error))?;
    hop_by_hop::strip(response.headers_mut());
    Ok(response)
}

fn problem(name: &str, error: &Error) -> Problem {
    let detail = format!("upstream {} {error}", truncate(name));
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
        Error::Timeout(_) => {
            Problem::new(StatusCode::GATEWAY_TIMEOUT, "upstream-timeout", "the upstream timed out", detail)
        }
        Error::Failed(_) => {
            Problem::new(StatusCode::BAD_GATEWAY, "upstream-failed", "the upstream failed", detail)
        }
    }
}
