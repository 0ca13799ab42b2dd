//! Sends one request to a token service.

use bytes::Bytes;
use decree_tls::ProxyConnector;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, Response};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

use crate::connection::Tls;
use crate::tls;

const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// The bytes to escape in a form or a query.
pub(super) const ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// `ca` replaces the system's CAs. The caller limits the time.
pub(super) async fn send(
    request: Request<Full<Bytes>>,
    ca: Option<String>,
) -> Result<Response<Bytes>, String> {
    let client = Client::builder(TokioExecutor::new());
    let response = if request.uri().scheme_str() == Some("http") {
        client.build_http().request(request).await
    } else {
        let trusted = Tls { ca, client: None };
        let config = tokio::task::spawn_blocking(move || tls::config(&trusted)).await;
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(config.map_err(|error| error.to_string())??);
        let connector = connector.https_only().enable_http1().wrap_connector(ProxyConnector::from_env());
        client.build(connector).request(request).await
    };
    let (head, body) = response.map_err(|error| root_cause(&error))?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| error.to_string())?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

pub(super) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error).to_string()
}
