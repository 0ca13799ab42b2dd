//! The Raft backend: the sidecars form a Raft group, and every member stores the log.
//!
//! ```text
//!   append ─▶ batch ─▶ leader: sequence ─▶ openraft ─▶ storage, network ─▶ state machine: applied index
//!   head ───▶ batch ─▶ leader: ReadIndex                                          │
//!   read ◀─────────────────── storage ◀───────────────────────────────────────────┘
//! ```
//!
//! A position is the incarnation's base plus the Raft index. Entries inherited from earlier incarnations keep
//! their original positions.
//!
//! | Module | Role |
//! | --- | --- |
//! | `append`, `sequencer`, `reader`, `read_index` | Appending and reading |
//! | `clock` | The time of new entries, checked against the voters' clocks |
//! | `member` | The local member, and the API through which the operator manages it |
//! | `storage` | The member ID, log store, state machine and disk watermark |
//! | `transport` | Raft RPCs |
//! | `peers` | HTTP/2 over mutual TLS, and certificate renewal |
//! | `membership` | Membership changes, and static groups without an operator |
//! | `recovery` | Recovery from quorum loss, and from a stale, damaged or conflicting store |
//! | `compaction` | Purging the log behind snapshots, and copying them between members without S3 |
//! | `archive` | The log's copy in S3: uploads, the seal and restoring |
//! | `read_only` | A log for exports, over the archive or a stopped member's disk |
//! | `mirror` | Ingesting from and publishing to Kafka |
//! | `heartbeat` | Agent heartbeats, collected at the leader |
//! | `commit_check`, `peer_health`, `slow_leader` | Finding a member that is cut off, or whose disk hangs or is slow |

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::heartbeat::Trouble;
use decree_wire::member::Scanned;
use decree_wire::position::{Incarnation, Position};
use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::log::{Error, Log, NewEntry, Reader};
use crate::util::task::erase;

pub mod append;
pub(crate) mod archive;
pub(crate) mod clock;
pub mod codec;
pub(crate) mod commit_check;
pub(crate) mod compaction;
pub mod config;
pub mod heartbeat;
pub mod leader;
pub mod leadership_transfer;
pub mod member;
pub mod membership;
pub mod metrics;
pub mod mirror;
pub mod node;
pub(crate) mod peer_health;
pub mod peers;
pub mod read_index;
pub(crate) mod read_only;
pub mod reader;
pub mod recovery;
pub mod sequencer;
pub mod settings_scan;
pub(crate) mod slow_leader;
pub(crate) mod stopped;
pub mod storage;
pub mod transport;
pub mod types;
pub mod view;

use leader::Leadership;
use membership::holders::SnapshotHolders;
use membership::{Change, leave};
use mirror::status::MirrorStatus;
use node::RaftNode;
use reader::GroupReader;
use recovery::fence::Fence;
use recovery::isolation::IsolationTimer;
use recovery::rejoin::Rejoin;
use recovery::repair::{self, Repair};
use recovery::{conflict, startup};
use sequencer::Sequencer;
use storage::disk::Disk;
use storage::state_machine::{Raft, SnapshotBound, StateMachine};
use transport::addresses::{AddressBook, ResolvingTransport};
use transport::handler::RpcHandler;
use transport::network::Network;
use transport::prefix::PrefixTransport;
use transport::refusals::{LogFault, RefusalTracker};
use transport::reversion::ReversionGuard;
use transport::rpc::{self, RaftTransport, RpcEnvelope, RpcResponse};
use types::{LogId, Member, MemberId};
use view::View;

/// Timeout for a trim, and for catching up before reporting the earliest position.
const TRIM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an append waits for its committed entry to be published, under `Published` durability. It must
/// not be shorter than typical client timeouts, or the entry would be appended again.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of election timeouts that one disk write may take before the leader transfers leadership.
const DISK_STALL_ELECTIONS: u32 = 2;
/// Interval between checks that openraft is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A disk write that takes this long is considered hung. Restarting the process may help.
const HUNG_WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for each step of shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Raft timing settings.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long followers wait without hearing from the leader before they start an election.
    pub election_timeout: Duration,
    /// Interval between the leader's heartbeats.
    pub heartbeat_interval: Duration,
}

