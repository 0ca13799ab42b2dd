//! Adds the purged entries' effect to outgoing snapshots, of which openraft only knows the metadata.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::storage::log_store::Store;
use crate::backend::raft::types::{Member, MemberId};

#[derive(Debug)]
pub(crate) struct PrefixTransport {
    pub(crate) inner: Arc<dyn RaftTransport>,
    pub(crate) store: Store,
}

#[async_trait]
impl RaftTransport for PrefixTransport {
    async fn ask(
        &self,
        to: &Member,
        mut envelope: RpcEnvelope,
        limit: Duration,
    ) -> Result<RpcResponse, Error> {
        if let RpcRequest::Snapshot(vote, meta) = envelope.question {
            let prefix = self.store.prefix_at(meta.last_log_id);
            let prefix =
                prefix.ok_or_else(|| Error::NotSent("a newer snapshot has replaced this one".into()))?;
            let prefix = serde_json::to_string(&prefix).map_err(|error| Error::NotSent(error.to_string()))?;
            envelope.question = RpcRequest::SnapshotWithPrefix(vote, meta, prefix);
        }
        self.inner.ask(to, envelope, limit).await
    }

    /// Streams carry only appends.
    async fn open_stream(&self, id: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        self.inner.open_stream(id, to, limit).await
    }
}
