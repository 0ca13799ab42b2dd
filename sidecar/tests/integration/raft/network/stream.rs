//! An ordered stream on the in-process network. After a cut link has lost a message, nothing follows it.

use std::future::pending;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use decree_sidecar::backend::raft::RaftLog;
use decree_sidecar::backend::raft::transport::rpc::{Error, RpcEnvelope, RpcResponse, RpcStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Transport, pause};

#[derive(Debug)]
pub(super) struct Stream {
    transport: Transport,
    to: String,
    receiver: Weak<RaftLog>,
    /// With the time of arrival.
    requests: UnboundedSender<(Instant, RpcEnvelope)>,
    responses: UnboundedReceiver<Result<RpcResponse, Error>>,
    in_flight: usize,
    _tasks: JoinSet<Option<()>>,
}

impl Stream {
    pub(super) fn open(transport: Transport, to: String, receiver: &Arc<RaftLog>) -> Self {
        let receiver = Arc::downgrade(receiver);
        let (requests, mut arriving) = unbounded_channel::<(Instant, RpcEnvelope)>();
        let (respond, mut returning) = unbounded_channel();
        let (returned, responses) = unbounded_channel();
        let mut tasks = JoinSet::new();
        let Transport { network, from } = transport.clone();
        let address = to.clone();
        let member = receiver.clone();
        tasks.spawn(async move {
            loop {
                let (arrival, envelope) = arriving.recv().await?;
                pause(arrival.saturating_duration_since(Instant::now())).await;
                if network.is_cut(&from, &address) {
                    return pending().await;
                }
                let delay = network.record(&address, &envelope.question);
                let response = member.upgrade()?.handle_rpc(envelope).await;
                if network.is_cut(&address, &from) {
                    return pending().await;
                }
                respond.send((Instant::now() + delay, response)).ok()?;
            }
        });
        let Transport { network, from } = transport.clone();
        let address = to.clone();
        tasks.spawn(async move {
            loop {
                let (arrival, response) = returning.recv().await?;
                pause(arrival.saturating_duration_since(Instant::now())).await;
                network.wait_until_released(&address, &from).await;
                returned.send(response).ok()?;
            }
        });
        Self { transport, to, receiver, requests, responses, in_flight: 0, _tasks: tasks }
    }
}

fn closed() -> Error {
    Error::NoAnswer("the member has stopped".into())
}

#[async_trait]
impl RpcStream for Stream {
    fn send(&mut self, envelope: RpcEnvelope) -> Result<(), Error> {
        let arrival = Instant::now() + self.transport.network.latency();
        self.in_flight += 1;
        let mut state = self.transport.network.0.lock();
        let sent = state.sent.entry(self.to.clone()).or_default();
        sent.deepest = sent.deepest.max(self.in_flight);
        self.requests.send((arrival, envelope)).map_err(|_| closed())
    }

    async fn receive(&mut self) -> Result<RpcResponse, Error> {
        let response = self.responses.recv().await.ok_or_else(closed)?;
        self.in_flight -= 1;
        response
    }

    fn is_current(&self) -> bool {
        let member = self.transport.network.member(&self.to);
        member.is_some_and(|member| Arc::as_ptr(&member) == self.receiver.as_ptr())
    }
}
