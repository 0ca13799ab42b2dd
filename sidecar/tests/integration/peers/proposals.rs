//! A leader buffers only a few large forwarded proposals, however many are sent.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use decree_sidecar::backend::raft::transport::http::{PeerTransport, RpcService, router};
use decree_sidecar::backend::raft::transport::rpc::{
    Error, ProposeResult, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse,
};
use decree_sidecar::backend::raft::types::Member;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use super::listener::{CALL_TIMEOUT, Caller, Listener};
use crate::support::authority::Authority;

const LARGE: usize = 3 << 20;

/// Orders a small proposal at once, and a large one when the test allows it.
struct Leader(watch::Receiver<bool>);

#[async_trait]
impl RpcService for Leader {
    async fn answer(&self, _: &str, envelope: RpcEnvelope) -> Result<RpcResponse, Error> {
        let RpcRequest::Propose(records) = envelope.question else { panic!("not a proposal") };
        if records[0].len() == LARGE {
            self.0.clone().wait_for(|is_allowed| *is_allowed).await.unwrap();
        }
        Ok(RpcResponse::Propose(vec![ProposeResult::Ordered(1)]))
    }
}

#[tokio::test]
async fn large_proposals_beyond_the_budget_find_the_log_full_and_small_ones_pass() {
    let authority = Authority::new("ca");
    let (allow, allowed) = watch::channel(false);
    let listener = Listener::with_routes(authority.agent("a-0"), router(Arc::new(Leader(allowed))));
    let caller = Caller::new(authority.agent("a-1"));
    caller.wait_until_reachable(&listener.target("a-0")).await;
    let transport = PeerTransport::new(caller.peers.clone());
    let leader = Member { agent: "a-0".into(), address: listener.address.to_string(), zone: String::new() };
    let propose = async |bytes: usize| {
        let question = RpcRequest::Propose(vec![Bytes::from(vec![7; bytes])]);
        let envelope = RpcEnvelope { incarnation: "i".into(), from: 2, to: 1, question };
        transport.ask(&leader, envelope, CALL_TIMEOUT).await.unwrap()
    };
    let full = RpcResponse::Propose(vec![ProposeResult::Full]);
    let ordered = RpcResponse::Propose(vec![ProposeResult::Ordered(1)]);

    let mut large: FuturesUnordered<_> = (0..8).map(|_| propose(LARGE)).collect();
    for _ in 0..5 {
        assert_eq!(large.next().await.unwrap(), full);
    }
    assert_eq!(propose(200).await, ordered);
    allow.send_replace(true);
    assert_eq!(large.collect::<Vec<_>>().await, vec![ordered.clone(); 3]);
    assert_eq!(propose(LARGE).await, ordered);
}