/// A handle to the local member of a Raft group. The member runs until [`RaftLog::close`] is called.
#[derive(Clone, Debug)]
pub struct RaftLog {
    settings: Settings,
    node: Arc<RaftNode>,
    appends: append::Handle,
    head: read_index::Handle,
    sequencer: Arc<Sequencer>,
    handler: RpcHandler,
    isolation: IsolationTimer,
    reversions: Arc<ReversionGuard>,
    refusals: Arc<RefusalTracker>,
    fence: Arc<Fence>,
    /// The member's data directory.
    folder: PathBuf,
    /// Canceled once the process must restart to set a stale or damaged store aside.
    replaceable: CancellationToken,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl RaftLog {
    /// Opens the member on a disk that is already assigned to a group. Must be called inside a Tokio runtime.
    ///
    /// A new member stays idle until [`RaftLog::initialize`] bootstraps the group or a leader adds it.
    ///
    /// # Errors
    /// Fails if the disk is unusable or is not assigned to a group.
    pub async fn open(
        disk: &Disk,
        settings: Settings,
        transport: Arc<dyn RaftTransport>,
    ) -> Result<Self, Error> {
        let Settings { election_timeout, heartbeat_interval } = settings;
        let unusable = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let mut config =
            config::openraft(election_timeout, heartbeat_interval).map_err(|why| unusable(&why))?;
        let genesis =
            disk.genesis().cloned().ok_or_else(|| unusable(&"this disk is not assigned to a group"))?;
        let fence = startup::restore_findings(disk, &genesis).await;
        let fence = Arc::new(fence.map_err(|error| unusable(&format!("read the log's markers: {error}")))?);
        config.enable_elect = fence.refusal().is_none();
        let refusals = Arc::new(RefusalTracker::new(transport));
        let reversions = Arc::new(ReversionGuard::new(refusals.clone()));
        let addresses = AddressBook::default();
        let freeze = disk.freeze_state().clone();
        let transport: Arc<dyn RaftTransport> = Arc::new(ResolvingTransport {
            ask: reversions.clone(),
            places: addresses.clone(),
            hold: freeze.clone(),
        });
        let store = disk.store().clone();
        let monitor = disk.monitor().map_err(|e| unusable(&e))?;
        let snapshot_bound = SnapshotBound::default();
        let network = Network::new(
            genesis.incarnation.0.clone(),
            disk.id(),
            Arc::new(PrefixTransport { inner: transport.clone(), store: store.clone() }),
            2 * election_timeout.max(Duration::from_secs(1)),
        );
        let machine = StateMachine::new(store.clone(), snapshot_bound.clone());
        let raft = Raft::new(disk.id(), Arc::new(config), network, store.clone(), machine).await;
        if let Err(error) = &raft {
            repair::record_failure(disk.folder(), &error.to_string()).await;
        }
        let raft = raft.map_err(|error| unusable(&error))?;
        let members = raft.server_metrics();
        addresses.set_lookup(move |id| members.borrow_watched().membership_config.get_node(&id).cloned());
        let metrics = raft.metrics();
        reversions.set_lookup(move |id, vote| {
            let metrics = metrics.borrow_watched();
            if metrics.vote == vote { *metrics.replication.as_ref()?.get(&id)? } else { None }
        });
        let node = RaftNode {
            raft,
            store,
            genesis,
            ask: transport,
            room: monitor,
            upto: snapshot_bound,
            places: addresses,
            hold: freeze,
            mirrored: MirrorStatus::default(),
            holders: SnapshotHolders::default(),
        };
        let this = Self::run(node, settings, reversions, refusals, fence, disk.folder().to_owned());
        this.spawn_recovery();
        let count_elections = disk.metrics().clone().count(this.node.raft.clone());
        let stopped = this.stop.clone();
        this.tasks.spawn(erase(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = count_elections => {}
            }
        }));
        Ok(this)
    }

    /// Starts the tasks that deal with a stale, damaged or conflicting store.
    fn spawn_recovery(&self) {
        let Self { node, fence, folder, replaceable, stop, .. } = self.clone();
        let rejoin = Rejoin { node: node.clone(), fence: fence.clone(), folder: folder.clone() };
        let repair = Repair { node: node.clone(), fence: fence.clone(), folder: folder.clone() };
        self.tasks.spawn(erase(async move {
            let replacing = async {
                tokio::select! {
                    () = rejoin.run() => {}
                    () = repair.run() => {}
                }
                replaceable.cancel();
            };
            let stopping = conflict::stop_on_conflict(&node, &fence, &folder);
            stop.run_until_cancelled(async { tokio::join!(replacing, stopping, rejoin.reclaim_space()) })
                .await;
        }));
    }

    fn run(
        node: RaftNode,
        settings: Settings,
        reversions: Arc<ReversionGuard>,
        refusals: Arc<RefusalTracker>,
        fence: Arc<Fence>,
        folder: PathBuf,
    ) -> Self {
        let node = Arc::new(node);
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let sequencer = Arc::new(Sequencer::new(node.clone()));
        let (append_batcher, appends) = append::AppendBatcher::new(node.clone(), sequencer.clone());
        let (head_batcher, head) = read_index::ReadIndexBatcher::new(node.clone(), fence.clone());
        tasks.spawn(erase(append_batcher.run(stop.clone())));
        tasks.spawn(erase(head_batcher.run(stop.clone())));
        let task_node = node.clone();
        let stopped = stop.clone();
        tasks.spawn(erase(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = task_node.room.clone().watch() => {}
                () = leadership_transfer::on_disk_stall(&task_node, DISK_STALL_ELECTIONS * settings.election_timeout) => {}
                () = leadership_transfer::on_disk_full(&task_node) => {}
            }
        }));
        let handler = RpcHandler::new(node.clone(), sequencer.clone())
            .with_head(head.clone())
            .with_fence(fence.clone());
        let isolation = IsolationTimer::new(settings.election_timeout);
        let replaceable = CancellationToken::new();
        Self {
            settings,
            node,
            appends,
            head,
            sequencer,
            handler,
            isolation,
            reversions,
            refusals,
            fence,
            folder,
            replaceable,
            tasks,
            stop,
        }
    }

    /// Returns the member ID, which is generated when the disk is initialized.
    pub fn id(&self) -> MemberId {
        self.node.id()
    }

    /// Returns the settings that the member was opened with.
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Whether the disk holds any Raft state: log entries or a vote.
    pub fn has_state(&self) -> bool {
        self.node.store.has_state()
    }

    /// Handles an RPC from another member.
    ///
    /// # Errors
    /// See [`RpcHandler::handle`].
    pub async fn handle_rpc(&self, envelope: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        self.handler.handle(envelope).await
    }

    /// Returns this member's view of the group.
    pub fn view(&self) -> View {
        view::view(&self.node)
    }

    /// Checks that the disk has space for proposals.
    ///
    /// # Errors
    /// Returns a user-facing explanation if it does not.
    pub fn check_disk_space(&self) -> Result<(), String> {
        self.node.room.for_proposals()
    }

    /// Returns a warning if the disk is full or nearly full.
    pub fn disk_warning(&self) -> Option<Trouble> {
        self.node.room.trouble()
    }

    /// Waits until this member is the leader and a quorum has confirmed it.
    pub async fn wait_for_leadership(&self) -> Leadership {
        Leadership::acquire(&self.node, &self.sequencer).await
    }

    /// Bootstraps the group with this member as its only voter. Does nothing if it is already initialized.
    ///
    /// # Errors
    /// See [`membership::initialize`].
    pub async fn initialize(&self, member: Member) -> Result<(), membership::Error> {
        membership::initialize(&self.node, member).await
    }

    /// Changes the membership if the current configuration is still `expected`. Leader only.
    ///
    /// # Errors
    /// See [`membership::change`].
    pub async fn change(&self, expected: Option<LogId>, change: Change) -> Result<(), membership::Error> {
        membership::change(&self.node, expected, change).await
    }

    /// Returns the address overrides that the operator has set for other members.
    pub fn addresses(&self) -> &AddressBook {
        &self.node.places
    }

    /// Freezes the member permanently. When this returns, its log is flushed to disk and no longer changes.
    ///
    /// # Errors
    /// Fails if the disk cannot be written.
    pub async fn freeze(&self) -> Result<(), Error> {
        self.node.hold.freeze().await;
        // After this round trip, every earlier request to openraft is either in the log or never will be.
        let _ = self.node.raft.with_raft_state(|_| ()).await;
        self.node.store.flush().await.map_err(|error| Error::Invalid(error.to_string()))
    }

    /// Transfers leadership to the given voter. Leader only.
    ///
    /// # Errors
    /// See [`leadership_transfer::to`].
    pub(crate) async fn transfer_leadership_to(&self, to: MemberId) -> Result<(), membership::Error> {
        leadership_transfer::to(&self.node, to).await
    }

    /// Tries to transfer leadership to any voter before shutdown. Returns `true` if this member is no longer
    /// the leader.
    pub async fn transfer_leadership(&self, limit: Duration) -> bool {
        leadership_transfer::to_any(&self.node, limit).await
    }

    /// Whether this member is a voter in the latest configuration that it knows.
    pub(crate) fn is_voter(&self) -> bool {
        self.node.is_voter()
    }

    /// Waits until this member has been removed from the voters. Cancel safe.
    pub(crate) async fn wait_until_removed(&self) {
        leave::wait_until_removed(&self.node).await;
    }

    /// Finds the next settings entry among the locally committed entries. On the leader, that is all
    /// committed entries.
    ///
    /// # Errors
    /// See [`settings_scan::scan`].
    pub async fn scan(&self, from: Option<Position>) -> Result<Scanned, Error> {
        settings_scan::scan(&self.node, from).await
    }

    /// Whether `pod` may send RPCs as `member`. Returns `false` if the member is known to belong to another
    /// pod.
    pub(crate) fn may_act_as(&self, pod: &str, member: MemberId) -> bool {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configured = metrics.membership_config.get_node(&member);
        configured.is_none_or(|configured| self.node.places.resolve(member, configured).agent == pod)
    }

    /// Waits for a fatal error, such as a disk failure or openraft stopping. The process must then exit.
    pub async fn failed(&self) -> String {
        let mut store = self.node.store.failed();
        // Only the full metrics carry the running state, but they change with every entry. Wait on the server
        // metrics, which rarely change.
        let metrics = self.node.raft.metrics();
        let mut server = self.node.raft.server_metrics();
        let stopped = async {
            let mut stalled_since: Option<Instant> = None;
            loop {
                // Require the stall to persist across checks, because the process may just have been resumed.
                let is_stalled = self.node.store.writing_for().is_some_and(|time| time >= HUNG_WRITE_TIMEOUT);
                stalled_since = is_stalled.then(|| stalled_since.unwrap_or_else(Instant::now));
                if stalled_since.is_some_and(|since| since.elapsed() >= POLL_INTERVAL) {
                    return format!("a write to the Raft log has not completed in {HUNG_WRITE_TIMEOUT:?}");
                }
                let closed = matches!(timeout(POLL_INTERVAL, server.changed()).await, Ok(Err(_)));
                match &metrics.borrow_watched().running_state {
                    Err(error) => return error.to_string(),
                    Ok(()) if closed => return "the member was closed".to_owned(),
                    Ok(()) => {}
                }
            }
        };
        let why = tokio::select! {
            biased;
            failed = store.wait_for(Option::is_some) => {
                failed
                    .ok()
                    .and_then(|error| error.clone())
                    .map_or_else(|| "the member was closed".into(), |e| e.to_string())
            }
            stopped = stopped => stopped,
            () = self.replaceable.cancelled() => {
                "its log is stale or damaged, so the next start sets it aside and joins as a new member".into()
            }
        };
        repair::record_failure(&self.folder, &why).await;
        why
    }

    /// Whether the member has stopped, because a leader lacks entries that are committed here.
    pub(crate) fn has_conflict(&self) -> bool {
        self.fence.has_conflict()
    }

    /// Waits until [`Self::has_conflict`] holds.
    pub(crate) async fn conflict_found(&self) {
        self.fence.conflict_found().await;
    }

    /// Everything that the member's own log holds, if it has stopped at a conflict.
    pub(crate) fn conflicting_log(&self) -> Option<Arc<dyn Log>> {
        self.has_conflict().then(|| Arc::new(stopped::of_frozen(&self.node.store, &self.node.genesis)) as _)
    }

    fn check_conflict(&self) -> Result<(), Error> {
        if self.has_conflict() {
            return Err(Error::Unreachable(LogFault::Conflict.refusal().into()));
        }
        Ok(())
    }

    /// Shuts down the member. In-flight appends may or may not be committed.
    pub async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        let _ = timeout(SHUTDOWN_TIMEOUT, self.tasks.wait()).await;
        if !matches!(timeout(SHUTDOWN_TIMEOUT, self.node.raft.shutdown()).await, Ok(Ok(()))) {
            tracing::warn!("the Raft member did not shut down in time");
        }
        // Best effort: writes that are not flushed in time are missing at the next start.
        let _ = timeout(SHUTDOWN_TIMEOUT, self.node.store.flush()).await;
    }

    /// Waits until this member learns that the entry at `index` is published.
    async fn wait_until_published(&self, index: u64) -> Result<(), Error> {
        let mut readable = self.node.store.readable();
        let waited = timeout(PUBLISH_TIMEOUT, readable.wait_for(|readable| *readable > index)).await;
        let why = || format!("the entry is committed but was not published within {PUBLISH_TIMEOUT:?}");
        if waited.is_ok_and(|waited| waited.is_ok()) { Ok(()) } else { Err(Error::Unknown(why())) }
    }

    async fn purge_before(&self, index: u64) -> Result<(), Error> {
        let stopped = |error: types::Fatal| Error::Unreachable(error.to_string());
        let Some(upto) = index.checked_sub(1).filter(|upto| *upto >= self.node.store.first()) else {
            return Ok(());
        };
        let read =
            self.node.store.read(upto..index, 0).await.map_err(|error| Error::Invalid(error.to_string()))?;
        let id = read.first().map(|entry| entry.log_id);
        let raft = &self.node.raft;
        if self.node.store.snapshot().is_none_or(|snapshot| snapshot.last_log_id < id) {
            if let Some(cause) = self.node.store.damage() {
                return Err(Error::Invalid(format!("the log is damaged: {cause}")));
            }
            self.node.upto.set(id);
            raft.trigger().snapshot().await.map_err(stopped)?;
            let mut metrics = raft.metrics();
            while metrics.borrow_watched().snapshot < id {
                metrics
                    .changed()
                    .await
                    .map_err(|_| Error::Unreachable("this member has shut down".into()))?;
            }
        }
        raft.trigger().purge_log(upto).await.map_err(stopped)?;
        while self.node.store.first() <= upto {
            self.node.poll_delay().await;
        }
        Ok(())
    }
}

