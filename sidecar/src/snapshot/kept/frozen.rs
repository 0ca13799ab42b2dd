//! The kept copy at one position, for those who hash and compress it.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::mirror::{Copied, Mirror};
use super::pin::{Changed, Pin, Pinning};
use crate::snapshot::volume::content::Fingerprints;
use crate::snapshot::volume::entry::Kind;
use crate::snapshot::volume::walk::Visitor;
use crate::util::background;

const HOLD_STEP: Duration = Duration::from_millis(10);

/// What the kept copy and its frozen views tell each other.
#[derive(Debug, Default)]
pub(super) struct CopyStatus {
    /// Whether the next update can build on the copy.
    pub(super) is_warm: AtomicBool,
    pub(super) is_pinned: AtomicBool,
    /// How long the last pinned databases took to copy.
    pub(super) pin_time: Mutex<Duration>,
    /// When that last failed in a way that is likely to repeat.
    pub(super) pin_failed: Mutex<Option<Instant>>,
    /// Whether one of them changed under its pin.
    has_pin_yielded: AtomicBool,
}

/// The volume's files at one position. The copy is neither updated nor deleted until the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Frozen {
    root: PathBuf,
    status: Arc<CopyStatus>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    /// The databases that the copy still lacks, or why it will never have them. Dropped before the mirror is unlocked.
    pinned: Result<Option<Pinned>, String>,
    mirror: OwnedMutexGuard<Option<Mirror>>,
}

#[derive(Debug)]
struct Pinned {
    status: Arc<CopyStatus>,
    pins: Vec<Pin>,
    since: Instant,
    min_duration: Duration,
}

impl Drop for Pinned {
    fn drop(&mut self) {
        self.status.is_pinned.store(false, Ordering::Relaxed);
    }
}

impl Frozen {
    pub(super) fn new(
        root: PathBuf,
        status: Arc<CopyStatus>,
        mirror: OwnedMutexGuard<Option<Mirror>>,
        pins: Vec<Pin>,
        pinning: Option<Pinning>,
    ) -> Self {
        status.is_pinned.store(!pins.is_empty(), Ordering::Relaxed);
        let min_duration = pinning.map(|pinning| pinning.min_duration).unwrap_or_default();
        let pinned = (!pins.is_empty()).then(|| Pinned {
            status: status.clone(),
            pins,
            since: Instant::now(),
            min_duration,
        });
        Self { root, status, state: Arc::new(Mutex::new(State { pinned: Ok(pinned), mirror })) }
    }

    /// A directory with the volume's names and bytes, but not its modes and times. It must not be changed, and is valid
    /// only after [`Self::complete`].
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Copies any pinned databases, and releases them. It blocks the first time, and then repeats its result.
    pub(crate) fn complete(&self) -> io::Result<()> {
        let state = &mut *self.state.lock();
        if let Ok(slot) = &mut state.pinned
            && let Some(pinned) = slot.take()
            && let Some(mirror) = &mut *state.mirror
            && let Err(error) = self.copy_pinned(mirror, &pinned)
        {
            state.pinned = Err(error.to_string());
        }
        state.pinned.as_ref().map(drop).map_err(|why| io::Error::other(why.clone()))
    }

    fn copy_pinned(&self, mirror: &mut Mirror, pinned: &Pinned) -> io::Result<()> {
        let check_bounds = || pinned.pins.iter().try_for_each(Pin::check_bounds);
        let copied = pinned.pins.iter().try_for_each(|pin| mirror.copy_pinned(pin, &check_bounds));
        *self.status.pin_time.lock() = pinned.since.elapsed();
        // A canceled job leaves the mirror valid.
        background::checkpoint()?;
        // So does a change of the database. The next pin will probably hold, unless this one follows another change.
        let has_yielded = copied.as_ref().is_err_and(Changed::is_cause_of);
        let had_yielded = self.status.has_pin_yielded.swap(has_yielded, Ordering::Relaxed);
        if let Err(error) = &copied
            && (had_yielded || !has_yielded)
        {
            tracing::warn!(%error, "cannot copy a pinned database; snapshots and checks pause for longer");
            *self.status.pin_failed.lock() = Some(Instant::now());
        }
        if copied.is_err() && !has_yielded {
            self.discard();
        }
        copied?;
        while pinned.since.elapsed() < pinned.min_duration {
            std::thread::sleep(HOLD_STEP);
            background::checkpoint()?;
        }
        Ok(())
    }

    pub(crate) fn fingerprints(&self) -> io::Result<Fingerprints> {
        self.complete()?;
        Ok(self.state.lock().mirror.as_ref().map(Mirror::fingerprints).unwrap_or_default())
    }

    /// Makes the next capture copy everything again.
    pub(crate) fn discard(&self) {
        self.status.is_warm.store(false, Ordering::Relaxed);
    }

    /// Visits the entries, and fails unless `visit` returns the fingerprint that each had in the volume.
    pub(in crate::snapshot) fn read(&self, visit: Visitor<'_, u128>) -> io::Result<()> {
        self.complete()?;
        let state = self.state.lock();
        let mut copies = state.mirror.iter().flat_map(|mirror| &mirror.copies);
        let read = copies.try_for_each(|Copied { entry, fingerprint, .. }| {
            let path = self.root().join(entry.path());
            let has_content = matches!(entry.kind, Kind::File { .. } | Kind::HardLink { .. });
            let file = has_content.then(|| File::open(&path)).transpose()?;
            if visit(entry, file)? != *fingerprint {
                return Err(io::Error::other(format!(
                    "{} is damaged; check the storage for faults",
                    path.display()
                )));
            }
            Ok(())
        });
        let is_cancelled = background::checkpoint().is_err();
        if read.is_err() && !is_cancelled {
            self.discard();
        }
        read
    }
}
