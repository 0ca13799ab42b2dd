//! Disk watermarks. A full disk would crash the member, so it first warns and then rejects proposals while
//! some space is still free.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};

use crate::util::space::{RESERVE, RESERVE_DIVISOR, cache_near};
use crate::util::task::spawn_blocking;

pub(crate) use crate::util::space::Space;
pub use crate::util::space::VolumeLimit;

/// Reported free space is rounded down to steps, because each change to the message causes a status write.
const STEPS: u64 = 64;
const MIN_STEP: u64 = 1 << 20;
const MAX_STEP: u64 = 16 << 20;
/// Interval between free space checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Monitors free disk space and holds the latest measurement.
#[derive(Clone, Debug)]
pub struct DiskMonitor {
    folder: PathBuf,
    limit: Option<Arc<VolumeLimit>>,
    free: Arc<AtomicU64>,
    size: Arc<AtomicU64>,
    /// The size of a cache that is deleted when space is short.
    cached: Arc<AtomicU64>,
}

impl DiskMonitor {
    /// Creates the monitor and takes the first measurement.
    ///
    /// # Errors
    /// Fails if the file system cannot be queried.
    pub fn open(folder: &Path, limit: Option<VolumeLimit>) -> io::Result<Self> {
        let free = Arc::default();
        let size = Arc::default();
        let monitor = Self {
            folder: folder.to_owned(),
            limit: limit.map(Arc::new),
            free,
            size,
            cached: Arc::default(),
        };
        monitor.store(monitor.query()?);
        Ok(monitor)
    }