#[async_trait]
impl Log for RaftLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        self.check_conflict()?;
        let record = match entry {
            NewEntry::Command(command) => codec::encode_command(command).map_err(Error::TooLarge)?,
            NewEntry::Control(_) => codec::encode_record(&entry.record()?),
        };
        let index = self.appends.append(record).await?;
        if self.node.is_published() {
            self.wait_until_published(index).await?;
        }
        Ok(self.node.position(index))
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let next = self.node.index(from);
        Ok(Box::new(GroupReader::new(self.node.clone(), self.head.clone(), next)))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        let store = &self.node.store;
        let mut readable = store.readable();
        let end = *readable.borrow();
        if let Some(first) = reader::first_visible(&self.node, store.first()..end).await? {
            return Ok(self.node.position(first));
        }
        // There is no entry locally, but this member may still be catching up.
        let head = self.head.next().await?;
        let waited = timeout(TRIM_TIMEOUT, readable.wait_for(|readable| *readable >= head)).await;
        let caught_up = waited.is_ok_and(|end| end.is_ok());
        if !caught_up {
            return Err(Error::Unreachable("this member has not caught up with the leader".into()));
        }
        let first = reader::first_visible(&self.node, store.first()..head).await?;
        Ok(self.node.position(first.unwrap_or(head)))
    }

    async fn head(&self) -> Result<Position, Error> {
        self.check_conflict()?;
        Ok(self.node.position(self.head.next().await?))
    }

    async fn barrier(&self) -> Result<Option<Position>, Error> {
        self.head().await.map(Some)
    }

    fn own_end(&self) -> Option<Position> {
        let readable = *self.node.store.readable().borrow();
        self.isolation.is_isolated(&self.node).then(|| self.node.position(readable))
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(self.node.genesis.incarnation.clone())
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        Ok(self.node.genesis.ancestors.clone())
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        self.check_conflict()?;
        let index = self.node.index(before);
        if index > *self.node.store.readable().borrow() {
            return Err(Error::Invalid(format!(
                "position {before} is past this member's last applied entry"
            )));
        }
        timeout(TRIM_TIMEOUT, self.purge_before(index))
            .await
            .unwrap_or_else(|_| Err(Error::Unreachable("the trim timed out".into())))
    }
}
