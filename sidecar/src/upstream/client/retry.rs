//! Repeats a call without side effects until it reaches a working pod of the upstream.
//!
//! A Service keeps sending connections to a pod for some seconds after its application has died. Each attempt therefore
//! opens a new connection. The breaker sees all attempts as one call.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{ResponseBody, Upstream, resolve};
use crate::upstream::error::Error;
use crate::upstream::guard::Call;
use crate::upstream::limits::{ClientTimeouts, Limits};
use crate::util::https::{self, HttpsClient};

/// The pauses between attempts. They add up to about a second, so that an upstream without any working pod does not
/// hold each request for its whole timeout.
const DELAYS_MS: [u64; 11] = [0, 5, 10, 20, 40, 80, 160, 200, 200, 200, 200];
/// An attempt includes reading this much of the body.
const START_BYTES: usize = 8 << 10;
/// Prefix of the `type` of each problem that a sidecar responds with.
const OWN_PROBLEM: &str = "urn:decree:problem:";

/// The start of a body, and the rest unless it has ended.
struct Started {
    start: Bytes,
    rest: Option<Incoming>,
}

impl Upstream {
    /// Sends `request` to `target`. Tries again, within the upstream's timeout, after a connection error or a 502 or 503
    /// from the upstream's own sidecar.
    pub(crate) async fn send_with_retries(
        self: Arc<Self>,
        target: &str,
        mut request: Request<Bytes>,
    ) -> Result<Response<Body>, Error> {
        *request.uri_mut() = resolve(&self.config.settings.url, target)?;
        let client = self.client()?;
        let call = self.guard.admit()?;
        // The call outlives a caller that gives up, so that the breaker learns its result.
        let attempts = tokio::spawn(async move { self.repeat(client, request, call).await });
        attempts.await.map_err(|error| Error::Failed(error.to_string()))?
    }

    async fn repeat(
        &self,
        client: HttpsClient,
        request: Request<Bytes>,
        mut call: Call,
    ) -> Result<Response<Body>, Error> {
        let limit = Duration::from_millis(self.config.settings.timeout_ms);
        let deadline = Instant::now() + limit;
        let mut result = self.attempt(client, request.clone(), deadline, limit).await;
        for delay in DELAYS_MS.map(Duration::from_millis) {
            let Ok(pool) = &self.pool else { break };
            if !is_transient(&result) || Instant::now() + delay >= deadline {
                break;
            }
            sleep(delay).await;
            result = self.attempt(pool.renew(), request.clone(), deadline, limit).await;
        }
        call.success = match &result {
            Ok(response) => Some(!response.status().is_server_error()),
            Err(Error::BadRequest(_)) => None,
            Err(_) => Some(false),
        };
        Ok(result?.map(|Started { start, rest }| match rest {
            None => Body::from(start),
            Some(body) => {
                let limits = Limits::start(limit, ClientTimeouts::default());
                let rest = Body::new(ResponseBody { body, limits, pause: None, call }).into_data_stream();
                Body::from_stream(stream::iter([Ok(start)]).chain(rest))
            }
        }))
    }

    /// The head must arrive by `deadline`, and the body may pause for `limit`.
    async fn attempt(
        &self,
        client: HttpsClient,
        request: Request<Bytes>,
        deadline: Instant,
        limit: Duration,
    ) -> Result<Response<Started>, Error> {
        let mut request = request.map(Body::from);
        if let Some(signer) = &self.signer {
            request = signer.sign(request, deadline.saturating_duration_since(Instant::now())).await?;
        }
        let response =
            timeout_at(deadline, client.request(request)).await.map_err(|_| Error::Timeout(limit))?;
        let (head, mut body) = response.map_err(|error| Error::Failed(https::describe(&error)))?.into_parts();
        let mut start = BytesMut::new();
        while start.len() < START_BYTES {
            let Some(frame) = timeout(limit, body.frame()).await.map_err(|_| Error::Timeout(limit))? else {
                return Ok(Response::from_parts(head, Started { start: start.freeze(), rest: None }));
            };
            let frame = frame.map_err(|error| Error::Failed(https::describe(&error)))?;
            start.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Ok(Response::from_parts(head, Started { start: start.freeze(), rest: Some(body) }))
    }
}

/// Whether another pod could do better. An application's own 502 or 503 is its answer.
fn is_transient(result: &Result<Response<Started>, Error>) -> bool {
    let Ok(response) = result else { return matches!(result, Err(Error::Failed(_))) };
    [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE].contains(&response.status())
        && serde_json::from_slice::<Value>(&response.body().start)
            .is_ok_and(|problem| problem["type"].as_str().is_some_and(|kind| kind.starts_with(OWN_PROBLEM)))
}
