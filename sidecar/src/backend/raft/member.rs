//! The agent's local member of the Raft group.
//!
//! The disk provides the member ID from the first start. The log opens once the member is assigned to a
//! group.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use decree_wire::group::MemberId;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Incarnation;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::backend::raft::RaftLog;
use crate::backend::raft::storage::disk::Disk;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::Member;
use crate::log::Error;

mod error;
mod report;
pub mod routes;

use crate::backend::raft::recovery::restore::RestoreRequests;

/// A handle to the local member, whether or not its log is open yet. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LocalMember(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    pod: String,
    disk: Disk,
    /// Set once the disk is assigned to a group.
    decided: watch::Sender<bool>,
    log: OnceLock<RaftLog>,
    /// Set once the log is open.
    taken: watch::Sender<bool>,
    waits: Mutex<Option<Trouble>>,
    salvage: RestoreRequests,
    /// Canceled when the process must restart to enter a new incarnation.
    ends: CancellationToken,
    /// Canceled when the member may terminate while still a voter.
    let_go: CancellationToken,
}

impl LocalMember {
    /// Creates the local member for a pod.
    #[must_use]
    pub fn new(pod: String, disk: Disk) -> Self {
        let decided = watch::Sender::new(disk.genesis().is_some());
        let (log, taken) = (OnceLock::new(), watch::Sender::new(false));
        let (waits, salvage) = (Mutex::default(), RestoreRequests::default());
        let (ends, let_go) = (CancellationToken::new(), CancellationToken::new());
        Self(Arc::new(Inner { pod, disk, decided, log, taken, waits, salvage, ends, let_go }))
    }

    /// Returns the member ID.
    #[must_use]
    pub fn id(&self) -> MemberId {
        MemberId(self.0.disk.id())
    }

    /// Returns the pod name.
    #[must_use]
    pub fn pod(&self) -> &str {
        &self.0.pod
    }

    /// Returns the member's data directory.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Returns the genesis of the group that the member is assigned to, if any.
    #[must_use]
    pub fn genesis(&self) -> Option<&Genesis> {
        self.0.disk.genesis()
    }

    /// Durably assigns the member to a group. Idempotent.
    ///
    /// # Errors
    /// Fails if the member belongs to another group or the disk cannot be written.
    pub async fn decide(&self, genesis: Genesis) -> Result<(), Error> {
        let decided = self.0.disk.adopt(genesis).await;
        // Check the disk, because an earlier canceled call may have assigned the group.
        self.0.decided.send_replace(self.genesis().is_some());
        decided
    }

    /// Watches whether the member is assigned to a group.
    #[must_use]
    pub fn decided(&self) -> watch::Receiver<bool> {
        self.0.decided.subscribe()
    }

    /// Stores the opened log. Only the first call has an effect.
    pub fn take(&self, log: RaftLog) {
        let _ = self.0.log.set(log);
        self.0.taken.send_replace(true);
    }

    /// Returns the log, if it is open.
    #[must_use]
    pub fn log(&self) -> Option<&RaftLog> {
        self.0.log.get()
    }

    /// Waits for the log to open. Returns `None` on timeout.
    pub async fn taken(&self, limit: Duration) -> Option<&RaftLog> {
        let mut taken = self.0.taken.subscribe();
        // The sender cannot be dropped, because `self` owns it.
        let _ = timeout(limit, taken.wait_for(|taken| *taken)).await;
        self.log()
    }

    /// Durably freezes the member for the rest of this incarnation. Idempotent.
    ///
    /// # Errors
    /// Fails if the member belongs to another incarnation or the disk cannot be written.
    pub async fn hold(&self, incarnation: &Incarnation) -> Result<(), Error> {
        let own = self.genesis().map(|own| &own.incarnation);
        if let Some(log) = self.log().filter(|_| own == Some(incarnation)) {
            log.hold().await?;
        }
        self.0.disk.note_held(incarnation).await
    }

    /// Schedules the switch to a new incarnation and requests the restart that carries it out.
    ///
    /// # Errors
    /// See [`Disk::note_next`].
    pub async fn recover(&self, genesis: Genesis, member: Member) -> Result<(), Error> {
        if self.0.disk.note_next(genesis, member).await? {
            self.0.ends.cancel();
        }
        Ok(())
    }

    /// Returns the state of the operator's requests to restore from the decisions topic.
    #[must_use]
    pub fn salvage(&self) -> &RestoreRequests {
        &self.0.salvage
    }

    /// Schedules the switch to the restored log and requests the restart that carries it out.
    ///
    /// # Errors
    /// See [`Disk::note_restored`].
    pub async fn restored(&self) -> Result<(), Error> {
        self.0.disk.note_restored().await?;
        self.0.ends.cancel();
        Ok(())
    }

    /// Waits until recovery requests a restart.
    pub async fn ends(&self) {
        self.0.ends.cancelled().await;
    }

    /// Whether this member is a voter that the operator must replace before it terminates.
    #[must_use]
    pub fn votes(&self) -> bool {
        let replaced = self.genesis().is_some_and(|genesis| genesis.decided().is_some());
        let may_go = self.0.disk.hold().is_held() || self.is_let_go();
        replaced && !may_go && self.log().is_some_and(RaftLog::votes)
    }

    /// Allows the member to terminate at any time while still a voter, because the next pod inherits its
    /// disk.
    pub fn let_go(&self) {
        self.0.let_go.cancel();
    }

    /// Whether [`Self::let_go`] was called.
    #[must_use]
    pub fn is_let_go(&self) -> bool {
        self.0.let_go.is_cancelled()
    }

    /// Waits until [`Self::let_go`] is called.
    pub async fn goes(&self) {
        self.0.let_go.cancelled().await;
    }

    /// Sets or clears the user-facing report of what the member is waiting for.
    pub fn wait(&self, trouble: Option<Trouble>) {
        *self.0.waits.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    /// Returns what the member is waiting for, if anything.
    #[must_use]
    pub fn waits(&self) -> Option<Trouble> {
        self.0.waits.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
