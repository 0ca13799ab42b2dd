//! Released names of functions and methods in the backends.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use decree_wire::group;
use decree_wire::heartbeat::{Heartbeat, Trouble};
use decree_wire::identity::Peer;
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::{Incarnation, Position};
use tokio::sync::watch;

use crate::backend::raft::RaftLog;
use crate::backend::raft::codec::Kind;
use crate::backend::raft::heartbeat::inbox::HeartbeatStore;
use crate::backend::raft::leader::Leadership;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::membership;
use crate::backend::raft::mirror::cursors::TopicProgress;
#[cfg(feature = "kafka")]
use crate::backend::raft::mirror::kafka::decisions::KafkaDecisions;
use crate::backend::raft::mirror::memory::MemoryDecisions;
use crate::backend::raft::mirror::status::{MirrorStatus, State};
use crate::backend::raft::node::RaftNode;
use crate::backend::raft::peers::identity::Identity;
use crate::backend::raft::peers::rejection::{Refusal, Refusals};
use crate::backend::raft::recovery::freeze::{Freeze, FreezeGuard};
use crate::backend::raft::recovery::isolation::IsolationTimer;
use crate::backend::raft::recovery::restore::{RestoreRequest, RestoreRequests};
use crate::backend::raft::sequencer::Sequencer;
use crate::backend::raft::storage::disk::Disk;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::log_store::{self, OfflineStore, Store};
use crate::backend::raft::storage::watermark::{DiskMonitor, VolumeLimit};
use crate::backend::raft::transport::addresses::AddressBook;
use crate::backend::raft::transport::handler::RpcHandler;
use crate::backend::raft::transport::rpc::{self, ProposeResult, RpcEnvelope, RpcRequest, RpcResponse};
use crate::backend::raft::types::{Member, MemberId};
use crate::log::Error;

pub(crate) mod in_codec {
    pub use crate::backend::raft::codec::{checksum as sum, decode as open};
}

pub(crate) mod in_leave {
    pub use crate::backend::raft::membership::leave::{is_voter as needed, wait_until_removed as let_go};
}

pub(crate) mod in_read_index {
    pub use crate::backend::raft::read_index::committed_head as ordered;
}

pub(crate) mod in_recovery {
    pub use crate::backend::raft::recovery::{read_step as noted, write_step as note};
}

impl RaftLog {
    renamed! {
        fn begun(&self) -> bool = has_state;
        async fn answer(&self, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> = handle_rpc;
        fn room(&self) -> Result<(), String> = check_disk_space;
        fn fills_up(&self) -> Option<Trouble> = disk_warning;
        async fn lead(&self) -> Leadership = wait_for_leadership;
        fn places(&self) -> &AddressBook = addresses;
        async fn hold(&self) -> Result<(), Error> = freeze;
        async fn hand_over_to(&self, to: MemberId) -> Result<(), membership::Error> = transfer_leadership_to;
        async fn hand_over(&self, limit: Duration) -> bool = transfer_leadership;
        fn votes(&self) -> bool = is_voter;
        async fn let_go(&self) = wait_until_removed;
        fn speaks_for(&self, pod: &str, member: MemberId) -> bool = may_act_as;
    }
}

impl HeartbeatStore {
    renamed! {
        fn take(&self, heartbeat: Heartbeat) = insert;
    }
}

impl Leadership {
    renamed! {
        fn holds(&self) -> bool = is_current;
        async fn certainly(&self) -> bool = confirm;
        async fn order(&self, payloads: Vec<Bytes>) -> Vec<ProposeResult> = append;
        async fn say(&self, payload: Bytes) -> Option<ProposeResult> = append_internal;
        fn waits(&self) -> bool = requires_publishing;
        fn mirrored(&self) -> &MirrorStatus = mirror_status;
        fn behind(&self, position: Position) -> u64 = index_after;
        fn certain(&self) -> watch::Receiver<u64> = committed;
    }

    #[doc(hidden)]
    pub async fn of(node: &Arc<RaftNode>, sequencer: &Arc<Sequencer>) -> Self {
        Self::acquire(node, sequencer).await
    }
}

impl LocalMember {
    renamed! {
        async fn decide(&self, genesis: Genesis) -> Result<(), Error> = assign;
        fn decided(&self) -> watch::Receiver<bool> = assigned;
        fn take(&self, log: RaftLog) = set_log;
        async fn taken(&self, limit: Duration) -> Option<&RaftLog> = wait_for_log;
        async fn hold(&self, incarnation: &Incarnation) -> Result<(), Error> = freeze;
        fn salvage(&self) -> &RestoreRequests = restore_requests;
        async fn restored(&self) -> Result<(), Error> = finish_restore;
        async fn ends(&self) = restart_requested;
        fn votes(&self) -> bool = needs_replacement;
        fn let_go(&self) = release;
        fn is_let_go(&self) -> bool = is_released;
        async fn goes(&self) = released;
        fn wait(&self, trouble: Option<Trouble>) = set_wait_reason;
        fn waits(&self) -> Option<Trouble> = wait_reason;
    }
}

impl TopicProgress {
    #[doc(hidden)]
    pub fn take(&mut self, index: u64, kind: Kind) -> bool {
        self.apply(index, kind)
    }
}

#[cfg(feature = "kafka")]
impl KafkaDecisions {
    #[doc(hidden)]
    pub fn after(self, earlier_ids: Vec<String>) -> Self {
        self.with_earlier_ids(earlier_ids)
    }
}

impl MemoryDecisions {
    renamed! {
        fn away(&self, is_unavailable: bool) = set_unavailable;
    }

