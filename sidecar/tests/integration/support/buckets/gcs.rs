//! A stand-in for Google Cloud Storage's XML API, which no emulator has. It checks the token, translates
//! generations to ETags, and leaves the rest to an S3 server.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};

use super::{BucketServer, SEAWEEDFS_URL};
use crate::support::cloud::GOOGLE_TOKEN;
use crate::support::web::Server;

const SERVICE_ACCOUNT: &str = "policy@shop.example";

/// Runs until dropped.
pub(crate) struct GcsFront {
    parts: Arc<AtomicUsize>,
    _server: Server,
}

impl GcsFront {
    /// Makes `server`, which must accept unsigned requests, a bucket in Google Cloud Storage.
    pub(crate) fn start(server: &mut BucketServer) -> Self {
        let parts = Arc::default();
        let front = Server::start(Router::new().fallback(forward).with_state(Arc::clone(&parts)));
        server.bucket.endpoint = Some(front.url());
        server.bucket.bucket = "gs://snapshots".into();
        Self { parts, _server: front }
    }

    /// The number of parts of multipart uploads so far.
    pub(crate) fn parts(&self) -> usize {
        self.parts.load(Ordering::Relaxed)
    }
}

/// A new JSON key of the account that the front accepts.
pub(crate) fn service_account_key() -> String {
    let generated = Command::new("openssl").args(["genpkey", "-algorithm", "RSA"]).output().unwrap();
    let key = String::from_utf8(generated.stdout).unwrap();
    json!({"private_key": key, "private_key_id": "1", "client_email": SERVICE_ACCOUNT}).to_string()
}

/// Whether this is the pod's token, or a JWT of the service account. Its signature is not checked.
fn is_authorized(header: &HeaderValue) -> Option<bool> {
    let token = header.to_str().ok()?.strip_prefix("Bearer ")?;
    if token == GOOGLE_TOKEN {
        return Some(true);
    }
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    Some(serde_json::from_slice::<Value>(&claims).ok()?["iss"] == SERVICE_ACCOUNT)
}

async fn forward(State(parts): State<Arc<AtomicUsize>>, mut request: Request) -> Response {
    let headers = request.headers_mut();
    if headers.remove("authorization").as_ref().and_then(is_authorized) != Some(true) {
        return (StatusCode::UNAUTHORIZED, "<Error><Code>AuthenticationRequired</Code></Error>")
            .into_response();
    }
    if let Some(generation) = headers.remove("x-goog-if-generation-match") {
        match generation.to_str().unwrap().strip_prefix("generation-") {
            Some(tag) => headers.insert("if-match", tag.parse().unwrap()),
            None if generation == "0" => headers.insert("if-none-match", HeaderValue::from_static("*")),
            None => return StatusCode::BAD_REQUEST.into_response(),
        };
    }
    let target = request.uri().to_string();
    parts.fetch_add(usize::from(target.contains("partNumber=")), Ordering::Relaxed);
    *request.uri_mut() = format!("{SEAWEEDFS_URL}{target}").parse().unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http::<Body>();
    let Ok(mut response) = client.request(request).await else {
        return StatusCode::BAD_GATEWAY.into_response();
    };
    if let Some(tag) = response.headers().get("etag") {
        let generation = format!("generation-{}", tag.to_str().unwrap());
        response.headers_mut().insert("x-goog-generation", generation.parse().unwrap());
    }
    response.map(Body::new)
}
