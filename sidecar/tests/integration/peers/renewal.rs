//! Certificates and CAs are rotated while calls are in flight.

use bytes::Bytes;
use decree_sidecar::backend::raft::peers::identity::{Identity, Material};

use super::listener::{CALL_TIMEOUT, Caller, Listener};
use super::proxy::Proxy;
use crate::support::authority::{Authority, When, identity, peer, scope};
use crate::wait::Deadline;

/// A certificate for `pod` signed by `signer`, with a bundle that trusts both CAs.
fn trusting_both(signer: &Authority, other: &Authority, pod: &str) -> Material {
    let mut material = signer.sign(&peer(pod), When::Now);
    material.authorities.push_str(&other.certificate);
    material
}

#[tokio::test]
async fn rotating_the_ca_with_an_overlap_fails_no_call() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let listener = Listener::open(old.agent("a-0")).await;
    let proxy = Proxy::start(listener.address).await;
    let caller = Caller::new(old.agent("a-1"));
    let target = proxy.target("a-0");
    let call = |path: &'static str| {
        let peers = caller.peers.clone();
        let target = target.clone();
        tokio::spawn(async move { peers.call(&target, path, Bytes::new(), CALL_TIMEOUT).await })
    };
    caller.wait_until_reachable(&target).await;
    let both = |signer: &Authority, other: &Authority, pod: &str| {
        Some(identity(&trusting_both(signer, other, pod), &peer(pod)))
    };
    // Both sides first trust both CAs, then switch to certificates from the new CA, then drop the old CA.
    let steps = [
        (both(&old, &new, "a-0"), both(&old, &new, "a-1")),
        (both(&new, &old, "a-0"), both(&new, &old, "a-1")),
        (Some(new.agent("a-0")), Some(new.agent("a-1"))),
    ];
    for (n, (listener_identity, caller_identity)) in steps.into_iter().enumerate() {
        let in_flight = call("/slow");
        listener.wait_for_slow_call().await;
        caller.identity.send_replace(caller_identity);
        let deadline = Deadline::start();
        while proxy.connections() < n + 2 {
            call("/echo").await.unwrap().unwrap();
            deadline.check("a new certificate opens a new connection");
        }
        listener.release_slow_call();
        assert_eq!(in_flight.await.unwrap().unwrap(), "at last", "the call in flight completes");
        listener.identity.send_replace(listener_identity);
        call("/echo").await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn the_old_connection_is_used_while_the_new_certificate_is_rejected() {
    let known = Authority::new("known");
    let unknown = Authority::new("unknown");
    let listener = Listener::open(known.agent("a-0")).await;
    let caller = Caller::new(known.agent("a-1"));
    let target = listener.target("a-0");
    caller.wait_until_reachable(&target).await;
    // The listener does not trust this CA yet.
    let next = identity(&trusting_both(&unknown, &known, "a-1"), &peer("a-1"));
    caller.identity.send_replace(Some(next));
    let deadline = Deadline::start();
    while listener.rejections("authority") < 2 {
        caller.peers.call(&target, "/echo", Bytes::new(), CALL_TIMEOUT).await.unwrap();
        deadline.check("a new certificate triggers a connection attempt");
    }
}

#[tokio::test]
async fn mismatched_certificate_material_is_rejected_with_an_explanation() {
    let authority = Authority::new("ca");
    let subject = peer("a-0");
    let other = peer("a-1");
    let good = authority.sign(&subject, When::Now);
    let read = |material: &Material, pod: &str| {
        Identity::read(material, scope(&subject), pod).map(drop).map_err(|error| error.to_string())
    };
    read(&good, "a-0").unwrap();
    let wrong_key = Material { key: authority.sign(&other, When::Now).key, ..good.clone() };
    assert!(read(&wrong_key, "a-0").unwrap_err().contains("key"));
    assert!(read(&good, "a-1").unwrap_err().contains("not pod a-1 of engine"));
    assert!(read(&Material { authorities: String::new(), ..good.clone() }, "a-0").is_err());
    assert!(read(&Material { key: "no key".into(), ..good.clone() }, "a-0").is_err());
    assert!(!format!("{good:?}").contains("PRIVATE"));
}
