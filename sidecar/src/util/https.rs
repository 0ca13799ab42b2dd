//! HTTP clients for servers outside the pod, with or without TLS.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use decree_kafka::Tls;
use http::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

/// Idle timeout for pooled connections. It is below that of common servers (2 s in gunicorn), which could
/// otherwise close a connection just as a request is sent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A pooling HTTP/1.1 client.
pub(crate) type HttpsClient = Client<HttpsConnector<HttpConnector>, Body>;

/// Builds a client for `url`. Without a CA in `tls`, an `https` server is verified with the system's CA bundle.
pub(crate) fn client(url: &Uri, tls: &Tls) -> Result<HttpsClient, String> {
    let roots = match url.scheme_str() {
        Some("https") => roots(tls.ca.as_deref())?,
        _ => RootCertStore::empty(),
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    let config = match &tls.client {
        None => builder.with_no_client_auth(),
        Some(client) => {
            let key = PrivateKeyDer::from_pem_slice(client.key.as_bytes())
                .map_err(|error| format!("the client key is invalid: {error}"))?;
            builder
                .with_client_auth_cert(certificates(&client.certificate)?, key)
                .map_err(|error| format!("the client certificate is invalid: {error}"))?
        }
    };
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(config)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp);
    Ok(Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .http1_max_buf_size(64 << 10)
        .build(connector))
}

fn roots(ca: Option<&str>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match ca {
        Some(pem) => certificates(pem)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    if roots.is_empty() { Err("the CA bundle has no usable certificate".into()) } else { Ok(roots) }
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<_, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.map_err(|error| format!("a certificate is not valid PEM: {error}"))
}

/// An error and its causes on one line. hyper's own messages omit the cause.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
