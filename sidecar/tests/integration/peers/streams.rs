//! A stream carries Raft RPCs in order over the peer transport, and each message is checked like a request.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::backend::raft::peers::MAX_BODY_BYTES;
use decree_sidecar::backend::raft::transport::http::{PeerTransport, RpcService, router};
use decree_sidecar::backend::raft::transport::rpc::{
    Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream,
};
use decree_sidecar::backend::raft::types::Member;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::listener::{CALL_TIMEOUT, Caller, Listener};
use crate::support::authority::Authority;
use crate::wait::eventually;

/// The sender that the service refuses.
const REFUSED: u64 = 13;

/// Records the senders, and responds with each after a pause that depends on it.
#[derive(Default)]
struct Service(Mutex<Vec<u64>>);

#[async_trait]
impl RpcService for Service {
    async fn answer(&self, pod: &str, envelope: RpcEnvelope) -> Result<RpcResponse, Error> {
        self.0.lock().push(envelope.from);
        if envelope.from == REFUSED {
            return Err(Error::Refused(format!("not from {pod}")));
        }
        sleep(Duration::from_millis(envelope.from % 7)).await;
        Ok(RpcResponse::Head(Some(envelope.from)))
    }
}

fn envelope(from: u64, bytes: usize) -> RpcEnvelope {
    let question = RpcRequest::Propose(vec![Bytes::from(vec![0; bytes])]);
    RpcEnvelope { incarnation: "i".into(), from, to: 0, question }
}

async fn open(caller: &Caller, listener: &Listener) -> Option<Box<dyn RpcStream>> {
    caller.wait_until_reachable(&listener.target("a-0")).await;
    let member = Member { agent: "a-0".into(), address: listener.address.to_string(), zone: String::new() };
    PeerTransport::new(caller.peers.clone()).open_stream(0, &member, CALL_TIMEOUT).await
}

async fn receive(stream: &mut dyn RpcStream) -> Result<RpcResponse, Error> {
    timeout(CALL_TIMEOUT, stream.receive()).await.expect("the stream responds or fails")
}

#[tokio::test]
async fn messages_are_handled_in_order_and_each_is_checked() {
    let authority = Authority::new("ca");
    let service = Arc::new(Service::default());
    let listener = Listener::with_routes(authority.agent("a-0"), router(service.clone()));
    let caller = Caller::new(authority.agent("a-1"));
    let mut stream = open(&caller, &listener).await.unwrap();
    for from in 0..300 {
        // Some exceed the flow control window.
        stream.send(envelope(from, if from % 100 == 0 { 3 << 20 } else { 100 })).unwrap();
    }
    for from in 0..300 {
        let expected = match from {
            REFUSED => Err(Error::Refused("not from a-1".into())),
            _ => Ok(RpcResponse::Head(Some(from))),
        };
        assert_eq!(receive(&mut *stream).await, expected);
    }
    assert_eq!(*service.0.lock(), (0..300).collect::<Vec<_>>());

    stream.send(envelope(0, MAX_BODY_BYTES)).unwrap();
    assert!(matches!(receive(&mut *stream).await, Err(Error::NoAnswer(_))));
    assert_eq!(service.0.lock().len(), 300, "a message above the limit is not handled");
    assert!(open(&caller, &listener).await.is_some());
}

#[tokio::test]
async fn a_peer_without_the_route_opens_no_stream() {
    let authority = Authority::new("ca");
    let listener = Listener::open(authority.agent("a-0")).await;
    assert!(open(&Caller::new(authority.agent("a-1")), &listener).await.is_none());
}

#[tokio::test]
async fn a_stream_outlasts_a_new_certificate_and_ends_with_the_listener() {
    let authority = Authority::new("ca");
    let listener = Listener::with_routes(authority.agent("a-0"), router(Arc::new(Service::default())));
    let caller = Caller::new(authority.agent("a-1"));
    let mut stream = open(&caller, &listener).await.unwrap();
    assert!(stream.is_current());
    caller.identity.send_replace(Some(authority.agent("a-1")));
    eventually("the connection is replaced", async || !stream.is_current()).await;
    stream.send(envelope(1, 0)).unwrap();
    assert_eq!(receive(&mut *stream).await, Ok(RpcResponse::Head(Some(1))));
    listener.close().await;
    assert!(matches!(receive(&mut *stream).await, Err(Error::NoAnswer(_))));
}
