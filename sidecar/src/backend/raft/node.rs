//! The local member's shared state: the openraft node, its storage and its transport.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::group::Durability;
use decree_wire::position::Position;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use super::membership::holders::SnapshotHolders;
use super::mirror::status::MirrorStatus;
use super::recovery::freeze::Freeze;
use super::storage::genesis::Genesis;
use super::storage::log_store::Store;
use super::storage::state_machine::{Raft, SnapshotBound};
use super::storage::watermark::DiskMonitor;
use super::transport::addresses::AddressBook;
use super::transport::rpc::{self, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse};
use super::types::{Member, MemberId, Metrics};

/// Delay between polls, for example while waiting for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The local member's shared state.
#[derive(Debug)]
pub struct RaftNode {
    /// The openraft node.
    pub raft: Raft,
    /// The on-disk log.
    pub store: Store,
    /// The group's bootstrap parameters.
    pub genesis: Genesis,
    /// The transport to other members.
    pub ask: Arc<dyn RaftTransport>,
    /// The disk space monitor.
    pub room: DiskMonitor,
    /// The last entry that the next snapshot covers.
    pub upto: SnapshotBound,
    /// Address overrides for other members.
    pub places: AddressBook,
    /// The freeze state.
    pub hold: Freeze,
    /// The ingest and publish status.
    pub mirrored: MirrorStatus,
    /// The members that hold the group's snapshots.
    pub holders: SnapshotHolders,
}

/// The current leader, as far as this member knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This member. It may have been deposed without knowing it yet.
    Me,
    /// Another member.
    Other(MemberId, Member),
    /// No leader is known.
    Unknown,
}

impl RaftNode {
    /// Returns the member ID.
    pub fn id(&self) -> MemberId {
        self.store.id()
    }

    /// Whether the group uses `Published` durability, where entries become visible only once published.
    pub fn is_published(&self) -> bool {
        self.genesis.durability == Durability::Published
    }

    /// Returns a copy of openraft's current metrics.
    pub fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Returns the current leader.
    pub fn leader(&self) -> Leader {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match metrics.current_leader {
            Some(id) if id == self.id() && metrics.state == ServerState::Leader => Leader::Me,
            Some(id) if id == self.id() => Leader::Unknown,
            Some(id) => match metrics.membership_config.get_node(&id) {
                Some(member) => Leader::Other(id, member.clone()),
                None => Leader::Unknown,
            },
            None => Leader::Unknown,
        }
    }

    /// Whether the latest membership that this member knows has it as a voter.
    pub(crate) fn is_voter(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().any(|voter| voter == self.id())
    }

    /// Waits until this member learns of a leader other than `leader`.
    pub(crate) async fn leader_changed(&self, leader: MemberId) {
        // The full metrics change with every entry and would wake every waiter each time.
        let mut metrics = self.raft.server_metrics();
        loop {
            let other = metrics.borrow_watched().current_leader.is_some_and(|current| current != leader);
            if other || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Sleeps briefly before the caller polls again.
    pub(crate) async fn poll_delay(&self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Sends an RPC to another member.
    ///
    /// # Errors
    /// See [`rpc::Error`].
    pub async fn call(
        &self,
        (to, member): (MemberId, &Member),
        request: RpcRequest,
        limit: Duration,
    ) -> Result<RpcResponse, rpc::Error> {
        self.ask.ask(member, self.envelope(to, request), limit).await
    }

    pub(crate) fn envelope(&self, to: MemberId, request: RpcRequest) -> RpcEnvelope {
        RpcEnvelope {
            incarnation: self.genesis.incarnation.0.clone(),
            from: self.id(),
            to,
            question: request,
        }
    }

    /// Converts a Raft index to a position.
    pub fn position(&self, index: u64) -> Position {
        self.genesis.position(index)
    }

    /// Converts a position to a Raft index. A position that was never assigned maps to the next entry.
    pub fn index(&self, position: Position) -> u64 {
        self.genesis.index(position)
    }
}