    #[doc(hidden)]
    pub fn shaky(every: u64) -> Self {
        Self::flaky(every)
    }
}

impl MirrorStatus {
    renamed! {
        fn now(&self) -> State = get;
        fn published(&self, index: Option<u64>) = set_published;
        fn taken(&self, count: Option<u64>) = set_ingested;
        fn stalled(&self, why: String) = set_stalled;
    }
}

impl RaftNode {
    renamed! {
        async fn succeeded(&self, leader: MemberId) = leader_changed;
        async fn glance(&self) = poll_delay;
    }

    #[doc(hidden)]
    pub async fn ask(
        &self,
        to: (MemberId, &Member),
        request: RpcRequest,
        limit: Duration,
    ) -> Result<RpcResponse, rpc::Error> {
        self.call(to, request, limit).await
    }
}

impl Identity {
    renamed! {
        #[must_use]
        fn own(&self) -> &Peer = subject;
        fn vouched(&self, now: SystemTime) -> Result<(), Refusal> = verify;
    }
}

impl Refusals {
    renamed! {
        fn note(&self, remote: SocketAddr, refusal: &Refusal) = record;
    }
}

impl Freeze {
    renamed! {
        async fn pass(&self) -> Option<FreezeGuard<'_>> = guard;
        fn is_held(&self) -> bool = is_frozen;
        async fn hold(&self) = freeze;
    }
}

impl IsolationTimer {
    renamed! {
        fn is(&self, node: &RaftNode) -> bool = is_isolated;
    }
}

impl RestoreRequests {
    renamed! {
        fn found(&self, topic: String, outcome: Result<Found, String>) = finish_find;
        fn restores(&self) -> Option<Incarnation> = restoring;
        fn wishes(&self) -> watch::Receiver<Option<RestoreRequest>> = subscribe;
        fn surveyed(&self, genesis: Genesis, outcome: Result<Surveyed, String>) = finish_survey;
    }
}

impl Sequencer {
    renamed! {
        async fn all(&self, records: Vec<Bytes>) -> Vec<ProposeResult> = append;
        async fn own(&self, records: Vec<Bytes>) -> Vec<ProposeResult> = append_unchecked;
    }
}

impl Disk {
    renamed! {
        fn begun(&self) -> bool = has_state;
        fn hold(&self) -> &Freeze = freeze_state;
        async fn note_held(&self, incarnation: &Incarnation) -> Result<(), Error> = record_frozen;
        async fn note_next(&self, genesis: Genesis, member: Member) -> Result<bool, Error> = schedule_epoch;
        fn aside(&self) -> PathBuf = staging_dir;
        async fn note_restored(&self) -> Result<(), Error> = schedule_restored;
    }

    #[doc(hidden)]
    pub fn within(self, limit: Option<VolumeLimit>) -> Self {
        self.with_limit(limit)
    }
}

impl Genesis {
    renamed! {
        fn decided(&self) -> Option<group::Genesis> = to_wire;
    }
}

impl Store {
    renamed! {
        fn certain(&self) -> watch::Receiver<u64> = committed;
        fn begun(&self) -> bool = has_state;
        fn waits(&self) -> bool = requires_publishing;
    }
}

impl OfflineStore {
    #[doc(hidden)]
    pub fn anew(folder: &Path, id: MemberId) -> Result<Self, log_store::Error> {
        Self::create(folder, id)
    }
}

impl DiskMonitor {
    renamed! {
        fn look(&self) = measure;
    }
}

impl AddressBook {
    renamed! {
        fn follow(&self, lookup: impl Fn(MemberId) -> Option<Member> + Send + Sync + 'static) = set_lookup;
        fn tell(&self, address: BTreeMap<MemberId, Member>) = set_overrides;
        fn now(&self, id: MemberId, fallback: &Member) -> Member = resolve;
    }
}

impl RpcHandler {
    renamed! {
        async fn answer(&self, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> = handle;
    }
}
