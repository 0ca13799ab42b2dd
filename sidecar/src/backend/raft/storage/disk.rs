//! A member's data directory.
//!
//! The member ID is generated when the directory is initialized. Once assigned to a group, the directory
//! belongs to that group only.
//!
//! The ID belongs to the disk, not to a pod name. A member that lost its disk has forgotten its votes, and must join as
//! a new member.

use std::path::{Path, PathBuf};

use decree_wire::position::Incarnation;
use decree_wire::{ancestor, group as wire};

use super::conflict;
use super::genesis::Genesis;
use super::log_store::{self, Store};
use super::watermark::{DiskMonitor, VolumeLimit};
use crate::backend::raft::metrics::MemberMetrics;
use crate::backend::raft::recovery::freeze::Freeze;
use crate::backend::raft::recovery::{self, RecoveryStep};
use crate::backend::raft::types::{LogId, Member, MemberId};
use crate::log::Error;
use crate::util::task::spawn_blocking;

/// A handle to a member's data directory.
#[derive(Clone, Debug)]
pub struct Disk {
    store: Store,
    folder: PathBuf,
    limit: Option<VolumeLimit>,
    metrics: MemberMetrics,
    freeze: Freeze,
}

impl Disk {
    /// Opens the data directory, creating it if needed, after carrying out any pending recovery step.
    ///
    /// # Errors
    /// Fails if the directory is unusable or its contents are corrupt.
    pub async fn open(folder: PathBuf, metrics: MemberMetrics) -> Result<Self, Error> {
        let unusable = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let path = folder.clone();
        let synced = metrics.synced.clone();
        let opened = spawn_blocking(move || {
            let frozen = recovery::run_pending(&path, new_id)?;
            Ok::<_, log_store::Error>((Store::open(&path, synced, new_id)?, frozen))
        });
        let opened = opened.await.map_err(|error| unusable(&error))?;
        let (store, frozen) = opened.map_err(|error| unusable(&error))?;
        let freeze = Freeze::default();
        if frozen {
            freeze.freeze().await;
        }
        Ok(Self { store, folder, limit: None, metrics, freeze })
    }

    /// Limits how much disk space the member may use.
    #[must_use]
    pub fn with_limit(self, limit: Option<VolumeLimit>) -> Self {
        Self { limit, ..self }
    }

    /// Returns the member ID, which is generated when the disk is initialized.
    pub fn id(&self) -> MemberId {
        self.store.id()
    }

