//! `POST /identity`: exchanges a pod's token and a certificate signing request for a certificate.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use decree_wire::identity::Peer;
use decree_wire::issuance::{self, Issued, PATH};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::ca_manager::Authority;
use super::issue::{self, issue};
use super::token_review::{Refusal, TokenReviewer};
use crate::telemetry::metrics::{Metrics, ResultLabel};

/// Maximum request body size. Enough for a CSR with any key type.
const MAX_BODY: usize = 16 << 10;
/// Timeouts for the whole request and for reading its body, which clients have ready when they connect.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum concurrent body reads and token reviews. Excess requests are rejected, not queued: the endpoint is
/// open to anyone, and a queue could exhaust memory and starve sidecars. Sidecars retry.
const MAX_CONCURRENT_READS: usize = 64;
const MAX_CONCURRENT_REVIEWS: usize = 16;
/// Maximum token size.
const MAX_TOKEN: usize = 8 << 10;
/// Minimum interval between logged refusals. Metrics count all of them.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the certificate endpoint.
#[derive(Clone)]
pub struct Issuer {
    reviewer: Arc<dyn TokenReviewer>,
    authority: Authority,
    metrics: Metrics,
    read_permits: Arc<Semaphore>,
    review_permits: Arc<Semaphore>,
    last_logged: Arc<Mutex<Option<Instant>>>,
}

/// The reason a request gets no certificate.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("missing or malformed token: send it as `Authorization: Bearer`")]
    NoToken,
    #[error("the request body is incomplete or larger than {MAX_BODY} bytes")]
    TooLarge,
    #[error("invalid request body: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the peer CA is not available yet")]
    NoAuthority,
    #[error(transparent)]
    Issue(#[from] issue::Error),
    #[error("the request timed out (limits: {BODY_TIMEOUT:?} for the body, {REQUEST_TIMEOUT:?} in total)")]
    TooSlow,
    #[error("too many concurrent requests; retry shortly")]
    Busy,
}

impl Error {
    fn status(&self) -> StatusCode {
        match self {
            Self::NoToken | Self::Refused(Refusal::Unauthenticated(_) | Refusal::OtherAudience) => {
                StatusCode::UNAUTHORIZED
            }
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Unreadable(_) | Self::Issue(issue::Error::Request(_)) => StatusCode::BAD_REQUEST,
            Self::Refused(
                Refusal::Unbound | Refusal::Gone(..) | Refusal::Ending(_) | Refusal::NoAgent(_),
            ) => StatusCode::FORBIDDEN,
            Self::Issue(issue::Error::Authority(_) | issue::Error::Sign(..)) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Refused(Refusal::Unknown(_)) | Self::NoAuthority | Self::TooSlow | Self::Busy => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }

    fn reason(&self) -> &'static str {
        match self {
            Self::NoToken => "NoToken",
            Self::TooLarge => "TooLarge",
            Self::Unreadable(_) | Self::Issue(issue::Error::Request(_)) => "Unreadable",
            Self::Refused(refusal) => refusal.reason(),
            Self::NoAuthority => "NoAuthority",
            Self::Issue(issue::Error::Authority(_) | issue::Error::Sign(..)) => "IssueFailed",
            Self::TooSlow => "TooSlow",
            Self::Busy => "Busy",
        }
    }
}

impl Issuer {
    /// Creates an issuer that authenticates pods with `reviewer` and signs with the current CA.
    pub fn new(reviewer: Arc<dyn TokenReviewer>, authority: Authority, metrics: Metrics) -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let read_permits = semaphore(MAX_CONCURRENT_READS);
        let review_permits = semaphore(MAX_CONCURRENT_REVIEWS);
        Self { reviewer, authority, metrics, read_permits, review_permits, last_logged: Arc::default() }
    }

    /// A router that serves [`PATH`].
    pub fn routes(self) -> Router {
        Router::new().route(PATH, post(handle_request)).with_state(self)
    }

    async fn issue_for(&self, request: Request) -> Result<(Peer, Issued), Error> {
        let (head, body) = request.into_parts();
        let token = token(&head.headers).ok_or(Error::NoToken)?;
        let request: issuance::Request = serde_json::from_slice(&self.read(body).await?)?;
        let _permit = self.review_permits.try_acquire().map_err(|_| Error::Busy)?;
        let authority = self.authority.borrow().clone().ok_or(Error::NoAuthority)?;
        let peer = self.reviewer.agent(token).await?;
        let issued = issue(&authority, &peer, &request.signing_request, SystemTime::now())?;
        Ok((peer, issued))
    }

    async fn read(&self, body: Body) -> Result<Bytes, Error> {
        let _permit = self.read_permits.try_acquire().map_err(|_| Error::Busy)?;
        let read = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY)).await.map_err(|_| Error::TooSlow)?;
        read.map_err(|_| Error::TooLarge)
    }

    /// Whether to log a refusal now. Logging is rate limited, because anyone can call the endpoint.
    fn should_log(&self, now: Instant) -> bool {
        let mut last_logged = self.last_logged.lock();
        let is_due =
            last_logged.is_none_or(|last_logged| now.duration_since(last_logged) >= REFUSAL_LOG_INTERVAL);
        if is_due {
            *last_logged = Some(now);
        }
        is_due
    }
}

