//! Remembers which followers refuse the leader's heartbeats because of their log, so that the leader can report it.
//!
//! Such a follower's own report does not reach the operator, because it knows no leader to send it to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::types::{Member, MemberId};

/// How long a refusal counts unless it is repeated.
const EXPIRY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFault {
    Conflict,
    Damage,
}

impl LogFault {
    /// Leaders of other releases look for this text, so it must not change.
    pub(crate) fn refusal(self) -> &'static str {
        match self {
            Self::Conflict => "this member's log conflicts with the leader's",
            Self::Damage => "this member's log is damaged",
        }
    }
}

#[derive(Debug)]
pub(crate) struct RefusalTracker {
    inner: Arc<dyn RaftTransport>,
    faults: Mutex<BTreeMap<MemberId, (LogFault, Instant)>>,
}

impl RefusalTracker {
    pub(crate) fn new(inner: Arc<dyn RaftTransport>) -> Self {
        Self { inner, faults: Mutex::default() }
    }

    /// The followers that currently report this fault.
    pub(crate) fn followers_with(&self, fault: LogFault) -> Vec<MemberId> {
        let mut faults = self.faults.lock();
        faults.retain(|_, (_, seen)| seen.elapsed() < EXPIRY);
        faults.iter().filter(|(_, (found, _))| *found == fault).map(|(id, _)| *id).collect()
    }
}

#[async_trait]
impl RaftTransport for RefusalTracker {
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error> {
        let id = envelope.to;
        let is_append = matches!(envelope.question, RpcRequest::Append(_));
        let response = self.inner.ask(to, envelope, limit).await;
        if is_append
            && let Err(Error::Refused(why)) = &response
            && let Some(fault) =
                [LogFault::Conflict, LogFault::Damage].into_iter().find(|fault| why.contains(fault.refusal()))
        {
            self.faults.lock().insert(id, (fault, Instant::now()));
        }
        response
    }

    /// Heartbeats are never sent on a stream.
    async fn open_stream(&self, id: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        self.inner.open_stream(id, to, limit).await
    }
}
