//! A stand-in for the operator's certificate issuer, served over HTTPS and authenticated by token.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::routing::post;
use axum::{Json, Router};
use decree_wire::identity::Peer;
use decree_wire::issuance::{Issued, PATH, Request};
use http::{HeaderMap, StatusCode};
use rcgen::CertificateSigningRequestParams;

use super::authority::Authority;
use super::web;

pub(crate) const TOKEN: &str = "token-of-an-agent";

/// Serves certificates for `agent`, signed by `authority`. `serving` signs the server's own certificate for
/// `localhost`.
pub(crate) async fn serve_issuer(authority: Arc<Authority>, serving: &Authority, agent: Peer) -> SocketAddr {
    let handler = move |headers: HeaderMap, Json(request): Json<Request>| async move {
        if headers["authorization"] != format!("Bearer {TOKEN}") {
            return Err((StatusCode::UNAUTHORIZED, "the token is invalid"));
        }
        let csr = CertificateSigningRequestParams::from_pem(&request.signing_request).unwrap();
        let certificate = authority.sign_key(&agent, &csr.public_key);
        Ok(Json(Issued {
            certificate,
            authorities: authority.certificate.clone(),
            renew_after_seconds: 3600,
        }))
    };
    web::serve_tls(Router::new().route(PATH, post(handler)), serving).await
}
