//! The leader's side of a log reversion: a follower lacks an entry that it has acknowledged, as after a restore of its disk.
//!
//! openraft would send the same append again without a pause, and count each rejection as a sign of life. This transport
//! turns the follower's responses into errors, so that it counts toward no quorum. The heartbeats continue, because the
//! follower [detects its loss](crate::backend::raft::recovery::fence) from them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;

use super::rpc::{AppendResponse, Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::types::{LogId, Member, MemberId, Vote};

/// Returns the last entry that a follower has acknowledged, if this member still leads it with that vote.
type MatchLookup = Box<dyn Fn(MemberId, Vote) -> Option<LogId> + Send + Sync>;

pub(crate) struct ReversionGuard {
    inner: Arc<dyn RaftTransport>,
    lookup: OnceLock<MatchLookup>,
    /// The followers that have lost entries, with the vote under which they acknowledged them.
    reverted: Mutex<BTreeMap<MemberId, Vote>>,
}

impl fmt::Debug for ReversionGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReversionGuard").field("reverted", &self.reverted).finish_non_exhaustive()
    }
}

impl ReversionGuard {
    pub(crate) fn new(inner: Arc<dyn RaftTransport>) -> Self {
        Self { inner, lookup: OnceLock::new(), reverted: Mutex::default() }
    }

    pub(crate) fn set_lookup(
        &self,
        lookup: impl Fn(MemberId, Vote) -> Option<LogId> + Send + Sync + 'static,
    ) {
        let _ = self.lookup.set(Box::new(lookup));
    }

    /// The current followers that have lost entries.
    pub(crate) fn reverted(&self) -> Vec<MemberId> {
        let mut reverted = self.reverted.lock();
        reverted.retain(|id, vote| self.matched(*id, *vote).is_some());
        reverted.keys().copied().collect()
    }

    fn matched(&self, id: MemberId, vote: Vote) -> Option<LogId> {
        self.lookup.get()?(id, vote)
    }

    /// Takes the response to an append after the entry `previous`. Returns whether the leader may count it.
    fn admits(&self, id: MemberId, vote: Vote, previous: Option<LogId>, response: &AppendResponse) -> bool {
        let mut reverted = self.reverted.lock();
        match response {
            AppendResponse::Conflict if previous <= self.matched(id, vote) => {
                if reverted.insert(id, vote) != Some(vote) {
                    tracing::warn!(member = id, "a follower has lost entries that it acknowledged");
                }
                false
            }
            // Any log accepts an append without a previous entry, which is how reads confirm the leader.
            AppendResponse::Success if previous.is_none() => reverted.get(&id) != Some(&vote),
            AppendResponse::Success => {
                reverted.remove(&id);
                true
            }
            _ => true,
        }
    }
}

#[async_trait]
impl RaftTransport for ReversionGuard {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let RpcRequest::Append(request) = &envelope.question else {
            return self.inner.ask(to, envelope, limit).await;
        };
        let id = envelope.to;
        let vote = request.vote;
        let previous = request.prev_log_id;
        match self.inner.ask(to, envelope, limit).await? {
            RpcResponse::Append(response) if !self.admits(id, vote, previous, &response) => {
                Err(Error::Refused("it has lost entries that it acknowledged".into()))
            }
            response => Ok(response),
        }
    }

    /// The pipeline repeats an append as a separate request if it conflicts on a stream.
    async fn open_stream(&self, id: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        self.inner.open_stream(id, to, limit).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::types::CommittedLeaderId;

    #[derive(Debug)]
    struct Offline;

    #[async_trait]
    impl RaftTransport for Offline {
        async fn ask(&self, _: &Member, _: RpcEnvelope, _: Duration) -> Result<RpcResponse, Error> {
            Err(Error::NotSent("offline".into()))
        }
    }

    #[test]
    fn a_reverted_follower_confirms_nothing_until_it_has_its_entries_again() {
        let entry = |index| Some(LogId::new(CommittedLeaderId::new(1), index));
        let vote = Vote::new_committed(1, 1);
        let guard = ReversionGuard::new(Arc::new(Offline));
        guard.set_lookup(move |_, _| entry(5));
        assert!(guard.admits(2, vote, entry(6), &AppendResponse::Conflict), "it is only behind");
        assert!(!guard.admits(2, vote, entry(5), &AppendResponse::Conflict));
        assert!(!guard.admits(2, vote, None, &AppendResponse::Success));
        assert!(guard.admits(3, vote, None, &AppendResponse::Success));
        assert_eq!(guard.reverted(), [2]);
        assert!(guard.admits(2, vote, entry(5), &AppendResponse::Success));
        assert!(guard.reverted().is_empty());
    }
}
