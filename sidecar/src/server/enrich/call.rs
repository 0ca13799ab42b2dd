//! Sends a client's body to an upstream, and reads the JSON value in its response.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use decree_wire::attributes::{TRACEPARENT, TRACESTATE};
use decree_wire::command::Command;
use http::{HeaderValue, Method, Request, StatusCode, header};
use opentelemetry::trace::SpanKind;
use serde_json::value::RawValue;

use crate::agent::Agent;
use crate::server::body::{BodyBudget, BodyLimit, BufferedRequest};
use crate::upstream;
use crate::util::decompress::decompress;

/// Why a call produced no value. Each message continues the phrase "upstream NAME".
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Send(#[from] upstream::Error),
    #[error("responded with status {}", .0.as_u16())]
    Status(StatusCode),
    #[error("sent a response that is not JSON: {0}")]
    NotJson(#[from] serde_json::Error),
    #[error("sent a response that cannot be decompressed: {0}")]
    Encoding(std::io::Error),
    #[error("sent a response of more than {0} bytes")]
    TooLarge(usize),
    #[error("did not finish its response")]
    Incomplete,
    #[error("sent a response while too many bytes were buffered; try again in a moment")]
    OverBudget,
}

impl Error {
    /// When to try again, if the cause is known to pass.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Send(upstream::Error::Open { retry_after }) => Some(*retry_after),
            // An upstream is unknown only while a new configuration is being applied.
            Self::Send(upstream::Error::Busy(_) | upstream::Error::Unknown) | Self::OverBudget => {
                Some(Duration::ZERO)
            }
            _ => None,
        }
    }
}

/// What all calls for one command have in common.
#[derive(Debug)]
pub(super) struct Caller<'a> {
    pub(super) agent: &'a Agent,
    pub(super) budget: &'a BodyBudget,
    /// The limit on a response's size.
    pub(super) limit: usize,
    /// Whether a large response waits for space.
    pub(super) may_wait: bool,
    /// Supplies the trace context. None of the client's other headers is sent.
    pub(super) command: &'a Command,
    pub(super) body: Bytes,
}

impl Caller<'_> {
    /// Returns the response's body, which is one JSON value without surrounding whitespace.
    pub(super) async fn call(&self, name: &str, target: &str) -> Result<BufferedRequest, Error> {
        let features = self.agent.features();
        let parent = self.command.traceparent.as_deref();
        let state = self.command.tracestate.as_deref();
        let mut span = features.tracing.start("enrich", SpanKind::Client, parent, state);
        if let Some(span) = &mut span {
            span.set("decree.upstream", || name.to_owned());
        }
        let traceparent = span.as_ref().map(|span| span.traceparent());
        let mut request = self.request(traceparent.as_deref().or(parent), state);
        let result = async {
            let upstream = features.upstreams.add_headers(name, request.headers_mut())?;
            self.read(upstream.send_with_retries(target, request).await?).await
        }
        .await;
        if let (Some(span), Err(error)) = (&mut span, &result) {
            span.fail(error);
        }
        result
    }

    fn request(&self, traceparent: Option<&str>, tracestate: Option<&str>) -> Request<Bytes> {
        let mut request = Request::new(self.body.clone());
        *request.method_mut() = Method::POST;
        let headers = request.headers_mut();
        for name in [header::CONTENT_TYPE, header::ACCEPT] {
            headers.insert(name, HeaderValue::from_static("application/json"));
        }
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        for (name, value) in [(TRACEPARENT, traceparent), (TRACESTATE, tracestate)] {
            if let Some(Ok(value)) = value.map(HeaderValue::from_str) {
                headers.insert(name, value);
            }
        }
        request
    }

    async fn read(&self, response: http::Response<Body>) -> Result<BufferedRequest, Error> {
        if !response.status().is_success() {
            return Err(Error::Status(response.status()));
        }
        let (parts, body) = response.into_parts();
        let limit = BodyLimit { bytes: self.limit, advice: "" };
        let read = match self.may_wait {
            true => self.budget.read_patiently(limit, body).await,
            false => self.budget.read_up_to(limit, body).await,
        };
        let mut buffered = read.map_err(|problem| match problem.status() {
            StatusCode::PAYLOAD_TOO_LARGE => Error::TooLarge(self.limit),
            StatusCode::TOO_MANY_REQUESTS => Error::OverBudget,
            _ => Error::Incomplete,
        })?;
        match decompress(&parts.headers, &buffered.bytes, self.limit) {
            Ok(Some(plain)) if plain.len() > self.limit => return Err(Error::TooLarge(self.limit)),
            Ok(Some(plain)) => {
                buffered = self.budget.reserve(plain.into(), self.limit).map_err(|_| Error::OverBudget)?;
            }
            // Some servers label a plain body with an encoding, such as `utf-8`.
            Err(error) if serde_json::from_slice::<&RawValue>(&buffered.bytes).is_err() => {
                return Err(Error::Encoding(error));
            }
            Ok(None) | Err(_) => {}
        }
        let value = serde_json::from_slice::<&RawValue>(&buffered.bytes)?.get();
        buffered.bytes = buffered.bytes.slice_ref(value.as_bytes());
        Ok(buffered)
    }
}
