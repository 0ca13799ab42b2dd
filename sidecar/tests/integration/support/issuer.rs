//! A stand-in for the operator's certificate issuer, served over HTTPS and authenticated by token.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use decree_wire::identity::Peer;
use decree_wire::issuance::{Issued, PATH, Request};
use http::{HeaderMap, StatusCode};
use rcgen::CertificateSigningRequestParams;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::authority::Authority;

pub(crate) const TOKEN: &str = "token-of-an-agent";

/// Serves certificates for `agent`, signed by `authority`. `serving` signs the server's own certificate for
/// `localhost`.
pub(crate) async fn issues(authority: Arc<Authority>, serving: &Authority, agent: Peer) -> SocketAddr {
    let answer = move |headers: HeaderMap, Json(request): Json<Request>| async move {
        if headers["authorization"] != format!("Bearer {TOKEN}") {
            return Err((StatusCode::UNAUTHORIZED, "the token is not good"));
        }
        let asked = CertificateSigningRequestParams::from_pem(&request.signing_request).unwrap();
        let certificate = authority.sign_key(&agent, &asked.public_key);
        Ok(Json(Issued {
            certificate,
            authorities: authority.certificate.clone(),
            renew_after_seconds: 3600,
        }))
    };
    let router = Router::new().route(PATH, post(answer));
    let (certificate, key) = serving.sign_host("localhost");
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = hyper_util::service::TowerToHyperService::new(router.clone());
            let io = hyper_util::rt::TokioIo::new(stream);
            let _ = hyper::server::conn::http1::Builder::new().serve_connection(io, service).await;
        }
    });
    address
}
