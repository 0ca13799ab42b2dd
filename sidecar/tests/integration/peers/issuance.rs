//! The sidecar requests a certificate with the pod's token, over TLS and only from the operator.

use std::sync::Arc;

use decree_sidecar::backend::raft::peers::identity::Identity;
use decree_sidecar::backend::raft::peers::issuance::{Error, Issuer, issue};

use crate::support::authority::{Authority, peer, scope};
use crate::support::issuer::{TOKEN, serve_issuer};

#[tokio::test]
async fn a_certificate_is_issued_only_with_a_valid_token_and_a_trusted_issuer() {
    let peers = Arc::new(Authority::new("peers"));
    let serving = Authority::new("serving");
    let address = serve_issuer(peers, &serving, peer("a-1")).await;
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    let issuer = |authorities: &Authority| Issuer {
        address: format!("localhost:{}", address.port()),
        authorities: authorities.certificate.clone(),
    };
    assert!(matches!(issue(&issuer(&serving), &token).await, Err(Error::Token(..))));
    std::fs::write(&token, "another").unwrap();
    let refused = issue(&issuer(&serving), &token).await;
    assert!(matches!(refused, Err(Error::Refused { status: 401, .. })), "{refused:?}");
    std::fs::write(&token, format!("{TOKEN}\n")).unwrap();
    let foreign = issue(&issuer(&Authority::new("stranger")), &token).await;
    assert!(matches!(foreign, Err(Error::Unreachable(..))), "{foreign:?}");
    let (material, after) = issue(&issuer(&serving), &token).await.unwrap();
    assert_eq!(after.as_secs(), 3600);
    assert_eq!(rcgen::KeyPair::from_pem(&material.key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    let identity = Identity::read(&material, scope(&peer("a-1")), "a-1").unwrap();
    assert_eq!(*identity.subject(), peer("a-1"));
}
