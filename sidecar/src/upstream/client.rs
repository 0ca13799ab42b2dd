//! Forwards a request to one upstream, streams both bodies, and reports the result to the breaker.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use decree_kafka::Tls;
use decree_tls::ProxyConnector;
use decree_wire::document::egress::Egress;
use decree_wire::document::features::Upstream as Settings;
use decree_wire::document::snapshots::AccessKey;
use http::{Request, Response, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use percent_encoding::percent_decode_str;
use tokio::time::{Sleep, sleep, timeout};

use super::error::Error;
use super::guard::{Call, Guard};
use super::limits::{CALL_TIMEOUT, ClientTimeouts, Limits};
use super::pool::Pool;
use super::sigv4::Signer;
use crate::scale::Scale;
use crate::util::https::{self, HttpsClient};

mod retry;

/// Limit on the body of a response to an event. One that is read to its end keeps its connection.
const EVENT_RESPONSE_BYTES: usize = 64 << 10;
/// How long the body of a success is read, which nobody needs, and that of a failure, which is shown.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);
const FAILURE_BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// Everything whose change replaces an upstream.
#[derive(Debug, PartialEq)]
pub(super) struct Config {
    pub(super) settings: Settings,
    pub(super) tls: Tls,
    pub(super) egress: Egress,
    pub(super) access_key: Option<AccessKey>,
}

impl Config {
    pub(super) fn tcp(&self) -> ProxyConnector {
        if self.egress.use_proxy { ProxyConnector::from_env() } else { ProxyConnector::direct() }
    }
}

/// What the application's call says about itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallOptions {
    /// The hook has sent it here in place of its own URL.
    pub(crate) is_routed: bool,
    /// A command makes it. Only a declared breaker then applies.
    pub(crate) is_from_command: bool,
    /// The upstream only lends its settings to a call that no route names, so its own timeout does not apply.
    pub(crate) is_borrowed: bool,
    pub(crate) timeouts: ClientTimeouts,
    pub(crate) proxy: Option<String>,
}

/// One configured upstream.
#[derive(Debug)]
pub(crate) struct Upstream {
    pub(super) config: Config,
    pub(super) guard: Guard,
    /// The error if the certificates are unusable.
    pool: Result<Pool, String>,
    signer: Option<Arc<Signer>>,
}

impl Upstream {
    pub(super) fn new(config: Config, scale: Scale) -> Self {
        let Config { settings, tls, egress, access_key } = &config;
        let url = settings.url.parse::<Uri>().map_err(|error| error.to_string());
        let pool = url.and_then(|url| https::connector(&url, tls, config.tcp())).map(Pool::new);
        let signer = egress.sigv4.clone().map(|scope| Arc::new(Signer::new(scope, access_key.clone())));
        Self { guard: Guard::new(settings.name.clone(), settings.breaker, scale), pool, signer, config }
    }

    pub(super) fn client(&self) -> Result<HttpsClient, Error> {
        self.pool.as_ref().map(Pool::client).map_err(|why| Error::Failed(why.clone()))
    }

    pub(super) async fn send(
        &self,
        client: HttpsClient,
        url: Uri,
        mut request: Request<Body>,
        options: &CallOptions,
    ) -> Result<Response<Body>, Error> {
        *request.uri_mut() = url;
        *request.version_mut() = Version::HTTP_11;
        // The client sets `Host` from the URL, and the listener has already handled `Expect`.
        request.headers_mut().remove(header::HOST);
        request.headers_mut().remove(header::EXPECT);
        let own = Duration::from_millis(self.config.settings.timeout_ms);
        let limits =
            Limits::start(if options.is_borrowed { own.max(CALL_TIMEOUT) } else { own }, options.timeouts);
        if options.is_from_command && !self.config.egress.declares_breaker {
            return exchange(client, self.signer.clone(), request, limits, self.guard.bypass()).await;
        }
        // The call outlives a caller that gives up. Otherwise a caller with a shorter timeout than the
        // upstream's would keep the breaker from ever seeing a failure.
        let call = tokio::spawn(exchange(client, self.signer.clone(), request, limits, self.guard.admit()?));
        call.await.map_err(|error| Error::Failed(error.to_string()))?
    }