/// The bearer token, if it is within the size limit and has the three parts of a JWT.
fn token(headers: &HeaderMap) -> Option<&str> {
    let token = headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")?;
    (token.len() <= MAX_TOKEN && token.split('.').count() == 3).then_some(token)
}

async fn handle_request(State(issuer): State<Issuer>, request: Request) -> Response {
    let outcome = timeout(REQUEST_TIMEOUT, issuer.issue_for(request)).await.unwrap_or(Err(Error::TooSlow));
    let result = outcome.as_ref().map_or_else(Error::reason, |_| "issued");
    issuer.metrics.identities.get_or_create(&ResultLabel { result }).inc();
    match outcome {
        Ok((peer, issued)) => {
            tracing::info!(%peer, "issued a certificate");
            Json(issued).into_response()
        }
        Err(error) => {
            if issuer.should_log(Instant::now()) {
                tracing::warn!(%error, reason = error.reason(), "refused a certificate request");
            }
            (error.status(), format!("{error}\n")).into_response()
        }
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use rcgen::{CertificateParams, KeyPair};
    use tokio::sync::watch;

    use super::*;
    use crate::pki::ca;
    use crate::pki::profile::Profile;

    /// A fake that accepts one token and treats another as belonging to a terminating pod.
    struct FakeReviewer;

    #[async_trait]
    impl TokenReviewer for FakeReviewer {
        async fn agent(&self, token: &str) -> Result<Peer, Refusal> {
            match token {
                "a.good.token" => Ok("decree://c-1/shop/policy/opa-0/u-1".parse().unwrap()),
                "an.ending.token" => Err(Refusal::Ending("shop/opa-0".into())),
                _ => Err(Refusal::Unauthenticated("unknown token".into())),
            }
        }
    }

    fn issuer(has_ca: bool) -> Issuer {
        let profile = Profile::peers("decree://c-1".into());
        let authority = has_ca.then(|| Arc::new(ca::generate(&profile, SystemTime::now()).unwrap()));
        let (sender, authority) = watch::channel(authority);
        drop(sender);
        Issuer::new(Arc::new(FakeReviewer), authority, Metrics::new())
    }

    async fn send(issuer: &Issuer, token: Option<&str>, body: String) -> (u16, Vec<u8>) {
        let mut request = Request::post(PATH);
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let response = handle_request(State(issuer.clone()), request.body(Body::from(body)).unwrap()).await;
        let status = response.status().as_u16();
        (status, to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec())
    }

    fn request() -> String {
        let key = KeyPair::generate().unwrap();
        let signing_request = CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
        serde_json::to_string(&issuance::Request { signing_request }).unwrap()
    }

    #[tokio::test]
    async fn only_a_valid_token_and_request_get_a_certificate() {
        let issuer = issuer(true);
        let (status, body) = send(&issuer, Some("a.good.token"), request()).await;
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&body));
        let issued: Issued = serde_json::from_slice(&body).unwrap();
        assert!(issued.certificate.starts_with("-----BEGIN CERTIFICATE"));
        for (token, body, status) in [
            (None, request(), 401),
            (Some("bad"), request(), 401),
            (Some("a.bad.token"), request(), 401),
            (Some("an.ending.token"), request(), 403),
            (Some("a.good.token"), "{}".to_owned(), 400),
            (Some("a.good.token"), r#"{"signingRequest":"-----BEGIN"}"#.to_owned(), 400),
            (Some("a.good.token"), "x".repeat(20 << 10), 413),
        ] {
            let (found, text) = send(&issuer, token, body).await;
            assert_eq!(found, status, "{}", String::from_utf8_lossy(&text));
        }
        let text = issuer.metrics.text().unwrap();
        for counted in [r#"{result="issued"} 1"#, r#"{result="PodEnding"} 1"#, r#"{result="Unreadable"} 2"#] {
            assert!(text.contains(&format!("decree_operator_identities_total{counted}")), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_bodies_time_out_and_excess_requests_are_rejected_immediately() {
        let issuer = issuer(true);
        let stalled = || {
            let body = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
            let request = Request::post(PATH).header(header::AUTHORIZATION, "Bearer a.good.token");
            handle_request(State(issuer.clone()), request.body(body).unwrap())
        };
        let stalled: Vec<_> = (0..MAX_CONCURRENT_READS).map(|_| tokio::spawn(stalled())).collect();
        while issuer.read_permits.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(send(&issuer, Some("a.good.token"), request()).await.0, 503, "rejected without queuing");
        for stalled in stalled {
            assert_eq!(stalled.await.unwrap().status().as_u16(), 503);
        }
        assert_eq!(send(&issuer, Some("a.good.token"), request()).await.0, 200);
    }

    #[tokio::test]
    async fn requests_get_503_until_the_ca_is_loaded() {
        assert_eq!(send(&issuer(false), Some("a.good.token"), request()).await.0, 503);
    }
}
