//! Rejected peers and their cost: unknown CAs, other engines, expired or not yet valid certificates, and
//! garbage.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use decree_sidecar::backend::raft::peers::Error;
use decree_sidecar::backend::raft::peers::identity::{Identity, Scope};
use decree_wire::identity::Peer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::listener::{CALL_TIMEOUT, Caller, Listener, rejections};
use crate::support::authority::{Authority, When, identity, peer, scope};
use crate::support::insecure_client;
use crate::wait::eventually;

/// Asserts that the listener rejects `identity` for `reason` and that the call is reported as not sent.
async fn assert_rejected(listener: &Listener, identity: Arc<Identity>, reason: &str) {
    let before = listener.rejections(reason);
    let caller = Caller::new(identity);
    let response = caller.peers.call(&listener.target("a-0"), "/echo", Bytes::new(), CALL_TIMEOUT).await;
    assert!(matches!(response, Err(Error::NotSent { .. })), "{reason}: {response:?}");
    eventually(reason, async || listener.rejections(reason) == before + 1).await;
}

#[tokio::test]
async fn untrusted_expired_and_not_yet_valid_certificates_are_rejected_and_counted() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let subject = peer("a-1");
    let signed = |by: &Authority, subject: &Peer, when| {
        // The callers trust the listener, but the listener must not trust them.
        let mut material = by.sign(subject, when);
        material.authorities.clone_from(&authority.certificate);
        identity(&material, subject)
    };
    assert_rejected(&listener, signed(&Authority::new("ca"), &subject, When::Now), "authority").await;
    assert_rejected(&listener, signed(&authority, &subject, When::LongAgo), "expired").await;
    assert_rejected(&listener, signed(&authority, &subject, When::InTheFuture), "not_yet_valid").await;
    let caller = Caller::new(signed(&authority, &subject, When::Now));
    caller.wait_until_reachable(&listener.target("a-0")).await;
}

#[tokio::test]
async fn another_engine_is_rejected_by_both_client_and_server() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    for foreign in [
        Peer { engine: "other".into(), ..peer("a-1") },
        Peer { namespace: "other".into(), ..peer("a-1") },
        Peer { cluster: "other".into(), ..peer("a-1") },
    ] {
        let caller = Caller::new(identity(&authority.sign(&foreign, When::Now), &foreign));
        let response = caller.peers.call(&listener.target("a-0"), "/echo", Bytes::new(), CALL_TIMEOUT).await;
        assert!(matches!(response, Err(Error::NotSent { .. })), "{response:?}");
        assert_eq!(rejections(&caller.metrics, "engine"), 1, "the client rejects the server");
    }
    // The listener also rejects a client that skips server verification.
    let foreign = Peer { engine: "other".into(), ..peer("a-1") };
    let status = connect_as(&listener, &authority, &foreign).await;
    assert!(status.is_err(), "{status:?}");
    eventually("the rejection is counted", async || listener.rejections("engine") == 1).await;
}

/// Connects with a plain rustls client that trusts any server. Returns the result of the first read.
async fn connect_as(listener: &Listener, authority: &Authority, peer: &Peer) -> std::io::Result<usize> {
    let material = authority.sign(peer, When::Now);
    let config = insecure_client::config(Some(&material));
    let stream = TcpStream::connect(listener.address).await?;
    let name = "peer.decree.invalid".try_into().unwrap();
    let mut stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    stream.read(&mut [0; 64]).await
}

#[tokio::test]
async fn a_client_without_a_certificate_is_rejected() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let stream = TcpStream::connect(listener.address).await.unwrap();
    let name = "peer.decree.invalid".try_into().unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(insecure_client::config(None)));
    if let Ok(mut stream) = connector.connect(name, stream).await {
        assert!(stream.read(&mut [0; 64]).await.is_err());
    }
    eventually("the rejection is counted", async || listener.rejections("no_certificate") == 1).await;
}

#[tokio::test]
async fn the_server_closes_the_connection_of_a_deleted_pod() {
    let authority = Authority::new("ca");
    let subject = peer("a-0");
    let material = authority.sign(&subject, When::Now);
    let listener = Listener::open(identity(&material, &subject)).await;
    let caller = Caller::new(authority.agent("a-1"));
    let target = listener.target("a-0");
    caller.wait_until_reachable(&target).await;
    let gone = Scope { gone: BTreeSet::from([peer("a-1").uid]), ..scope(&subject) };
    listener.identity.send_replace(Some(Arc::new(Identity::read(&material, gone, "a-0").unwrap())));
    eventually("the connection is rejected", async || listener.rejections("gone") > 0).await;
    let response = caller.peers.call(&target, "/echo", Bytes::new(), CALL_TIMEOUT).await;
    assert!(response.is_err(), "{response:?}");
}

#[tokio::test]
async fn the_client_stops_using_its_connection_to_a_deleted_pod() {
    let authority = Authority::new("ca");
    let subject = peer("a-1");
    let material = authority.sign(&subject, When::Now);
    let listener = Listener::open(authority.agent("a-0")).await;
    let caller = Caller::new(identity(&material, &subject));
    let target = listener.target("a-0");
    caller.wait_until_reachable(&target).await;
    let gone = Scope { gone: BTreeSet::from([peer("a-0").uid]), ..scope(&subject) };
    caller.identity.send_replace(Some(Arc::new(Identity::read(&material, gone, "a-1").unwrap())));
    eventually("the peer is rejected", async || rejections(&caller.metrics, "gone") > 0).await;
    let response = caller.peers.call(&target, "/echo", Bytes::new(), CALL_TIMEOUT).await;
    assert!(matches!(response, Err(Error::NotSent { .. })), "{response:?}");
}

#[tokio::test]
async fn a_different_pod_at_the_target_address_is_rejected() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let caller = Caller::new(authority.agent("a-1"));
    let response = caller.peers.call(&listener.target("a-2"), "/echo", Bytes::new(), CALL_TIMEOUT).await;
    assert!(matches!(&response, Err(Error::NotSent { why, .. }) if why.contains("a-0")), "{response:?}");
    assert_eq!(rejections(&caller.metrics, "pod"), 1);
}

#[tokio::test]
async fn garbage_and_idle_connections_are_dropped_and_do_not_block_peers() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let mut idle = Vec::new();
    for _ in 0..200 {
        idle.push(TcpStream::connect(listener.address).await.unwrap());
    }
    let mut written = 0;
    for _ in 0..8 {
        let mut stream = TcpStream::connect(listener.address).await.unwrap();
        let garbage = vec![0xd6; 1 << 16];
        while written < 1 << 30 && stream.write_all(&garbage).await.is_ok() {
            written += garbage.len();
        }
    }
    assert!(written < 64 << 20, "{written} bytes of garbage were accepted");
    eventually("the rejection is counted", async || listener.rejections("handshake") >= 8).await;
    assert!(listener.rejections("crowded") >= 200 - 32, "evicted handshakes are counted too");
    let caller = Caller::new(authority.agent("a-1"));
    caller.wait_until_reachable(&listener.target("a-0")).await;
    let response =
        caller.peers.call(&listener.target("a-0"), "/echo", Bytes::from("me"), CALL_TIMEOUT).await.unwrap();
    assert_eq!(response, "a-1 says me");
    drop(idle);
}
