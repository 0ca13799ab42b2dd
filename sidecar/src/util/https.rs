//! HTTP clients for servers outside the pod, with or without TLS.

use std::time::Duration;

use axum::body::Body;
use decree_kafka::Tls;
use decree_tls::ProxyConnector;
use http::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};

/// Idle timeout for pooled connections. It is below that of common servers (2 s in gunicorn), which could
/// otherwise close a connection just as a request is sent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) type Connector = HttpsConnector<ProxyConnector>;
/// A pooling HTTP/1.1 client.
pub(crate) type HttpsClient = Client<Connector, Body>;

/// Builds a client for `url`. Without a CA in `tls`, an `https` server is verified with the system's CA bundle.
pub(crate) fn client(url: &Uri, tls: &Tls) -> Result<HttpsClient, String> {
    connector(url, tls, ProxyConnector::direct()).map(pooled)
}

/// Like [`client`], but follows `HTTPS_PROXY` and `NO_PROXY`.
pub(crate) fn proxied_client(url: &Uri, tls: &Tls) -> Result<HttpsClient, String> {
    connector(url, tls, ProxyConnector::from_env()).map(pooled)
}

pub(crate) fn connector(url: &Uri, tls: &Tls, tcp: ProxyConnector) -> Result<Connector, String> {
    connector_trusting(url, tls, Vec::new(), tcp)
}

/// Like [`connector`], and also trusts the certificates in `further`.
pub(crate) fn connector_trusting(
    url: &Uri,
    tls: &Tls,
    further: Vec<CertificateDer<'static>>,
    tcp: ProxyConnector,
) -> Result<Connector, String> {
    Ok(HttpsConnectorBuilder::new()
        .with_tls_config(tls_config(url, tls, further)?)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp))
}

/// Builds a client with a new, empty pool.
pub(crate) fn pooled(connector: Connector) -> HttpsClient {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .http1_max_buf_size(64 << 10)
        .build(connector)
}

fn tls_config(
    url: &Uri,
    tls: &Tls,
    mut trusted: Vec<CertificateDer<'static>>,
) -> Result<ClientConfig, String> {
    let invalid_pem = |error| format!("a certificate is not valid PEM: {error}");
    let builder = if url.scheme_str() == Some("https") {
        trusted.extend(decree_tls::bundle(tls.ca.as_deref()).map_err(invalid_pem)?);
        decree_tls::trusting(trusted).ok_or("the CA bundle has no usable certificate")?
    } else {
        decree_tls::builder(RootCertStore::empty())
    };
    let Some(client) = &tls.client else { return Ok(builder.with_no_client_auth()) };
    let key = decree_tls::private_key(&client.key)
        .map_err(|error| format!("the client key is invalid: {error}"))?;
    let chain = decree_tls::certificates(&client.certificate).map_err(invalid_pem)?;
    let config = builder.with_client_auth_cert(chain, key);
    config.map_err(|error| format!("the client certificate is invalid: {error}"))
}

/// An error and its causes on one line. hyper's own messages omit the cause.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