    /// Returns the genesis of the group that the disk is assigned to, if any.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.store.genesis()
    }

    /// Whether the disk holds any Raft state: log entries or a vote.
    pub fn has_state(&self) -> bool {
        self.store.has_state()
    }

    /// Durably assigns the disk to a group. Idempotent.
    ///
    /// # Errors
    /// Fails if the disk belongs to another group or cannot be written.
    pub async fn adopt(&self, genesis: Genesis) -> Result<(), Error> {
        let adopted = self.store.adopt(genesis.clone()).await;
        let stored = adopted.map_err(|error| Error::Invalid(error.to_string()))?;
        if *stored == genesis {
            return Ok(());
        }
        let found = &stored.incarnation;
        let requested = &genesis.incarnation;
        Err(Error::Replaced(format!(
            "this disk belongs to incarnation {found}, but the group is {requested}"
        )))
    }

    /// Returns the ID of the last log entry.
    pub fn last(&self) -> Option<LogId> {
        self.store.last()
    }

    /// Returns the member's freeze state.
    pub(crate) fn freeze_state(&self) -> &Freeze {
        &self.freeze
    }

    /// Durably records that the member is frozen for the rest of this incarnation. Idempotent. If the log is
    /// open, the caller must freeze it first.
    ///
    /// # Errors
    /// Fails if the disk belongs to another incarnation or cannot be written.
    pub async fn record_frozen(&self, incarnation: &Incarnation) -> Result<(), Error> {
        let stored = self.genesis().map(|genesis| &genesis.incarnation);
        if stored != Some(incarnation) {
            return Err(Error::Replaced(format!("this disk does not belong to incarnation {incarnation}")));
        }
        let step = RecoveryStep::Held(incarnation.clone());
        self.update_step(|current| match current {
            None => Some(step),
            // Keep the existing record, which is this step or a later one.
            Some(_) => None,
        })
        .await?;
        self.freeze.freeze().await;
        Ok(())
    }

    /// Durably schedules the switch to a new incarnation for the next start. Idempotent. Returns whether that
    /// restart is still needed.
    ///
    /// The founding member keeps its log and uses the address in `member`. Every other member discards its
    /// log and gets a new ID.
    ///
    /// # Errors
    /// Fails if the disk's incarnation is not an ancestor of the new one, or if the disk cannot be written.
    /// On the founding member, also fails if it is not frozen or its log does not end at the fork point.
    pub async fn schedule_epoch(&self, genesis: Genesis, member: Member) -> Result<bool, Error> {
        let stored = self
            .genesis()
            .cloned()
            .ok_or_else(|| Error::Replaced("this disk is not assigned to a group".into()))?;
        if stored == genesis {
            return Ok(false);
        }
        let current = &stored.incarnation;
        let next = &genesis.incarnation;
        if genesis.ancestors.iter().all(|ancestor| ancestor.incarnation != *current) {
            let why =
                format!("this disk belongs to incarnation {current}, which is not an ancestor of {next}");
            return Err(Error::Replaced(why));
        }
        let is_founder = genesis.first == Some(wire::MemberId(self.id()));
        // If the member was still catching up, its last entry may belong to an earlier incarnation.
        let last = self.last().map(|last| (last.index(), stored.position(last.index())));
        let end = ancestor::last(&genesis.ancestors);
        if is_founder && !self.freeze.is_frozen() {
            return Err(Error::Replaced(format!("this member was not frozen in incarnation {current}")));
        }
        if is_founder && end != last {
            let [last, end] = [last, end].map(|entry| match entry {
                Some((index, position)) => format!("position {position} (index {index})"),
                None => "no entry".to_owned(),
            });
            let why = format!("the local log ends with {last}, but {next} starts after {end}");
            return Err(Error::Replaced(why));
        }
        let step = match is_founder {
            true => RecoveryStep::Begin(Box::new(genesis), member),
            false => RecoveryStep::Renew(Box::new(genesis)),
        };
        self.schedule(step).await?;
        Ok(true)
    }

    /// Returns the staging directory in which a restored log is assembled for the next incarnation.
    pub(crate) fn staging_dir(&self) -> PathBuf {
        self.folder.join(log_store::RESTORED)
    }

    /// Durably records that the staged log is complete and replaces the current log at the next start.
    /// Idempotent.
    ///
    /// # Errors
    /// Fails if another incarnation is already scheduled or the disk cannot be written.
    pub(crate) async fn schedule_restored(&self) -> Result<(), Error> {
        self.schedule(RecoveryStep::Restored).await
    }

    /// Records `step` for the next start. Fails if a different step is already scheduled.
    async fn schedule(&self, step: RecoveryStep) -> Result<(), Error> {
        if !matches!(step, RecoveryStep::Begin(..)) && conflict::is_marked(&self.folder) {
            let why = "this member's log may have the only copy of acknowledged commands; export it, and then delete the \
                       pod and its volume";
            return Err(Error::Replaced(why.into()));
        }
        let expected = step.clone();
        let recorded = self.update_step(move |current| match current {
            None | Some(RecoveryStep::Held(_)) => Some(step),
            Some(RecoveryStep::Begin(..) | RecoveryStep::Renew(_) | RecoveryStep::Restored) => None,
        });
        match recorded.await? == Some(expected) {
            true => Ok(()),
            false => {
                Err(Error::Replaced("this disk is already scheduled to start another incarnation".into()))
            }
        }
    }

    /// Replaces the recovery record with the result of `next`, unless that is `None`. Returns the record now
    /// on disk.
    async fn update_step(
        &self,
        next: impl FnOnce(Option<RecoveryStep>) -> Option<RecoveryStep> + Send + 'static,
    ) -> Result<Option<RecoveryStep>, Error> {
        let folder = self.folder.clone();
        let update = spawn_blocking(move || {
            if let Some(next) = next(recovery::read_step(&folder)?) {
                recovery::write_step(&folder, &next)?;
            }
            recovery::read_step(&folder)
        });
        let current = update.await.map_err(|error| Error::Invalid(error.to_string()))?;
        current.map_err(|error| Error::Invalid(format!("write the recovery record: {error}")))
    }

    /// Returns the log store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn metrics(&self) -> &MemberMetrics {
        &self.metrics
    }

    /// Opens the disk space monitor.
    pub(crate) fn monitor(&self) -> std::io::Result<DiskMonitor> {
        DiskMonitor::open(&self.folder, self.limit.clone())
    }
}

