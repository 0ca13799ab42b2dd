//! An in-process network with links that can be cut or delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::backend::raft::RaftLog;
use decree_sidecar::backend::raft::transport::rpc::{
    Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream,
};
use decree_sidecar::backend::raft::types::{Entry, Member, MemberId};
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The links between all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    members: BTreeMap<String, Arc<RaftLog>>,
    /// Members that accept no streams, like those of older releases.
    without_streams: BTreeSet<String>,
    /// Links on which responses are held back, as (from, to) addresses of the responses.
    held: BTreeSet<(String, String)>,
    /// The time that a message takes in each direction.
    latency: Duration,
    /// Cut links, as (from, to) addresses.
    cut: BTreeSet<(String, String)>,
    /// Delay before appended entries are acknowledged, which simulates slow disks.
    delay: Duration,
    /// Keyed by destination address.
    sent: BTreeMap<String, Sent>,
}

/// Statistics on the entries sent to a member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sent {
    /// Total number of entries.
    pub(crate) entries: u64,
    /// Record bytes in the largest batch.
    pub(crate) largest: usize,
    /// The most requests that one stream has had in flight.
    pub(crate) deepest: usize,
}

impl Network {
    /// The transport for the member at `address`.
    pub(crate) fn transport(&self, address: &str) -> Arc<dyn RaftTransport> {
        Arc::new(Transport { network: self.clone(), from: address.to_owned() })
    }

    /// Attaches a member to `address`, or detaches it with `None`.
    pub(crate) fn connect(&self, address: &str, log: Option<RaftLog>) {
        match log {
            Some(log) => _ = self.0.lock().members.insert(address.to_owned(), Arc::new(log)),
            None => _ = self.0.lock().members.remove(address),
        }
    }

    /// Drops all traffic in one direction.
    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.0.lock().cut.insert((from.to_owned(), to.to_owned()));
    }

    /// Delays the acknowledgment of all further appends by `delay`.
    pub(crate) fn delay_appends(&self, delay: Duration) {
        self.0.lock().delay = delay;
    }

    /// Statistics for the address `to` so far.
    pub(crate) fn sent(&self, to: &str) -> Sent {
        self.0.lock().sent.get(to).copied().unwrap_or_default()
    }

    fn count(&self, to: &str, entries: &[Entry]) {
        let bytes = entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.record.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let count = entries.len() as u64;
        let bytes = bytes.sum();
        let mut state = self.0.lock();
        let sent = state.sent.entry(to.to_owned()).or_default();
        sent.entries += count;
        sent.largest = sent.largest.max(bytes);
    }

    /// Counts a request, and returns the delay of its response.
    fn record(&self, to: &str, request: &RpcRequest) -> Duration {
        let RpcRequest::Append(append) = request else { return self.latency() };
        self.count(to, &append.entries);
        let disk = if append.entries.is_empty() { Duration::ZERO } else { self.0.lock().delay };
        disk + self.latency()
    }

    /// Delays every message by `latency`.
    pub(crate) fn set_latency(&self, latency: Duration) {
        self.0.lock().latency = latency;
    }

    fn latency(&self) -> Duration {
        self.0.lock().latency
    }

    /// Makes the member at `address` accept only separate requests.
    pub(crate) fn disable_streams(&self, address: &str) {
        self.0.lock().without_streams.insert(address.to_owned());
    }

    /// Holds back responses until [`Self::release`]. They then arrive even if the link has been cut meanwhile.
    pub(crate) fn hold(&self, from: &str, to: &str) {
        self.0.lock().held.insert((from.to_owned(), to.to_owned()));
    }

    pub(crate) fn release(&self, from: &str, to: &str) {
        self.0.lock().held.remove(&(from.to_owned(), to.to_owned()));
    }

    async fn wait_until_released(&self, from: &str, to: &str) {
        while self.0.lock().held.contains(&(from.to_owned(), to.to_owned())) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn member(&self, address: &str) -> Option<Arc<RaftLog>> {
        self.0.lock().members.get(address).cloned()
    }

    /// Restores all cut links.
    pub(crate) fn heal(&self) {
        self.0.lock().cut.clear();
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.0.lock().cut.contains(&(from.to_owned(), to.to_owned()))
    }
}

#[derive(Clone, Debug)]
struct Transport {
    network: Network,
    from: String,
}

#[async_trait]
impl RaftTransport for Transport {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let time_out = async {
            tokio::time::sleep(limit).await;
            Err(Error::NoAnswer("the link is cut".into()))
        };
        if self.network.is_cut(&self.from, &to.address) {
            return time_out.await;
        }
        let Some(receiver) = self.network.member(&to.address) else {
            return Err(Error::NotSent("no member is at this address".into()));
        };
        let latency = self.network.latency();
        let delay = self.network.record(&to.address, &envelope.question);
        // The receiver handles the request even if the caller stops waiting.
        let response = tokio::spawn(async move {
            pause(latency).await;
            let response = receiver.handle_rpc(envelope).await;
            pause(delay).await;
            response
        });
        let response = tokio::time::timeout(limit, response).await;
        if self.network.is_cut(&to.address, &self.from) {
            return time_out.await;
        }
        let released =
            tokio::time::timeout(limit, self.network.wait_until_released(&to.address, &self.from)).await;
        match (response, released) {
            (Ok(Ok(response)), Ok(())) => response,
            _ => Err(Error::NoAnswer("the request timed out".into())),
        }
    }

    async fn open_stream(&self, _: MemberId, to: &Member, _: Duration) -> Option<Box<dyn RpcStream>> {
        if self.network.0.lock().without_streams.contains(&to.address) {
            return None;
        }
        let receiver = self.network.member(&to.address)?;
        Some(Box::new(Stream::open(self.clone(), to.address.clone(), &receiver)))
    }
}

async fn pause(duration: Duration) {
    // Even a zero sleep takes a millisecond.
    if !duration.is_zero() {
        sleep(duration).await;
    }
}

/// An ordered stream. After a cut link has lost a message, nothing follows it.
#[derive(Debug)]
struct Stream {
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
    fn open(transport: Transport, to: String, receiver: &Arc<RaftLog>) -> Self {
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
