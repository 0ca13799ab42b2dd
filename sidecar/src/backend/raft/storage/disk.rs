//! A member's data directory.
//!
//! The member ID is generated when the directory is initialized. Once assigned to a group, the directory
//! belongs to that group only.

use std::path::PathBuf;

use decree_wire::position::Incarnation;
use decree_wire::{ancestor, group as wire};

use super::genesis::Genesis;
use super::log_store::{self, Store};
use super::watermark::{DiskMonitor, VolumeLimit};
use crate::backend::raft::metrics::MemberMetrics;
use crate::backend::raft::recovery::freeze::Freeze;
use crate::backend::raft::recovery::{self, RecoveryStep};
use crate::backend::raft::types::{LogId, Member, MemberId};
use crate::log::Error;

/// A handle to a member's data directory.
#[derive(Clone, Debug)]
pub struct Disk {
    store: Store,
    folder: PathBuf,
    allowance: Option<VolumeLimit>,
    measures: MemberMetrics,
    hold: Freeze,
}

impl Disk {
    /// Opens the data directory, creating it if needed, after carrying out any pending recovery step.
    ///
    /// # Errors
    /// Fails if the directory is unusable or its contents are corrupt.
    pub async fn open(folder: PathBuf, measures: MemberMetrics) -> Result<Self, Error> {
        let unusable = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let (at, synced) = (folder.clone(), measures.synced.clone());
        let opened = tokio::task::spawn_blocking(move || {
            let held = recovery::run_pending(&at, new_id)?;
            Ok::<_, log_store::Error>((Store::open(&at, synced, new_id)?, held))
        });
        let opened = opened.await.map_err(|error| unusable(&error))?;
        let (store, held) = opened.map_err(|error| unusable(&error))?;
        let hold = Freeze::default();
        if held {
            hold.hold().await;
        }
        Ok(Self { store, folder, allowance: None, measures, hold })
    }

    /// Limits how much disk space the member may use.
    #[must_use]
    pub fn within(self, allowance: Option<VolumeLimit>) -> Self {
        Self { allowance, ..self }
    }

    /// Returns the member ID, which is generated when the disk is initialized.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.store.id()
    }

    /// Returns the genesis of the group that the disk is assigned to, if any.
    #[must_use]
    pub fn genesis(&self) -> Option<&Genesis> {
        self.store.genesis()
    }

    /// Whether the disk holds any Raft state: log entries or a vote.
    #[must_use]
    pub fn begun(&self) -> bool {
        self.store.begun()
    }

    /// Durably assigns the disk to a group. Idempotent.
    ///
    /// # Errors
    /// Fails if the disk belongs to another group or cannot be written.
    pub async fn adopt(&self, genesis: Genesis) -> Result<(), Error> {
        let adopted = self.store.adopt(genesis.clone()).await;
        let own = adopted.map_err(|error| Error::Invalid(error.to_string()))?;
        if *own == genesis {
            return Ok(());
        }
        let (found, asked) = (&own.incarnation, &genesis.incarnation);
        Err(Error::Replaced(format!("this disk belongs to incarnation {found}, but the group is {asked}")))
    }

    /// Returns the ID of the last log entry.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        self.store.last()
    }

    /// Returns the member's freeze state.
    #[must_use]
    pub fn hold(&self) -> &Freeze {
        &self.hold
    }

    /// Durably records that the member is frozen for the rest of this incarnation. Idempotent. If the log is
    /// open, the caller must freeze it first.
    ///
    /// # Errors
    /// Fails if the disk belongs to another incarnation or cannot be written.
    pub async fn note_held(&self, incarnation: &Incarnation) -> Result<(), Error> {
        let own = self.genesis().map(|own| &own.incarnation);
        if own != Some(incarnation) {
            return Err(Error::Replaced(format!("this disk does not belong to incarnation {incarnation}")));
        }
        let held = RecoveryStep::Held(incarnation.clone());
        self.note(|noted| match noted {
            None => Some(held),
            // Keep the existing record, which is this step or a later one.
            Some(_) => None,
        })
        .await?;
        self.hold.hold().await;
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
    pub async fn note_next(&self, genesis: Genesis, member: Member) -> Result<bool, Error> {
        let own = self
            .genesis()
            .cloned()
            .ok_or_else(|| Error::Replaced("this disk is not assigned to a group".into()))?;
        if own == genesis {
            return Ok(false);
        }
        let (of, next) = (&own.incarnation, &genesis.incarnation);
        if genesis.ancestors.iter().all(|ancestor| ancestor.incarnation != *of) {
            let why = format!("this disk belongs to incarnation {of}, which is not an ancestor of {next}");
            return Err(Error::Replaced(why));
        }
        let first = genesis.first == Some(wire::MemberId(self.id()));
        // If the member was still catching up, its last entry may belong to an earlier incarnation.
        let last = self.last().map(|last| (last.index(), own.position(last.index())));
        let end = ancestor::last(&genesis.ancestors);
        if first && !self.hold.is_held() {
            return Err(Error::Replaced(format!("this member was not frozen in incarnation {of}")));
        }
        if first && end != last {
            let [last, end] = [last, end].map(|entry| match entry {
                Some((index, position)) => format!("position {position} (index {index})"),
                None => "no entry".to_owned(),
            });
            let why = format!("the local log ends with {last}, but {next} starts after {end}");
            return Err(Error::Replaced(why));
        }
        let told = match first {
            true => RecoveryStep::Begin(Box::new(genesis), member),
            false => RecoveryStep::Renew(Box::new(genesis)),
        };
        let again = told.clone();
        let stands = self.note(move |noted| match noted {
            None | Some(RecoveryStep::Held(_)) => Some(told),
            Some(RecoveryStep::Begin(..) | RecoveryStep::Renew(_) | RecoveryStep::Restored) => None,
        });
        match stands.await? == Some(again) {
            true => Ok(true),
            false => {
                Err(Error::Replaced("this disk is already scheduled to start another incarnation".into()))
            }
        }
    }

    /// Returns the staging directory in which a restored log is assembled for the next incarnation.
    #[must_use]
    pub fn aside(&self) -> PathBuf {
        self.folder.join(log_store::RESTORED)
    }

    /// Durably records that the staged log is complete and replaces the current log at the next start.
    /// Idempotent.
    ///
    /// # Errors
    /// Fails if another incarnation is already scheduled or the disk cannot be written.
    pub async fn note_restored(&self) -> Result<(), Error> {
        let stands = self.note(|noted| match noted {
            None | Some(RecoveryStep::Held(_)) => Some(RecoveryStep::Restored),
            Some(RecoveryStep::Begin(..) | RecoveryStep::Renew(_) | RecoveryStep::Restored) => None,
        });
        match stands.await? == Some(RecoveryStep::Restored) {
            true => Ok(()),
            false => {
                Err(Error::Replaced("this disk is already scheduled to start another incarnation".into()))
            }
        }
    }

    /// Replaces the recovery record with the result of `next`, unless that is `None`. Returns the record now
    /// on disk.
    async fn note(
        &self,
        next: impl FnOnce(Option<RecoveryStep>) -> Option<RecoveryStep> + Send + 'static,
    ) -> Result<Option<RecoveryStep>, Error> {
        let folder = self.folder.clone();
        let noting = tokio::task::spawn_blocking(move || {
            if let Some(next) = next(recovery::noted(&folder)?) {
                recovery::note(&folder, &next)?;
            }
            recovery::noted(&folder)
        });
        let noted = noting.await.map_err(|error| Error::Invalid(error.to_string()))?;
        noted.map_err(|error| Error::Invalid(format!("write the recovery record: {error}")))
    }

    /// Returns the log store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn measures(&self) -> &MemberMetrics {
        &self.measures
    }

    /// Opens the disk space monitor.
    pub(crate) fn room(&self) -> std::io::Result<DiskMonitor> {
        DiskMonitor::open(&self.folder, self.allowance.clone())
    }
}

