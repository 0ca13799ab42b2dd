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
    #[doc(hidden)]
    pub fn begun(&self) -> bool {
        self.has_state()
    }

    #[doc(hidden)]
    pub async fn answer(&self, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        self.handle_rpc(envelope).await
    }

    #[doc(hidden)]
    pub fn room(&self) -> Result<(), String> {
        self.check_disk_space()
    }

    #[doc(hidden)]
    pub fn fills_up(&self) -> Option<Trouble> {
        self.disk_warning()
    }

    #[doc(hidden)]
    pub async fn lead(&self) -> Leadership {
        self.wait_for_leadership().await
    }

    #[doc(hidden)]
    pub fn places(&self) -> &AddressBook {
        self.addresses()
    }

    #[doc(hidden)]
    pub async fn hold(&self) -> Result<(), Error> {
        self.freeze().await
    }

    #[doc(hidden)]
    pub async fn hand_over_to(&self, to: MemberId) -> Result<(), membership::Error> {
        self.transfer_leadership_to(to).await
    }

    #[doc(hidden)]
    pub async fn hand_over(&self, limit: Duration) -> bool {
        self.transfer_leadership(limit).await
    }

    #[doc(hidden)]
    pub fn votes(&self) -> bool {
        self.is_voter()
    }

    #[doc(hidden)]
    pub async fn let_go(&self) {
        self.wait_until_removed().await;
    }

    #[doc(hidden)]
    pub fn speaks_for(&self, pod: &str, member: MemberId) -> bool {
        self.may_act_as(pod, member)
    }
}

impl HeartbeatStore {
    #[doc(hidden)]
    pub fn take(&self, heartbeat: Heartbeat) {
        self.insert(heartbeat);
    }
}

impl Leadership {
    #[doc(hidden)]
    pub async fn of(node: &Arc<RaftNode>, sequencer: &Arc<Sequencer>) -> Self {
        Self::acquire(node, sequencer).await
    }

    #[doc(hidden)]
    pub fn holds(&self) -> bool {
        self.is_current()
    }

    #[doc(hidden)]
    pub async fn certainly(&self) -> bool {
        self.confirm().await
    }

    #[doc(hidden)]
    pub async fn order(&self, payloads: Vec<Bytes>) -> Vec<ProposeResult> {
        self.append(payloads).await
    }

    #[doc(hidden)]
    pub async fn say(&self, payload: Bytes) -> Option<ProposeResult> {
        self.append_internal(payload).await
    }

    #[doc(hidden)]
    pub fn waits(&self) -> bool {
        self.requires_publishing()
    }

    #[doc(hidden)]
    pub fn mirrored(&self) -> &MirrorStatus {
        self.mirror_status()
    }

    #[doc(hidden)]
    pub fn behind(&self, position: Position) -> u64 {
        self.index_after(position)
    }

    #[doc(hidden)]
    pub fn certain(&self) -> watch::Receiver<u64> {
        self.committed()
    }
}

impl LocalMember {
    #[doc(hidden)]
    pub async fn decide(&self, genesis: Genesis) -> Result<(), Error> {
        self.assign(genesis).await
    }

    #[doc(hidden)]
    pub fn decided(&self) -> watch::Receiver<bool> {
        self.assigned()
    }

    #[doc(hidden)]
    pub fn take(&self, log: RaftLog) {
        self.set_log(log);
    }

    #[doc(hidden)]
    pub async fn taken(&self, limit: Duration) -> Option<&RaftLog> {
        self.wait_for_log(limit).await
    }

    #[doc(hidden)]
    pub async fn hold(&self, incarnation: &Incarnation) -> Result<(), Error> {
        self.freeze(incarnation).await
    }

    #[doc(hidden)]
    pub fn salvage(&self) -> &RestoreRequests {
        self.restore_requests()
    }

    #[doc(hidden)]
    pub async fn restored(&self) -> Result<(), Error> {
        self.finish_restore().await
    }

    #[doc(hidden)]
    pub async fn ends(&self) {
        self.restart_requested().await;
    }

    #[doc(hidden)]
    pub fn votes(&self) -> bool {
        self.needs_replacement()
    }

    #[doc(hidden)]
    pub fn let_go(&self) {
        self.release();
    }

    #[doc(hidden)]
    pub fn is_let_go(&self) -> bool {
        self.is_released()
    }

    #[doc(hidden)]
    pub async fn goes(&self) {
        self.released().await;
    }

    #[doc(hidden)]
    pub fn wait(&self, trouble: Option<Trouble>) {
        self.set_wait_reason(trouble);
    }

    #[doc(hidden)]
    pub fn waits(&self) -> Option<Trouble> {
        self.wait_reason()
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
    #[doc(hidden)]
    pub fn shaky(every: u64) -> Self {
        Self::flaky(every)
    }

    #[doc(hidden)]
    pub fn away(&self, is_unavailable: bool) {
        self.set_unavailable(is_unavailable);
    }
}

impl MirrorStatus {
    #[doc(hidden)]
    pub fn now(&self) -> State {
        self.get()
    }

