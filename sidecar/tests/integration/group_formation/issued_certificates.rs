//! A member keeps its issued certificate across restarts, even if the issuer is down. It requests a new one
//! as soon as the CA changes.

use std::sync::Arc;

use decree_wire::document::group::{Group, Issuer};

use super::*;
use crate::support::authority::peer;
use crate::support::issuer::{TOKEN, serve_issuer};
use crate::support::web::Server;
use crate::wait::until;

/// Issues certificates to the first member until it is dropped.
fn start_issuer(authority: &Arc<Authority>, serving: &Authority) -> Server {
    Server::with(serve_issuer(authority.clone(), serving, peer("a-0")))
}

#[test]
fn a_certificate_survives_a_restart_without_the_issuer_and_is_renewed_when_the_ca_changes() {
    let mut members = Members::unformed(1);
    let member = &mut members.all[0];
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    let cache_dir = folder.path().display().to_string();
    std::fs::write(&token, TOKEN).unwrap();
    member.environment = vec![("DECREE_TOKEN", token.display().to_string()), ("DECREE_IDENTITY", cache_dir)];
    let authority = Arc::new(Authority::new("peers"));
    let serving = Authority::new("serving");
    let server = start_issuer(&authority, &serving);
    member.put("issuer-ca.crt", &serving.certificate);
    let use_issuer = |server: &Server, authority: &Authority| {
        let issuer =
            Issuer { address: format!("localhost:{}", server.port()), authorities: "issuer-ca.crt".into() };
        let authorities = Some(authority.certificate.clone());
        move |group: &mut Group| {
            group.identity = None;
            group.issuer = Some(issuer);
            group.authorities = authorities;
        }
    };
    member.reconfigure_group(use_issuer(&server, &authority));
    let operator = Operator::new(&authority.sign_name("decree://c", When::Now));

    member.start();
    until("it has a certificate", || operator.member(member.peers()).is_some());
    drop(server);
    member.kill();
    member.start();
    until("it reuses the cached certificate", || operator.member(member.peers()).is_some());

    let other = Arc::new(Authority::new("other peers"));
    let server = start_issuer(&other, &serving);
    member.reconfigure_group(use_issuer(&server, &other));
    let operator = Operator::new(&other.sign_name("decree://c", When::Now));
    until("it renews the certificate early", || operator.member(member.peers()).is_some());
}
