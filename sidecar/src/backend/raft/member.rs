//! The agent's local member of the Raft group.
//!
//! The disk provides the member ID from the first start. The log opens once the member is assigned to a
//! group.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::document::skips::SkipRecord;
use decree_wire::group::MemberId;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Incarnation;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::backend::raft::RaftLog;
use crate::backend::raft::membership::roster::Roster;
use crate::backend::raft::peers::validity::Validity;
use crate::backend::raft::storage::disk::Disk;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::Member;
use crate::log::Error;

mod error;
pub(crate) mod health;
pub(crate) mod report;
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
    assigned: watch::Sender<bool>,
    log: OnceLock<RaftLog>,
    /// Set once the log is open.
    opened: watch::Sender<bool>,
    wait_reason: Mutex<Option<Trouble>>,
    roster: Mutex<Option<Roster>>,
    certificate: Mutex<Option<Validity>>,
    skips: Mutex<SkipRecord>,
    cannot_lead: Mutex<Option<String>>,
    restore_requests: RestoreRequests,
    /// Canceled when the process must restart to enter a new incarnation.
    restart: CancellationToken,
    /// Canceled when the member may terminate while still a voter.
    released: CancellationToken,
}

impl LocalMember {
    /// Creates the local member for a pod.
    pub fn new(pod: String, disk: Disk) -> Self {
        Self(Arc::new(Inner {
            pod,
            assigned: watch::Sender::new(disk.genesis().is_some()),
            disk,
            log: OnceLock::new(),
            opened: watch::Sender::new(false),
            wait_reason: Mutex::default(),
            roster: Mutex::default(),
            certificate: Mutex::default(),
            skips: Mutex::default(),
            cannot_lead: Mutex::default(),
            restore_requests: RestoreRequests::default(),
            restart: CancellationToken::new(),
            released: CancellationToken::new(),
        }))
    }

    /// Returns the member ID.
    pub fn id(&self) -> MemberId {
        MemberId(self.0.disk.id())
    }

    /// Returns the pod name.
    pub fn pod(&self) -> &str {
        &self.0.pod
    }

