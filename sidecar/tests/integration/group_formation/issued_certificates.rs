//! A member keeps its issued certificate across restarts, even if the issuer is down. It requests a new one
//! as soon as the CA changes.

use std::sync::Arc;

use decree_wire::document::group::{Group, Issuer};
use tokio::runtime::Runtime;

use super::*;
use crate::support::authority::peer;
use crate::support::issuer::{TOKEN, issues};

/// Issues certificates until it is dropped.
struct Issuing {
    address: String,
    _runtime: Runtime,
}

impl Issuing {
    /// Starts issuing certificates to the first member.
    fn begin(authority: &Arc<Authority>, serving: &Authority) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let address = runtime.block_on(issues(authority.clone(), serving, peer("a-0")));
        Self { address: format!("localhost:{}", address.port()), _runtime: runtime }
    }
}

#[test]
fn a_member_is_known_after_a_start_without_an_issuer_and_another_authority_brings_another_certificate() {
    let mut members = Members::unformed(1);
    let member = &mut members.all[0];
    let own = tempfile::tempdir().unwrap();
    let (token, kept) = (own.path().join("token"), own.path().display().to_string());
    std::fs::write(&token, TOKEN).unwrap();
    member.environment = vec![("DECREE_TOKEN", token.display().to_string()), ("DECREE_IDENTITY", kept)];
    let (authority, serving) = (Arc::new(Authority::new("peers")), Authority::new("serving"));
    let issuing = Issuing::begin(&authority, &serving);
    member.put("issuer-ca.crt", &serving.certificate);
    let names = |issuing: &Issuing, authority: &Authority| {
        let issuer = Issuer { address: issuing.address.clone(), authorities: "issuer-ca.crt".into() };
        let authorities = Some(authority.certificate.clone());
        move |group: &mut Group| {
            (group.identity, group.issuer, group.authorities) = (None, Some(issuer), authorities);
        }
    };
    member.amend(names(&issuing, &authority));
    let operator = Operator::new(&authority.sign_name("decree://c", When::Now));

    member.start();
    until("it has a certificate", || operator.member(member.peers()).is_some());
    drop(issuing);
    member.kill();
    member.start();
    until("it has the same one", || operator.member(member.peers()).is_some());

    let other = Arc::new(Authority::new("other peers"));
    let issuing = Issuing::begin(&other, &serving);
    member.amend(names(&issuing, &other));
    let operator = Operator::new(&other.sign_name("decree://c", When::Now));
    until("it has another one, long before it is due", || operator.member(member.peers()).is_some());
}
