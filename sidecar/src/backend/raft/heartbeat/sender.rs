//! Publishes heartbeats to the Raft leader.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::heartbeat::Heartbeat;

use super::inbox::{HeartbeatStore, PATH};
use crate::backend::heartbeat::Publish;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The current Raft leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This agent.
    Own,
    /// Another agent.
    Other(Target),
}

/// Looks up the current leader.
pub(crate) trait LeaderLookup: Send + Sync + fmt::Debug {
    /// The leader as known to this member, if any.
    fn leader(&self) -> Option<Leader>;
}

/// Publishes heartbeats to the current leader.
#[derive(Debug)]
pub(crate) struct LeaderPublisher<L> {
    lookup: L,
    peers: PeerClient,
    heartbeats: HeartbeatStore,
}

impl<L: LeaderLookup> LeaderPublisher<L> {
    /// `heartbeats` is the local heartbeat store, used while this agent is the leader.
    pub(crate) fn new(lookup: L, peers: PeerClient, heartbeats: HeartbeatStore) -> Self {
        Self { lookup, peers, heartbeats }
    }
}

#[async_trait]
impl<L: LeaderLookup> Publish for LeaderPublisher<L> {
    async fn publish(&self, heartbeat: &Heartbeat) -> Result<(), String> {
        let target = match self.lookup.leader() {
            None => return Err("the group has no leader".into()),
            Some(Leader::Own) => {
                self.heartbeats.insert(heartbeat.clone());
                return Ok(());
            }
            Some(Leader::Other(target)) => target,
        };
        let body =
            serde_json::to_vec(heartbeat).map_err(|error| format!("cannot encode the heartbeat: {error}"))?;
        let sent = self.peers.call(&target, PATH, body.into(), PUBLISH_TIMEOUT).await;
        sent.map(drop).map_err(|error| error.to_string())
    }
}
