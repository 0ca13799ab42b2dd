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

pub mod append;
pub(crate) mod archive;
pub mod codec;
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
pub mod peers;
pub mod read_index;
pub mod reader;
pub mod recovery;
pub mod sequencer;
pub mod settings_scan;
pub mod storage;
pub mod transport;
pub mod types;
pub mod view;

use leader::Leadership;
use membership::Change;
use membership::holders::SnapshotHolders;
use membership::leave;
use mirror::status::MirrorStatus;
use node::RaftNode;
use reader::GroupReader;
use recovery::isolation::IsolationTimer;
use sequencer::Sequencer;
use storage::disk::Disk;
use storage::state_machine::{Raft, SnapshotBound, StateMachine};
use transport::addresses::{AddressBook, ResolvingTransport};
use transport::handler::RpcHandler;
use transport::network::Network;
use transport::prefix::PrefixTransport;
use transport::rpc;
use transport::rpc::{RaftTransport, RpcEnvelope, RpcResponse};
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
    local: Arc<RaftNode>,
    appends: append::Handle,
    head: read_index::Handle,
    order: Arc<Sequencer>,
    answers: RpcHandler,
    alone: IsolationTimer,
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
    pub async fn open(disk: &Disk, settings: Settings, ask: Arc<dyn RaftTransport>) -> Result<Self, Error> {
        let Settings { election_timeout, heartbeat_interval } = settings;
        let unusable = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let config = config::openraft(election_timeout, heartbeat_interval).map_err(|why| unusable(&why))?;
        let genesis =
            disk.genesis().cloned().ok_or_else(|| unusable(&"this disk is not assigned to a group"))?;
        let (places, hold) = (AddressBook::default(), disk.hold().clone());
        let ask: Arc<dyn RaftTransport> =
            Arc::new(ResolvingTransport { ask, places: places.clone(), hold: hold.clone() });
        let (store, room) = (disk.store().clone(), disk.room().map_err(|e| unusable(&e))?);
        let upto = SnapshotBound::default();
        let network = Network {
            incarnation: genesis.incarnation.0.clone(),
            from: disk.id(),
            ask: Arc::new(PrefixTransport { inner: ask.clone(), store: store.clone() }),
            patience: 2 * election_timeout.max(Duration::from_secs(1)),
        };
        let machine = StateMachine::new(store.clone(), upto.clone());
        let raft = Raft::new(disk.id(), Arc::new(config), network, store.clone(), machine).await;
        let raft = raft.map_err(|error| unusable(&error))?;
        let members = raft.server_metrics();
        places.follow(move |id| members.borrow_watched().membership_config.get_node(&id).cloned());
        let local = RaftNode {
            raft,
            store,
            genesis,
            ask,
            room,
            upto,
            places,
            hold,
            mirrored: MirrorStatus::default(),
            holders: SnapshotHolders::default(),
        };
        let this = Self::run(local, settings);
        let (counting, stopped) = (disk.measures().clone().count(this.local.raft.clone()), this.stop.clone());
        this.tasks.spawn(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = counting => {}
            }
        });
        Ok(this)
    }

    fn run(local: RaftNode, settings: Settings) -> Self {
        let local = Arc::new(local);
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let order = Arc::new(Sequencer::new(local.clone()));
        let (gather, appends) = append::AppendBatcher::new(local.clone(), order.clone());
        let (heads, head) = read_index::ReadIndexBatcher::new(local.clone());
        tasks.spawn(gather.run(stop.clone()));
        tasks.spawn(heads.run(stop.clone()));
        let (member, stopped) = (local.clone(), stop.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = stopped.cancelled() => {}
                () = member.room.clone().watch() => {}
                () = leadership_transfer::on_disk_stall(&member, DISK_STALL_ELECTIONS * settings.election_timeout) => {}
                () = leadership_transfer::on_disk_full(&member) => {}
            }
        });
        let answers = RpcHandler::new(local.clone(), order.clone());
        let alone = IsolationTimer::new(settings.election_timeout);
        Self { settings, local, appends, head, order, answers, alone, tasks, stop }
    }

    /// Returns the member ID, which is generated when the disk is initialized.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.local.id()
    }

    /// Returns the settings that the member was opened with.
    #[must_use]
    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Whether the disk holds any Raft state: log entries or a vote.
    #[must_use]
    pub fn begun(&self) -> bool {
        self.local.store.begun()
    }

    /// Handles an RPC from another member.
    ///
    /// # Errors
    /// See [`RpcHandler::answer`].
    pub async fn answer(&self, letter: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        self.answers.answer(letter).await
    }

    /// Returns this member's view of the group.
    #[must_use]
    pub fn view(&self) -> View {
        view::view(&self.local)
    }

    /// Checks that the disk has space for proposals.
    ///
    /// # Errors
    /// Returns a user-facing explanation if it does not.
    pub fn room(&self) -> Result<(), String> {
        self.local.room.for_proposals()
    }

    /// Returns a warning if the disk is full or nearly full.
    #[must_use]
    pub fn fills_up(&self) -> Option<Trouble> {
        self.local.room.trouble()
    }

    /// Waits until this member is the leader and a quorum has confirmed it.
    pub async fn lead(&self) -> Leadership {
        Leadership::of(&self.local, &self.order).await
    }

    /// Bootstraps the group with this member as its only voter. Does nothing if it is already initialized.
    ///
    /// # Errors
    /// See [`membership::initialize`].
    pub async fn initialize(&self, member: Member) -> Result<(), membership::Error> {
        membership::initialize(&self.local, member).await
    }

    /// Changes the membership if the current configuration is still `seen`. Leader only.
    ///
    /// # Errors
    /// See [`membership::change`].
    pub async fn change(&self, seen: Option<LogId>, change: Change) -> Result<(), membership::Error> {
        membership::change(&self.local, seen, change).await
    }

    /// Returns the address overrides that the operator has set for other members.
    #[must_use]
    pub fn places(&self) -> &AddressBook {
        &self.local.places
    }

    /// Freezes the member permanently. When this returns, its log is flushed to disk and no longer changes.
    ///
    /// # Errors
    /// Fails if the disk cannot be written.
    pub async fn hold(&self) -> Result<(), Error> {
        self.local.hold.hold().await;
        // After this round trip, every earlier request to openraft is either in the log or never will be.
        let _ = self.local.raft.with_raft_state(|_| ()).await;
        self.local.store.flush().await.map_err(|error| Error::Invalid(error.to_string()))
    }

    /// Transfers leadership to the given voter. Leader only.
    ///
    /// # Errors
    /// See [`leadership_transfer::to`].
    pub async fn hand_over_to(&self, to: MemberId) -> Result<(), membership::Error> {
        leadership_transfer::to(&self.local, to).await
    }

    /// Tries to transfer leadership to any voter before shutdown. Returns `true` if this member is no longer
    /// the leader.
    pub async fn hand_over(&self, limit: Duration) -> bool {
        leadership_transfer::to_any(&self.local, limit).await
    }

    /// Whether this member is a voter in the latest configuration that it knows.
    #[must_use]
    pub fn votes(&self) -> bool {
        let metrics = self.local.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().any(|voter| voter == self.id())
    }

    /// Waits until this member has been removed from the voters. Cancel safe.
    pub async fn let_go(&self) {
        leave::let_go(&self.local).await;
    }

    /// Finds the next settings entry among the locally committed entries. On the leader, that is all
    /// committed entries.
    ///
    /// # Errors
    /// See [`settings_scan::scan`].
    pub async fn scan(&self, from: Option<Position>) -> Result<Scanned, Error> {
        settings_scan::scan(&self.local, from).await
    }

    /// Whether `pod` may send RPCs as `member`. Returns `false` if the member is known to belong to another
    /// pod.
    #[must_use]
    pub fn speaks_for(&self, pod: &str, member: MemberId) -> bool {
        let metrics = self.local.raft.metrics();
        let metrics = metrics.borrow_watched();
        let known = metrics.membership_config.get_node(&member);
        known.is_none_or(|known| self.local.places.now(member, known).agent == pod)
    }

    /// Waits for a fatal error, such as a disk failure or openraft stopping. The process must then exit.
    pub async fn failed(&self) -> String {
        let mut store = self.local.store.failed();
        // Only the full metrics carry the running state, but they change with every entry. Wait on the server
        // metrics, which rarely change.
        let (metrics, mut server) = (self.local.raft.metrics(), self.local.raft.server_metrics());
        let ended = async {
            let mut stuck: Option<Instant> = None;
            loop {
                // Require the stall to persist across checks, because the process may just have been resumed.
                let stands = self.local.store.writing_for().is_some_and(|time| time >= HUNG_WRITE_TIMEOUT);
                stuck = stands.then(|| stuck.unwrap_or_else(Instant::now));
                if stuck.is_some_and(|since| since.elapsed() >= POLL_INTERVAL) {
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
        tokio::select! {
            biased;
            failed = store.wait_for(Option::is_some) => {
                failed
                    .ok()
                    .and_then(|error| error.clone())
                    .map_or_else(|| "the member was closed".into(), |e| e.to_string())
            }
            ended = ended => ended,
        }
    }

    /// Shuts down the member. In-flight appends may or may not be committed.
    pub async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        let _ = timeout(SHUTDOWN_TIMEOUT, self.tasks.wait()).await;
        if !matches!(timeout(SHUTDOWN_TIMEOUT, self.local.raft.shutdown()).await, Ok(Ok(()))) {
            tracing::warn!("the Raft member did not shut down in time");
        }
        // Best effort: writes that are not flushed in time are missing at the next start.
        let _ = timeout(SHUTDOWN_TIMEOUT, self.local.store.flush()).await;
    }

    /// Waits until this member learns that the entry at `index` is published.
    async fn published(&self, index: u64) -> Result<(), Error> {
        let mut readable = self.local.store.readable();
        let known = timeout(PUBLISH_TIMEOUT, readable.wait_for(|readable| *readable > index)).await;
        let why = || format!("the entry is committed but was not published within {PUBLISH_TIMEOUT:?}");
        if known.is_ok_and(|known| known.is_ok()) { Ok(()) } else { Err(Error::Unknown(why())) }
    }

    async fn cut(&self, index: u64) -> Result<(), Error> {
        let ended = |error: types::Fatal| Error::Unreachable(error.to_string());
        let Some(upto) = index.checked_sub(1).filter(|upto| *upto >= self.local.store.first()) else {
            return Ok(());
        };
        let read =
            self.local.store.read(upto..index, 0).await.map_err(|error| Error::Invalid(error.to_string()))?;
        let id = read.first().map(|entry| entry.log_id);
        let raft = &self.local.raft;
        if self.local.store.snapshot().is_none_or(|snapshot| snapshot.last_log_id < id) {
            self.local.upto.set(id);
            raft.trigger().snapshot().await.map_err(ended)?;
            let mut metrics = raft.metrics();
            while metrics.borrow_watched().snapshot < id {
                metrics
                    .changed()
                    .await
                    .map_err(|_| Error::Unreachable("this member has shut down".into()))?;
            }
        }
        raft.trigger().purge_log(upto).await.map_err(ended)?;
        while self.local.store.first() <= upto {
            self.local.glance().await;
        }
        Ok(())
    }
}

#[async_trait]
impl Log for RaftLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        let record = codec::encode_record(&entry.record()?);
        let index = self.appends.append(record).await?;
        if self.local.is_published() {
            self.published(index).await?;
        }
        Ok(self.local.position(index))
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let next = self.local.index(from);
        Ok(Box::new(GroupReader::new(self.local.clone(), self.head.clone(), next)))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        let store = &self.local.store;
        let mut readable = store.readable();
        let seen = *readable.borrow();
        if let Some(first) = reader::first_visible(&self.local, store.first()..seen).await? {
            return Ok(self.local.position(first));
        }
        // There is no entry locally, but this member may still be catching up.
        let head = self.head.next().await?;
        let waited = timeout(TRIM_TIMEOUT, readable.wait_for(|readable| *readable >= head)).await;
        let caught_up = waited.is_ok_and(|seen| seen.is_ok());
        if !caught_up {
            return Err(Error::Unreachable("this member has not caught up with the leader".into()));
        }
        let first = reader::first_visible(&self.local, store.first()..head).await?;
        Ok(self.local.position(first.unwrap_or(head)))
    }

    async fn head(&self) -> Result<Position, Error> {
        Ok(self.local.position(self.head.next().await?))
    }

    async fn barrier(&self) -> Result<Option<Position>, Error> {
        self.head().await.map(Some)
    }

    fn own_end(&self) -> Option<Position> {
        let readable = *self.local.store.readable().borrow();
        self.alone.is(&self.local).then(|| self.local.position(readable))
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(self.local.genesis.incarnation.clone())
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        Ok(self.local.genesis.ancestors.clone())
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        let index = self.local.index(before);
        if index > *self.local.store.readable().borrow() {
            return Err(Error::Invalid(format!(
                "position {before} is past this member's last applied entry"
            )));
        }
        timeout(TRIM_TIMEOUT, self.cut(index))
            .await
            .unwrap_or_else(|_| Err(Error::Unreachable("the trim timed out".into())))
    }
}