/// Generates a random 52-bit ID: exact as a JSON number, and unique within a group in practice.
fn new_id() -> MemberId {
    let bits = uuid::Uuid::new_v4().as_u64_pair().0;
    (bits >> 12).max(1)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use decree_wire::group::Durability;
    use decree_wire::position::Position;
    use openraft::EntryPayload;

    use super::*;
    use crate::backend::raft::storage::log_store::OfflineStore;
    use crate::backend::raft::types::{CommittedLeaderId, Entry};

    fn name(of: &str) -> Incarnation {
        Incarnation(of.into())
    }

    /// Returns a frozen disk of the second incarnation, which forked after index 50 of the first. Its log
    /// ends at `last`.
    async fn held(folder: &Path, last: Option<u64>) -> (Disk, wire::Genesis) {
        let (first, durability) = (wire::MemberId(1), Durability::Quorum);
        let one = wire::Genesis {
            incarnation: name("one"),
            base: Position(0),
            first,
            durability,
            ancestors: vec![],
        };
        let two = one.child(name("two"), first, Some((&name("one"), 50)), Position(0));
        log_store::renew(folder, &Genesis::from(two.clone()), || 9).unwrap();
        let mut seed = OfflineStore::open(&folder.join("log"), || 10).unwrap();
        let id = |index| LogId::new(CommittedLeaderId::new(1), index);
        seed.append(last.map(|last| Entry { log_id: id(last), payload: EntryPayload::Blank })).unwrap();
        drop(seed);
        let disk = Disk::open(folder.to_owned(), MemberMetrics::default()).await.unwrap();
        disk.note_held(&name("two")).await.unwrap();
        (disk, two)
    }

    #[tokio::test]
    async fn one_that_was_still_getting_the_log_begins_the_next_life_with_what_it_has() {
        for last in [None, Some(30), Some(50), Some(60)] {
            let folder = tempfile::tempdir().unwrap();
            let (disk, two) = held(folder.path(), last).await;
            let next = |last: Option<u64>| {
                let log = last.map(|last| (&two.incarnation, last));
                Genesis::from(two.child(name("three"), wire::MemberId(9), log, Position(0)))
            };
            let mut counted_otherwise = next(Some(30));
            counted_otherwise.ancestors[0].base = Position(1);
            for other in [next(Some(29)), next(Some(61)), counted_otherwise] {
                assert!(disk.note_next(other, Member::default()).await.is_err(), "{last:?}");
            }
            assert!(disk.note_next(next(last), Member::default()).await.unwrap(), "{last:?}");
        }
    }
}
