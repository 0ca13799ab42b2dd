//! An in-process network with links that can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::backend::raft::RaftLog;
use decree_sidecar::backend::raft::transport::rpc::{
    Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse,
};
use decree_sidecar::backend::raft::types::{Entry, Member};
use openraft::EntryPayload;

/// The links between all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lines(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    members: BTreeMap<String, RaftLog>,
    /// Cut links, as (from, to) addresses.
    cut: BTreeSet<(String, String)>,
    /// Delay before appended entries are acknowledged, which simulates slow disks.
    slow: Duration,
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

impl Lines {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// The transport for the member at `address`.
    pub(crate) fn of(&self, address: &str) -> Arc<dyn RaftTransport> {
        Arc::new(Line { lines: self.clone(), own: address.to_owned() })
    }

    /// Attaches a member to `address`, or detaches it with `None`.
    pub(crate) fn connect(&self, address: &str, log: Option<RaftLog>) {
        match log {
            Some(log) => _ = self.state().members.insert(address.to_owned(), log),
            None => _ = self.state().members.remove(address),
        }
    }

    /// Drops all traffic in one direction.
    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.state().cut.insert((from.to_owned(), to.to_owned()));
    }

    /// Delays the acknowledgment of all further appends by `slow`.
    pub(crate) fn slow(&self, slow: Duration) {
        self.state().slow = slow;
    }

    /// Statistics for the address `to` so far.
    pub(crate) fn sent(&self, to: &str) -> Sent {
        self.state().sent.get(to).copied().unwrap_or_default()
    }

    fn count(&self, to: &str, entries: &[Entry]) {
        let bytes = entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.record.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let (count, bytes) = (entries.len() as u64, bytes.sum());
        let mut state = self.state();
        let sent = state.sent.entry(to.to_owned()).or_default();
        *sent = Sent { entries: sent.entries + count, largest: sent.largest.max(bytes) };
    }

    /// Restores all cut links.
    pub(crate) fn mend(&self) {
        self.state().cut.clear();
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.state().cut.contains(&(from.to_owned(), to.to_owned()))
    }
}

#[derive(Debug)]
struct Line {
    lines: Lines,
    own: String,
}

#[async_trait]
impl RaftTransport for Line {
    async fn ask(&self, to: &Member, letter: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let silence = async {
            tokio::time::sleep(limit).await;
            Err(Error::NoAnswer("nothing came back".into()))
        };
        if self.lines.is_cut(&self.own, &to.address) {
            return silence.await;
        }
        let there = self.lines.state().members.get(&to.address).cloned();
        let Some(there) = there else { return Err(Error::NotSent("nobody is there".into())) };
        let entries = matches!(&letter.question, RpcRequest::Append(append) if !append.entries.is_empty());
        if let RpcRequest::Append(append) = &letter.question {
            self.lines.count(&to.address, &append.entries);
        }
        let slow = if entries { self.lines.state().slow } else { Duration::ZERO };
        // The receiver handles the request even if the caller stops waiting.
        let answer = tokio::spawn(async move {
            let answer = there.answer(letter).await;
            // Even a zero sleep takes a millisecond.
            if !slow.is_zero() {
                tokio::time::sleep(slow).await;
            }
            answer
        });
        let answer = tokio::time::timeout(limit, answer).await;
        if self.lines.is_cut(&to.address, &self.own) {
            return silence.await;
        }
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(Error::NoAnswer("it takes too long".into())),
        }
    }
}
