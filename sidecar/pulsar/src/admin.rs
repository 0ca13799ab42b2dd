//! The calls to Pulsar's admin API that provision a topic.

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};

use crate::client;
use crate::connection::{Connection, Token};
use crate::error::Error;

const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// A broker redirects requests to the topic's owner.
const MAX_REDIRECTS: usize = 5;

/// How long a topic keeps its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Forever, with no size limit and no TTL.
    Unlimited,
    /// For this many minutes.
    Minutes(u32),
}

/// A client of the admin API.
#[derive(Debug)]
pub struct Admin {
    url: String,
    token: Option<Token>,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

impl Admin {
    /// Creates a client for the API at `url`, with the connection's CA and token.
    ///
    /// # Errors
    /// Fails if the CA bundle is invalid.
    pub async fn new(url: &str, connection: &Connection) -> Result<Self, Error> {
        let roots = decree_tls::roots(Some(connection.ca.as_deref().unwrap_or_default()));
        let mut roots = roots.map_err(|error| Error::Untrusted(format!("CA bundle: {error}")))?;
        let is_tls = url.starts_with("https:");
        if is_tls && let Ok(Ok(system)) = tokio::task::spawn_blocking(|| decree_tls::roots(None)).await {
            roots.extend(system.roots);
        }
        let config = decree_tls::builder(roots).with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(config);
        // A redirect must not send the token in clear text.
        let connector = if is_tls { connector.https_only() } else { connector.https_or_http() };
        let client = Client::builder(TokioExecutor::new()).build(connector.enable_http1().build());
        Ok(Self { url: url.trim_end_matches('/').to_owned(), token: connection.token.clone(), client })
    }

    /// Whether the topic exists.
    ///
    /// # Errors
    /// Fails if the request fails or the topic is partitioned.
    pub async fn exists(&self, topic: &str) -> Result<bool, Error> {
        match self.call(Method::GET, topic, "/partitions", None, &[StatusCode::NOT_FOUND]).await? {
            None => Ok(false),
            Some(body) if body["partitions"] == 0 => Ok(true),
            Some(body) if body["partitions"].is_u64() => Err(client::partitioned(topic)),
            Some(_) => Err(Error::Invalid(format!("{} is not Pulsar's admin API", self.url))),
        }
    }

    /// Whether the policies of the topic, its namespace or the broker keep all of its messages forever.
    ///
    /// # Errors
    /// Fails if a request fails.
    pub async fn retains_everything(&self, topic: &str) -> Result<bool, Error> {
        let get =
            async |path| self.call(Method::GET, topic, path, None, &[]).await.map(Option::unwrap_or_default);
        let retention = get("/retention?applied=true").await?;
        let ttl = get("/messageTTL?applied=true").await?;
        let is_unlimited = |key: &str| retention[key].as_i64().is_some_and(|limit| limit < 0);
        Ok(is_unlimited("retentionTimeInMinutes")
            && is_unlimited("retentionSizeInMB")
            && ttl.as_i64() <= Some(0))
    }

    /// How many bookies must store a message before it is acknowledged, by the policy of the topic, its namespace or
    /// the broker.
    ///
    /// # Errors
    /// Fails if the request fails or the topic does not exist.
    pub async fn ack_quorum(&self, topic: &str) -> Result<i32, Error> {
        let policy = self.call(Method::GET, topic, "/persistence?applied=true", None, &[]).await?;
        let quorum = policy.and_then(|policy| i32::try_from(policy["bookkeeperAckQuorum"].as_i64()?).ok());
        quorum.ok_or_else(|| Error::Invalid(format!("the admin API reports no ack quorum for {topic}")))
    }

    /// Creates a non-partitioned topic unless it exists, and sets its retention.
    ///
    /// # Errors
    /// Fails if a request fails or the topic is partitioned.
    pub async fn provision(&self, topic: &str, retention: Retention) -> Result<(), Error> {
        if !self.exists(topic).await? {
            self.call(Method::PUT, topic, "", None, &[StatusCode::CONFLICT]).await?;
        }
        let minutes = match retention {
            Retention::Unlimited if self.retains_everything(topic).await? => return Ok(()),
            Retention::Unlimited => {
                self.call(Method::POST, topic, "/messageTTL?messageTTL=0", None, &[]).await?;
                -1
            }
            Retention::Minutes(minutes) => i64::from(minutes),
        };
        let policy = json!({"retentionTimeInMinutes": minutes, "retentionSizeInMB": -1});
        self.call(Method::POST, topic, "/retention", Some(policy), &[]).await.map(drop)
    }

    /// Returns the response's JSON, or `None` if its status is one of `expected`.
    async fn call(
        &self,
        method: Method,
        topic: &str,
        path: &str,
        body: Option<Value>,
        expected: &[StatusCode],
    ) -> Result<Option<Value>, Error> {
        let url = format!("{}/admin/v2/{}{path}", self.url, topic.replacen("://", "/", 1));
        let body = Bytes::from(body.map(|body| body.to_string()).unwrap_or_default());
        let response = client::with_timeout(topic, self.send(&method, url, &body)).await?;
        let status = response.status();
        let json = serde_json::from_slice::<Value>(response.body()).unwrap_or_default();
        if status.is_success() || expected.contains(&status) {
            return Ok(status.is_success().then_some(json));
        }
        // A server error's reason has a stack trace, which differs between attempts.
        let reason = match json["reason"].as_str().and_then(|text| text.lines().next()) {
            Some(line) if status.is_client_error() => format!(": {}", decree_wire::shown::truncate(line)),
            _ => String::new(),
        };
        let text = format!("the admin API returned {status} for {method} {topic}{path}{reason}");
        Err(match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Error::Refused(text),
            _ if status.is_client_error() => Error::Invalid(text),
            _ => Error::Unreachable(text),
        })
    }

    async fn send(&self, method: &Method, mut url: String, body: &Bytes) -> Result<Response<Bytes>, Error> {
        for _ in 0..MAX_REDIRECTS {
            let mut request =
                Request::builder().method(method).uri(&url).header(CONTENT_TYPE, "application/json");
            if let Some(Token(token)) = &self.token {
                request = request.header(AUTHORIZATION, format!("Bearer {token}"));
            }
            let request = request.body(Full::new(body.clone()));
            let request = request.map_err(|error| Error::Invalid(format!("{}: {error}", self.url)))?;
            let (head, body) =
                self.client.request(request).await.map_err(|error| self.failure(&error))?.into_parts();
            match head.headers.get(LOCATION).and_then(|location| location.to_str().ok()) {
                Some(location) if head.status.is_redirection() => location.clone_into(&mut url),
                _ => {
                    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
                    let body = body.map_err(|error| self.failure(error.as_ref()))?;
                    return Ok(Response::from_parts(head, body.to_bytes()));
                }
            }
        }
        Err(Error::Unreachable(format!("{} redirects too often", self.url)))
    }

    fn failure(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let causes = || std::iter::successors(Some(error), |error| error.source());
        let text = format!("{}: {}", self.url, causes().last().unwrap_or(error));
        match causes().any(|cause| cause.downcast_ref().is_some_and(is_certificate_error)) {
            true => Error::Untrusted(text),
            false => Error::Unreachable(text),
        }
    }
}

/// Whether a TLS handshake failed because of the server's certificate. I/O errors may be nested.
fn is_certificate_error(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|inner| {
        matches!(inner.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
            || inner.downcast_ref().is_some_and(is_certificate_error)
    })
}