/// Generates a random 52-bit ID: exact as a JSON number, and unique within a group in practice.
pub(crate) fn new_id() -> MemberId {
    let bits = uuid::Uuid::new_v4().as_u64_pair().0;
    (bits >> 12).max(1)
}

#[cfg(test)]
mod tests {
    use decree_wire::group::Durability;
    use decree_wire::position::Position;
    use openraft::EntryPayload;

    use super::*;
    use crate::backend::raft::storage::log_store::OfflineStore;
    use crate::backend::raft::types::{CommittedLeaderId, Entry};

    fn name(text: &str) -> Incarnation {
        Incarnation(text.into())
    }

    /// Returns a frozen disk of the second incarnation, which forked after index 50 of the first. Its log
    /// ends at `last`.
    async fn frozen_disk(folder: &Path, last: Option<u64>) -> (Disk, wire::Genesis) {
        let first = wire::MemberId(1);
        let durability = Durability::Quorum;
        let one = wire::Genesis {
            incarnation: name("one"),
            base: Position(0),
            first,
            durability,
            ancestors: vec![],
        };
        let two = one.child(name("two"), first, Some((&name("one"), 50)), Position(0));
        log_store::renew(folder, &Genesis::from(two.clone()), || 9).unwrap();
        let mut store = OfflineStore::open(&folder.join("log"), || 10).unwrap();
        let id = |index| LogId::new(CommittedLeaderId::new(1), index);
        store.append(last.map(|last| Entry { log_id: id(last), payload: EntryPayload::Blank })).unwrap();
        drop(store);
        let disk = Disk::open(folder.to_owned(), MemberMetrics::default()).await.unwrap();
        disk.record_frozen(&name("two")).await.unwrap();
        (disk, two)
    }

    #[tokio::test]
    async fn a_recovery_continues_a_conflicting_log_but_never_discards_it() {
        let folder = tempfile::tempdir().unwrap();
        let (disk, two) = frozen_disk(folder.path(), Some(60)).await;
        conflict::mark(folder.path(), name("two")).unwrap();
        let founded_by = |id| {
            Genesis::from(two.child(
                name("three"),
                wire::MemberId(id),
                Some((&two.incarnation, 60)),
                Position(0),
            ))
        };
        let refused = disk.schedule_epoch(founded_by(1), Member::default()).await.unwrap_err();
        assert!(refused.to_string().contains("only copy"), "{refused}");
        assert!(disk.schedule_restored().await.is_err());
        assert!(disk.schedule_epoch(founded_by(9), Member::default()).await.unwrap());
    }

    #[tokio::test]
    async fn a_lagging_member_founds_an_epoch_only_at_its_own_last_entry() {
        for last in [None, Some(30), Some(50), Some(60)] {
            let folder = tempfile::tempdir().unwrap();
            let (disk, two) = frozen_disk(folder.path(), last).await;
            let next = |last: Option<u64>| {
                let log = last.map(|last| (&two.incarnation, last));
                Genesis::from(two.child(name("three"), wire::MemberId(9), log, Position(0)))
            };
            let mut other_base = next(Some(30));
            other_base.ancestors[0].base = Position(1);
            for other in [next(Some(29)), next(Some(61)), other_base] {
                assert!(disk.schedule_epoch(other, Member::default()).await.is_err(), "{last:?}");
            }
            assert!(disk.schedule_epoch(next(last), Member::default()).await.unwrap(), "{last:?}");
        }
    }
}