    /// Returns the member's data directory.
    pub fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Returns the genesis of the group that the member is assigned to, if any.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.0.disk.genesis()
    }

    /// Durably assigns the member to a group. Idempotent.
    ///
    /// # Errors
    /// Fails if the member belongs to another group or the disk cannot be written.
    pub async fn assign(&self, genesis: Genesis) -> Result<(), Error> {
        let result = self.0.disk.adopt(genesis).await;
        // Check the disk, because an earlier canceled call may have assigned the group.
        self.0.assigned.send_replace(self.genesis().is_some());
        result
    }

    /// Watches whether the member is assigned to a group.
    pub fn assigned(&self) -> watch::Receiver<bool> {
        self.0.assigned.subscribe()
    }

    /// Stores the opened log. Only the first call has an effect.
    pub(crate) fn set_log(&self, log: RaftLog) {
        let _ = self.0.log.set(log);
        self.0.opened.send_replace(true);
    }

    /// Returns the log, if it is open.
    pub fn log(&self) -> Option<&RaftLog> {
        self.0.log.get()
    }

    /// Waits for the log to open. Returns `None` on timeout.
    pub(crate) async fn wait_for_log(&self, limit: Duration) -> Option<&RaftLog> {
        let mut opened = self.0.opened.subscribe();
        // The sender cannot be dropped, because `self` owns it.
        let _ = timeout(limit, opened.wait_for(|opened| *opened)).await;
        self.log()
    }

    /// Durably freezes the member for the rest of this incarnation. Idempotent.
    ///
    /// # Errors
    /// Fails if the member belongs to another incarnation or the disk cannot be written.
    pub async fn freeze(&self, incarnation: &Incarnation) -> Result<(), Error> {
        let current = self.genesis().map(|genesis| &genesis.incarnation);
        if let Some(log) = self.log()
            && current == Some(incarnation)
        {
            log.freeze().await?;
        }
        self.0.disk.record_frozen(incarnation).await
    }

    /// Schedules the switch to a new incarnation and requests the restart that carries it out.
    ///
    /// # Errors
    /// See [`Disk::schedule_epoch`].
    pub async fn recover(&self, genesis: Genesis, member: Member) -> Result<(), Error> {
        if self.0.disk.schedule_epoch(genesis, member).await? {
            self.0.restart.cancel();
        }
        Ok(())
    }

    /// Returns the state of the operator's requests to restore from the decisions topic.
    pub(crate) fn restore_requests(&self) -> &RestoreRequests {
        &self.0.restore_requests
    }

    /// Schedules the switch to the restored log and requests the restart that carries it out.
    ///
    /// # Errors
    /// See [`Disk::schedule_restored`].
    pub(crate) async fn finish_restore(&self) -> Result<(), Error> {
        self.0.disk.schedule_restored().await?;
        self.0.restart.cancel();
        Ok(())
    }

    /// Waits until recovery requests a restart.
    pub(crate) async fn restart_requested(&self) {
        self.0.restart.cancelled().await;
    }

    /// Whether this member is a voter that the operator must replace before it terminates.
    pub(crate) fn needs_replacement(&self) -> bool {
        let is_managed = self.genesis().is_some_and(|genesis| genesis.to_wire().is_some());
        let may_exit = self.0.disk.freeze_state().is_frozen() || self.is_released();
        is_managed && !may_exit && self.log().is_some_and(RaftLog::is_voter)
    }

    /// Allows the member to terminate at any time while still a voter, because the next pod inherits its
    /// disk.
    pub fn release(&self) {
        self.0.released.cancel();
    }

    /// Whether [`Self::release`] was called.
    pub fn is_released(&self) -> bool {
        self.0.released.is_cancelled()
    }

    /// Waits until [`Self::release`] is called.
    pub async fn released(&self) {
        self.0.released.cancelled().await;
    }

    /// Whether the member has found that its disk lacks entries that it acknowledged.
    pub(super) fn is_stale(&self) -> bool {
        self.log().is_some_and(|log| log.fence.is_fenced())
    }

    /// How the group differs from its list of members. `None` unless it is a static group.
    pub(crate) fn roster(&self) -> Option<Roster> {
        self.0.roster.lock().clone()
    }

    pub(super) fn set_roster(&self, roster: Roster) {
        *self.0.roster.lock() = Some(roster);
    }

    /// The validity of the member's certificate. `None` if the operator issues and renews it.
    pub(crate) fn certificate(&self) -> Option<Validity> {
        *self.0.certificate.lock()
    }

    pub(crate) fn set_certificate(&self, validity: Option<Validity>) {
        *self.0.certificate.lock() = validity;
    }

    /// See [`decree_wire::member::Member::skips`].
    pub(super) fn skips(&self) -> SkipRecord {
        self.0.skips.lock().clone()
    }

    pub(crate) fn set_skips(&self, skips: SkipRecord) {
        *self.0.skips.lock() = skips;
    }

    /// See [`decree_wire::member::Member::cannot_lead`].
    pub(super) fn cannot_lead(&self) -> Option<String> {
        self.0.cannot_lead.lock().clone()
    }

    pub(crate) fn set_cannot_lead(&self, why: Option<String>) {
        *self.0.cannot_lead.lock() = why;
    }

    /// Sets or clears the user-facing report of what the member is waiting for.
    pub(crate) fn set_wait_reason(&self, trouble: Option<Trouble>) {
        *self.0.wait_reason.lock() = trouble;
    }

    /// Returns what the member is waiting for, if anything.
    pub(crate) fn wait_reason(&self) -> Option<Trouble> {
        self.0.wait_reason.lock().clone()
    }
}
