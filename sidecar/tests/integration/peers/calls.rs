//! Every call returns in time, with either a response or an error that tells whether the peer may have
//! received it.

use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backend::raft::peers::{Error, MAX_BODY_BYTES, Target};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::listener::{CALL_TIMEOUT, Caller, Listener};
use super::proxy::Proxy;
use crate::support::authority::Authority;
use crate::support::ports::{free_port, listen_async};
use crate::wait::eventually;

/// A call timeout that does not expire during a test.
const NEVER: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn concurrent_calls_share_one_connection_and_carry_the_callers_identity() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let proxy = Proxy::start(listener.address).await;
    let caller = Caller::new(authority.agent("a-1"));
    let target = proxy.target("a-0");
    let calls = (0..200).map(|n| {
        let peers = caller.peers.clone();
        let target = target.clone();
        tokio::spawn(async move {
            let response =
                peers.call(&target, "/echo", Bytes::from(n.to_string()), CALL_TIMEOUT).await.unwrap();
            assert_eq!(response, format!("a-1 says {n}"));
        })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.unwrap();
    }
    assert_eq!(proxy.connections(), 1);
}

#[tokio::test]
async fn bodies_up_to_the_limit_pass_and_larger_ones_are_rejected() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let caller = Caller::new(authority.agent("a-1"));
    caller.wait_until_reachable(&listener.target("a-0")).await;
    let large = Bytes::from(vec![7; MAX_BODY_BYTES]);
    let response = caller.peers.call(&listener.target("a-0"), "/size", large, CALL_TIMEOUT).await.unwrap();
    assert_eq!(response, MAX_BODY_BYTES.to_string());
    let larger = Bytes::from(vec![7; MAX_BODY_BYTES + 1]);
    let refused = caller.peers.call(&listener.target("a-0"), "/size", larger, CALL_TIMEOUT).await;
    assert!(matches!(refused, Err(Error::Refused { status: 413, .. })), "{refused:?}");
    let unknown = caller.peers.call(&listener.target("a-0"), "/nothing", Bytes::new(), CALL_TIMEOUT).await;
    assert!(matches!(unknown, Err(Error::Refused { status: 404, .. })), "{unknown:?}");
}

#[tokio::test]
async fn errors_distinguish_unsent_requests_from_possibly_received_ones() {
    let authority = Authority::new("ca");
    let caller = Caller::new(authority.agent("a-1"));
    let listener = Listener::open(authority.agent("a-0")).await;
    let address = listener.address;
    let target = listener.target("a-0");
    let call = |path: &'static str, limit| {
        let peers = caller.peers.clone();
        let target = target.clone();
        async move { peers.call(&target, path, Bytes::new(), limit).await }
    };
    caller.wait_until_reachable(&target).await;
    let timed_out =
        timeout(CALL_TIMEOUT, call("/hang", Duration::from_millis(200))).await.expect("the call times out");
    assert!(matches!(timed_out, Err(Error::NoAnswer { .. })), "{timed_out:?}");

    let in_flight = tokio::spawn(call("/slow", NEVER));
    listener.wait_for_slow_call().await;
    drop(listener);
    let lost = timeout(CALL_TIMEOUT, in_flight).await.expect("a lost connection fails the call").unwrap();
    assert!(matches!(lost, Err(Error::NoAnswer { .. })), "{lost:?}");

    let unreachable = call("/echo", CALL_TIMEOUT).await;
    assert!(matches!(unreachable, Err(Error::NotSent { .. })), "{unreachable:?}");

    let listener = Listener::open_at(address, authority.agent("a-0")).await;
    caller.wait_until_reachable(&target).await;
    listener.close().await;
}

#[tokio::test]
async fn a_peer_is_reached_although_each_handshake_outlasts_the_wait_of_a_call() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let slow = listen_async(free_port());
    let target = Target { pod: "a-0".into(), address: slow.local_addr().unwrap().to_string() };
    let address = listener.address;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = slow.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(1500)).await;
                let mut server = TcpStream::connect(address).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    Caller::new(authority.agent("a-1")).wait_until_reachable(&target).await;
}

#[tokio::test]
async fn an_unresponsive_connection_is_dropped_and_reestablished() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    let proxy = Proxy::start(listener.address).await;
    let caller = Caller::new(authority.agent("a-1"));
    let target = proxy.target("a-0");
    caller.wait_until_reachable(&target).await;
    proxy.partition();
    let timed_out = caller.peers.call(&target, "/echo", Bytes::new(), Duration::from_millis(100)).await;
    assert!(matches!(timed_out, Err(Error::NoAnswer { .. })), "{timed_out:?}");
    let call = caller.peers.call(&target, "/echo", Bytes::new(), NEVER);
    let lost = timeout(CALL_TIMEOUT, call).await.expect("an unanswered ping fails the call");
    assert!(matches!(lost, Err(Error::NoAnswer { .. } | Error::NotSent { .. })), "{lost:?}");
    proxy.heal();
    let reconnect = eventually("a call succeeds", async || {
        caller.peers.call(&target, "/echo", Bytes::new(), NEVER).await.is_ok()
    });
    timeout(CALL_TIMEOUT, reconnect).await.expect("the client reconnects");
    assert!(proxy.connections() >= 2);
}
