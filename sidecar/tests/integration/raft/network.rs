//! An in-process network with links that can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::backend::raft::RaftLog;
use decree_sidecar::backend::raft::transport::rpc::{
    Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse,
};
use decree_sidecar::backend::raft::types::{Entry, Member};
use openraft::EntryPayload;
use parking_lot::Mutex;

/// The links between all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    members: BTreeMap<String, RaftLog>,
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
}

impl Network {
    /// The transport for the member at `address`.
    pub(crate) fn transport(&self, address: &str) -> Arc<dyn RaftTransport> {
        Arc::new(Transport { network: self.clone(), from: address.to_owned() })
    }

    /// Attaches a member to `address`, or detaches it with `None`.
    pub(crate) fn connect(&self, address: &str, log: Option<RaftLog>) {
        match log {
            Some(log) => _ = self.0.lock().members.insert(address.to_owned(), log),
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
        *sent = Sent { entries: sent.entries + count, largest: sent.largest.max(bytes) };
    }

    /// Restores all cut links.
    pub(crate) fn heal(&self) {
        self.0.lock().cut.clear();
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.0.lock().cut.contains(&(from.to_owned(), to.to_owned()))
    }
}

#[derive(Debug)]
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
        let receiver = self.network.0.lock().members.get(&to.address).cloned();
        let Some(receiver) = receiver else {
            return Err(Error::NotSent("no member is at this address".into()));
        };
        let entries = matches!(&envelope.question, RpcRequest::Append(append) if !append.entries.is_empty());
        if let RpcRequest::Append(append) = &envelope.question {
            self.network.count(&to.address, &append.entries);
        }
        let delay = if entries { self.network.0.lock().delay } else { Duration::ZERO };
        // The receiver handles the request even if the caller stops waiting.
        let response = tokio::spawn(async move {
            let response = receiver.handle_rpc(envelope).await;
            // Even a zero sleep takes a millisecond.
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            response
        });
        let response = tokio::time::timeout(limit, response).await;
        if self.network.is_cut(&to.address, &self.from) {
            return time_out.await;
        }
        match response {
            Ok(Ok(response)) => response,
            Ok(Err(_)) | Err(_) => Err(Error::NoAnswer("the request timed out".into())),
        }
    }
}
