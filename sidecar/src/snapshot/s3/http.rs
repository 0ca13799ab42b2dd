//! The HTTP client through which `object_store` reaches a bucket and the workload identity services.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use decree_kafka::Tls;
use http::Uri;
use http::uri::Scheme;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::util::https::{self, HttpsClient};

/// Time allowed for the response headers, plus the time to send the request body at the minimum rate.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const MIN_BYTES_PER_SECOND: u32 = 128 << 10;

/// Creates clients that use the configured certificates for `host`, and the system's CAs for any other.
#[derive(Debug)]
pub(super) struct Connector {
    pub(super) host: Option<String>,
    pub(super) tls: Tls,
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let host = self.host.clone();
        let tls = self.tls.clone();
        Ok(HttpClient::new(Service { host, tls, client: OnceCell::new() }))
    }
}

/// `object_store` creates one of these for the bucket and one for its credentials, so each talks to one server.
#[derive(Debug)]
struct Service {
    host: Option<String>,
    tls: Tls,
    client: OnceCell<HttpsClient>,
}

impl Service {
    fn open(&self, url: &Uri) -> Result<HttpsClient, String> {
        let is_bucket = match &self.host {
            Some(host) => url.host().is_some_and(|url_host| url_host.eq_ignore_ascii_case(host)),
            None => url.scheme() == Some(&Scheme::HTTPS),
        };
        if is_bucket {
            https::proxied_client(url, &self.tls)
        } else {
            https::proxied_client(url, &Tls::default())
        }
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failed = |kind, why: String| HttpError::new(kind, io::Error::other(why));
        let client = self.client.get_or_try_init(async || self.open(request.uri())).await;
        let client = client.map_err(|why| failed(HttpErrorKind::Unknown, why))?;
        let limit = RESPONSE_TIMEOUT
            + Duration::from_secs(request.body().content_length() as u64) / MIN_BYTES_PER_SECOND;
        let response = timeout(limit, client.request(request.map(Body::new))).await;
        let response =
            response.map_err(|_| failed(HttpErrorKind::Timeout, "the request timed out".into()))?;
        let response = response.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            failed(kind, https::describe(&error))
        })?;
        let interrupted = |error: hyper::Error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