    /// Measures free space periodically, forever.
    pub async fn watch(self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let monitor = self.clone();
            // A network volume can block until its server returns, and this thread also runs Raft.
            let _ = spawn_blocking(move || monitor.measure()).await;
        }
    }

    /// Takes a measurement. Blocks the calling thread.
    pub(crate) fn measure(&self) {
        let cached = || cache_near(&self.folder).map_or(0, |cache| cache.bytes());
        // The cache may be deleted during the query.
        let before = cached();
        match self.query() {
            Ok(space) => {
                self.cached.fetch_max(cached(), Ordering::Relaxed);
                self.store(space);
                self.cached.store(before.max(cached()), Ordering::Relaxed);
            }
            Err(error) => {
                tracing::warn!(%error, folder = %self.folder.display(), "cannot measure free disk space")
            }
        }
    }

    fn query(&self) -> io::Result<Space> {
        let disk = Space::of(&self.folder)?;
        self.limit.as_deref().map_or(Ok(disk), |limit| disk.within(limit))
    }

    fn store(&self, Space { free, size }: Space) {
        self.free.store(free, Ordering::Relaxed);
        self.size.store(size, Ordering::Relaxed);
    }

    fn space(&self) -> Space {
        Space { free: self.free.load(Ordering::Relaxed), size: self.size.load(Ordering::Relaxed) }
    }

    /// Checks that there is enough space to accept proposals.
    ///
    /// # Errors
    /// Returns a user-facing explanation if there is not.
    pub(crate) fn for_proposals(&self) -> Result<(), String> {
        self.check(RESERVE, RESERVE_DIVISOR, "New entries")
    }

    /// Checks that there is enough space to accept replicated entries. This watermark is lower than the one
    /// for proposals, so that the group stays available as long as possible.
    ///
    /// # Errors
    /// Returns a user-facing explanation if there is not.
    pub(crate) fn for_entries(&self) -> Result<(), String> {
        self.check(RESERVE / 2, RESERVE_DIVISOR * 2, "Entries from the leader")
    }

    /// Returns a warning if the disk is full or nearly full. Nearly full means twice the reserve or less,
    /// which leaves an administrator time to act.
    pub fn trouble(&self) -> Option<Trouble> {
        let mut available = self.space();
        available.free = available.free.saturating_add(self.cached.load(Ordering::Relaxed));
        let (reason, message) =
            match (self.for_proposals(), available.exceeds(RESERVE * 2, RESERVE_DIVISOR / 2)) {
                (Err(full), _) => (reason::VOLUME_FULL, full),
                (Ok(()), false) => {
                    let reserve = self.space().reserve();
                    let why = format!("New entries will be rejected when only {} MiB remain", reserve >> 20);
                    (reason::VOLUME_NEARLY_FULL, self.message(&why))
                }
                (Ok(()), true) => return None,
            };
        Some(Trouble { reason: reason.to_owned(), message })
    }

    fn check(&self, reserve: u64, part: u64, what: &str) -> Result<(), String> {
        if self.space().exceeds(reserve, part) {
            return Ok(());
        }
        Err(self.message(&format!("{what} are rejected until more space is available")))
    }

    fn message(&self, why: &str) -> String {
        let Space { free, size } = self.space();
        let (what, remedy) = match &self.limit {
            Some(limit) if size == limit.bytes => (
                "volume",
                "Set spec.snapshots to compact the log, or replace this pod with one that has a larger volume \
                 or ephemeral storage limit",
            ),
            Some(_) | None => {
                ("disk", "Set spec.snapshots to compact the log, enlarge the volume or free up space")
            }
        };
        let folder = self.folder.display();
        let step = (size / STEPS).clamp(MIN_STEP, MAX_STEP);
        let free = (free - free % step) >> 20;
        let size = size >> 20;
        format!("The {what} at {folder} has {free} MiB left of {size} MiB. {why}. {remedy}.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn monitor_with(free: u64, size: u64) -> DiskMonitor {
        let atomic = |n| Arc::new(AtomicU64::new(n));
        DiskMonitor {
            folder: "/x".into(),
            limit: None,
            free: atomic(free),
            size: atomic(size),
            cached: atomic(0),
        }
    }

    #[test]
    fn proposals_are_rejected_before_replicated_entries_on_large_and_small_disks() {
        for (free, size, proposals, entries) in [
            (1 << 30, 100 << 30, true, true),
            (127 << 20, 100 << 30, false, true),
            (63 << 20, 100 << 30, false, false),
            (9 << 20, 64 << 20, true, true),
            (8 << 20, 64 << 20, false, true),
            (4 << 20, 64 << 20, false, false),
        ] {
            let monitor = monitor_with(free, size);
            assert_eq!(
                (monitor.for_proposals().is_ok(), monitor.for_entries().is_ok()),
                (proposals, entries),
                "{free}"
            );
        }
    }

    #[test]
    fn a_warning_precedes_the_rejection_of_proposals() {
        for (free, size, expected) in [
            (257 << 20, 100 << 30, None),
            (256 << 20, 100 << 30, Some(reason::VOLUME_NEARLY_FULL)),
            (128 << 20, 100 << 30, Some(reason::VOLUME_FULL)),
            (17 << 20, 64 << 20, None),
            (16 << 20, 64 << 20, Some(reason::VOLUME_NEARLY_FULL)),
            (8 << 20, 64 << 20, Some(reason::VOLUME_FULL)),
        ] {
            let trouble = monitor_with(free, size).trouble();
            assert_eq!(trouble.as_ref().map(|trouble| trouble.reason.as_str()), expected, "{free}");
        }
        let nearly = monitor_with(200 << 20, 100 << 30).trouble().unwrap().message;
        assert!(nearly.contains("192 MiB left") && nearly.contains("only 128 MiB"), "{nearly}");
    }

    #[test]
    fn a_cache_causes_no_warning_but_counts_toward_a_full_disk() {
        for (free, expected) in [(200 << 20, None), (100 << 20, Some(reason::VOLUME_FULL))] {
            let monitor = monitor_with(free, 1 << 30);
            monitor.cached.store(300 << 20, Ordering::Relaxed);
            assert_eq!(monitor.trouble().map(|trouble| trouble.reason).as_deref(), expected);
        }
    }

    #[test]
    fn free_space_is_measured_on_a_blocking_thread() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().max_blocking_threads(1).build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let monitor = DiskMonitor::open(folder.path(), None).unwrap();
        runtime.block_on(async {
            let (busy, released) = std::sync::mpsc::channel::<()>();
            let other = tokio::task::spawn_blocking(move || released.recv());
            monitor.size.store(0, Ordering::Relaxed);
            let watching = tokio::spawn(monitor.clone().watch());
            tokio::time::sleep(2 * POLL_INTERVAL).await;
            assert_eq!(monitor.space().size, 0, "no blocking thread is free yet");
            drop(busy);
            assert!(other.await.unwrap().is_err());
            let measured = async {
                while monitor.space().size == 0 {
                    tokio::time::sleep(POLL_INTERVAL / 100).await;
                }
            };
            tokio::time::timeout(30 * POLL_INTERVAL, measured)
                .await
                .expect("it measures once a thread is free");
            watching.abort();
        });
    }

    #[test]
    fn the_volume_limit_applies_instead_of_the_disk_size() {
        let folder = tempfile::tempdir().unwrap();
        let limit = VolumeLimit { folder: folder.path().to_owned(), bytes: 8 << 20 };
        let monitor = DiskMonitor::open(folder.path(), Some(limit)).unwrap();
        assert_eq!(monitor.trouble(), None);
        std::fs::write(folder.path().join("log"), vec![1; 6 << 20]).unwrap();
        monitor.measure();
        assert_eq!(monitor.trouble().unwrap().reason, reason::VOLUME_NEARLY_FULL);
        std::fs::write(folder.path().join("more"), vec![1; 1 << 20]).unwrap();
        monitor.measure();
        let full = monitor.trouble().unwrap();
        assert_eq!(full.reason, reason::VOLUME_FULL);
        assert!(full.message.contains("larger volume") && monitor.for_proposals().is_err(), "{full:?}");
    }
}