    #[doc(hidden)]
    pub fn published(&self, index: Option<u64>) {
        self.set_published(index);
    }

    #[doc(hidden)]
    pub fn taken(&self, count: Option<u64>) {
        self.set_ingested(count);
    }

    #[doc(hidden)]
    pub fn stalled(&self, why: String) {
        self.set_stalled(why);
    }
}

impl RaftNode {
    #[doc(hidden)]
    pub async fn succeeded(&self, leader: MemberId) {
        self.leader_changed(leader).await;
    }

    #[doc(hidden)]
    pub async fn glance(&self) {
        self.poll_delay().await;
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
    #[doc(hidden)]
    #[must_use]
    pub fn own(&self) -> &Peer {
        self.subject()
    }

    #[doc(hidden)]
    pub fn vouched(&self, now: SystemTime) -> Result<(), Refusal> {
        self.verify(now)
    }
}

impl Refusals {
    #[doc(hidden)]
    pub fn note(&self, remote: SocketAddr, refusal: &Refusal) {
        self.record(remote, refusal);
    }
}

impl Freeze {
    #[doc(hidden)]
    pub async fn pass(&self) -> Option<FreezeGuard<'_>> {
        self.guard().await
    }

    #[doc(hidden)]
    pub fn is_held(&self) -> bool {
        self.is_frozen()
    }

    #[doc(hidden)]
    pub async fn hold(&self) {
        self.freeze().await;
    }
}

impl IsolationTimer {
    #[doc(hidden)]
    pub fn is(&self, node: &RaftNode) -> bool {
        self.is_isolated(node)
    }
}

impl RestoreRequests {
    #[doc(hidden)]
    pub fn found(&self, topic: String, outcome: Result<Found, String>) {
        self.finish_find(topic, outcome);
    }

    #[doc(hidden)]
    pub fn restores(&self) -> Option<Incarnation> {
        self.restoring()
    }

    #[doc(hidden)]
    pub fn wishes(&self) -> watch::Receiver<Option<RestoreRequest>> {
        self.subscribe()
    }

    #[doc(hidden)]
    pub fn surveyed(&self, genesis: Genesis, outcome: Result<Surveyed, String>) {
        self.finish_survey(genesis, outcome);
    }
}

impl Sequencer {
    #[doc(hidden)]
    pub async fn all(&self, records: Vec<Bytes>) -> Vec<ProposeResult> {
        self.append(records).await
    }

    #[doc(hidden)]
    pub async fn own(&self, records: Vec<Bytes>) -> Vec<ProposeResult> {
        self.append_unchecked(records).await
    }
}

impl Disk {
    #[doc(hidden)]
    pub fn within(self, limit: Option<VolumeLimit>) -> Self {
        self.with_limit(limit)
    }

    #[doc(hidden)]
    pub fn begun(&self) -> bool {
        self.has_state()
    }

    #[doc(hidden)]
    pub fn hold(&self) -> &Freeze {
        self.freeze_state()
    }

    #[doc(hidden)]
    pub async fn note_held(&self, incarnation: &Incarnation) -> Result<(), Error> {
        self.record_frozen(incarnation).await
    }

    #[doc(hidden)]
    pub async fn note_next(&self, genesis: Genesis, member: Member) -> Result<bool, Error> {
        self.schedule_epoch(genesis, member).await
    }

    #[doc(hidden)]
    pub fn aside(&self) -> PathBuf {
        self.staging_dir()
    }

    #[doc(hidden)]
    pub async fn note_restored(&self) -> Result<(), Error> {
        self.schedule_restored().await
    }
}

impl Genesis {
    #[doc(hidden)]
    pub fn decided(&self) -> Option<group::Genesis> {
        self.to_wire()
    }
}

impl Store {
    #[doc(hidden)]
    pub fn certain(&self) -> watch::Receiver<u64> {
        self.committed()
    }

    #[doc(hidden)]
    pub fn begun(&self) -> bool {
        self.has_state()
    }

    #[doc(hidden)]
    pub fn waits(&self) -> bool {
        self.requires_publishing()
    }
}

impl OfflineStore {
    #[doc(hidden)]
    pub fn anew(folder: &Path, id: MemberId) -> Result<Self, log_store::Error> {
        Self::create(folder, id)
    }
}

impl DiskMonitor {
    #[doc(hidden)]
    pub fn look(&self) {
        self.measure();
    }
}

impl AddressBook {
    #[doc(hidden)]
    pub fn follow(&self, lookup: impl Fn(MemberId) -> Option<Member> + Send + Sync + 'static) {
        self.set_lookup(lookup)
    }

    #[doc(hidden)]
    pub fn tell(&self, address: BTreeMap<MemberId, Member>) {
        self.set_overrides(address);
    }

    #[doc(hidden)]
    pub fn now(&self, id: MemberId, fallback: &Member) -> Member {
        self.resolve(id, fallback)
    }
}

impl RpcHandler {
    #[doc(hidden)]
    pub async fn answer(&self, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        self.handle(envelope).await
    }
}