    /// Sends an event, and returns the response with the start of its body.
    ///
    /// It bypasses the breaker. The sender has its own backoff, and its retries must not block the application's calls.
    pub(crate) async fn send_event(
        &self,
        target: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Vec<u8>>, Error> {
        *request.uri_mut() = resolve(&self.config.settings.url, target)?;
        let client = self.client()?;
        let limit = Duration::from_millis(self.config.settings.timeout_ms);
        if let Some(signer) = &self.signer {
            request = signer.sign(request, limit).await?;
        }
        let response = timeout(limit, client.request(request)).await.map_err(|_| Error::Timeout(limit))?;
        let (head, mut body) = response.map_err(|error| Error::Failed(https::describe(&error)))?.into_parts();
        let mut start = Vec::new();
        let read = async {
            while start.len() < EVENT_RESPONSE_BYTES
                && let Some(Ok(frame)) = body.frame().await
            {
                start.extend_from_slice(&frame.into_data().unwrap_or_default());
            }
        };
        let _ = timeout(if head.status.is_success() { DISCARD_TIMEOUT } else { FAILURE_BODY_TIMEOUT }, read)
            .await;
        Ok(Response::from_parts(head, start))
    }
}

/// Appends `target` to the base URL. Refuses `..`, with which a caller could leave the base path.
pub(super) fn resolve(base: &str, target: &str) -> Result<Uri, Error> {
    let path = target.split('?').next().unwrap_or_default();
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    if decoded.split(['/', '\\', ';']).any(|segment| segment == "..") {
        return Err(Error::BadRequest("the path must not have a .. segment"));
    }
    let base = if path.is_empty() { base } else { base.trim_end_matches('/') };
    format!("{base}{target}").parse().map_err(|_| Error::BadRequest("the path is invalid"))
}

async fn exchange(
    client: HttpsClient,
    signer: Option<Arc<Signer>>,
    mut request: Request<Body>,
    limits: Limits,
    mut call: Call,
) -> Result<Response<Body>, Error> {
    let (limit, timed_out) = limits.head();
    if let Some(signer) = signer {
        let signed = signer.sign(request, limit).await;
        request =
            signed.inspect_err(|error| call.success = matches!(error, Error::Failed(_)).then_some(false))?;
    }
    let caller_failed = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&caller_failed);
    let request = request.map(|body| {
        Body::new(body.map_err(move |error| {
            flag.store(true, Ordering::Relaxed);
            error
        }))
    });
    let error = match timeout(limit, client.request(request)).await {
        Ok(Ok(response)) => {
            call.success = Some(!response.status().is_server_error());
            return Ok(response.map(|body| Body::new(ResponseBody { body, limits, pause: None, call })));
        }
        _ if caller_failed.load(Ordering::Relaxed) => {
            return Err(Error::BadRequest("the request body is incomplete"));
        }
        Ok(Err(error)) => Error::of_exchange(&error),
        Err(_) => timed_out,
    };
    call.success = Some(false);
    Err(error)
}

/// A response body that fails the call if it breaks off or exceeds its limits.
struct ResponseBody {
    body: Incoming,
    limits: Limits,
    pause: Option<(Pin<Box<Sleep>>, Error)>,
    call: Call,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, limits, pause, call } = self.get_mut();
        let frame = match Pin::new(body).poll_frame(cx) {
            Poll::Ready(frame) => frame.map(|frame| frame.map_err(BoxError::from)),
            Poll::Pending => {
                let (timer, _) = pause.get_or_insert_with(|| {
                    let (limit, error) = limits.pause();
                    (Box::pin(sleep(limit)), error)
                });
                ready!(timer.as_mut().poll(cx));
                pause.take().map(|(_, error)| Err(error.into()))
            }
        };
        *pause = None;
        if matches!(frame, Some(Err(_))) {
            call.success = Some(false);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_stays_under_the_base_url() {
        for (base, target, expected) in [
            ("http://ml:8080", "", "http://ml:8080/"),
            ("http://ml:8080", "?a=1", "http://ml:8080/?a=1"),
            ("http://ml/v2/", "/a%2Fb/?q=../x", "http://ml/v2/a%2Fb/?q=../x"),
            ("http://ml/v2/", "", "http://ml/v2/"),
            ("http://ml", "//other/x", "http://ml//other/x"),
            ("http://ml", "/@other/a..b", "http://ml/@other/a..b"),
        ] {
            assert_eq!(resolve(base, target).unwrap().to_string(), expected);
        }
        for target in ["/..", "/a/../b", "/%2e%2E/b", "/..%2fb", "/..;/b", "/..%5cb"] {
            assert!(matches!(resolve("http://ml/v2", target), Err(Error::BadRequest(_))), "{target}");
        }
    }
}
