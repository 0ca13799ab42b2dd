//! Keeps buffers in unnamed files on the sidecar's volume, within a quota that leaves Raft its reserve.
//!
//! The files are read through memory mappings, whose pages the kernel reclaims when the container needs them. Pages that
//! were read would still count as resident, and hide what the sidecar really needs. A thread therefore releases them. It
//! also measures the free space. Nothing reports a read of a mapping, so the thread polls: often while files are written
//! or read, once a second while they are only held, and not at all while there are none. It ends with the spool.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use decree_kafka::{MappedFile, Mapping};
use parking_lot::Mutex;
use procfs::process::Process;

use crate::util::space::{Space, VolumeLimit};

/// More than any buffer holds. It takes only address space.
const FILE_CAPACITY: usize = 32 << 20;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks of the resident pages while they change.
const RELEASE_INTERVAL: Duration = Duration::from_millis(5);
/// By how much the resident pages of files may grow before those of the spool are released.
const RESIDENT_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub(super) struct Spool {
    folder: PathBuf,
    limit: Option<u64>,
    used: AtomicUsize,
    quota: AtomicUsize,
    /// By the ID of their file.
    mappings: Mutex<BTreeMap<u64, Arc<Mapping>>>,
    next_id: AtomicU64,
    /// A file was created or completed since the thread last checked.
    is_active: AtomicBool,
    /// A failure has been logged, and no file was created since.
    is_failing: AtomicBool,
    thread: OnceLock<Thread>,
}

/// One buffer's file.
#[derive(Debug)]
pub(super) struct SpoolFile {
    spool: Arc<Spool>,
    id: u64,
    file: MappedFile,
}

impl Spool {
    /// Creates a spool, and starts its thread.
    pub(super) fn start(folder: &Path, limit: Option<u64>) -> Arc<Self> {
        let spool = Arc::new(Self {
            folder: folder.to_owned(),
            limit,
            used: AtomicUsize::default(),
            quota: AtomicUsize::default(),
            mappings: Mutex::default(),
            next_id: AtomicU64::default(),
            is_active: AtomicBool::default(),
            is_failing: AtomicBool::default(),
            thread: OnceLock::new(),
        });
        spool.measure();
        let weak = Arc::downgrade(&spool);
        match thread::Builder::new().name("spool".into()).spawn(move || maintain(&weak)) {
            Ok(handle) => _ = spool.thread.set(handle.thread().clone()),
            Err(error) => spool.report(&error),
        }
        spool
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The other half is for the commands that have already started.
    pub(super) fn is_half_full(&self) -> bool {
        self.used() > self.quota.load(Ordering::Relaxed) / 2
    }

    /// A file for at least `size` bytes. `None` if there is no room, or the disk fails.
    pub(super) fn create(self: &Arc<Self>, size: usize) -> Option<SpoolFile> {
        let created = self.check_quota(size).and_then(|()| MappedFile::create(&self.folder, FILE_CAPACITY));
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        if let Ok(file) = &created {
            self.mappings.lock().insert(id, Arc::clone(file.mapping()));
            self.is_failing.store(false, Ordering::Relaxed);
        }
        // Also after a failure, because the quota may be out of date.
        self.wake();
        let file = created.inspect_err(|error| self.report(error)).ok()?;
        Some(SpoolFile { spool: Arc::clone(self), id, file })
    }

    fn wake(&self) {
        self.is_active.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    fn check_quota(&self, size: usize) -> io::Result<()> {
        if self.used() + size > self.quota.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn report(&self, error: &io::Error) {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                %error,
                "cannot spool large bodies to the sidecar's volume, so they stay in memory and fewer commands overlap; \
                 enlarge sidecar.volume"
            );
        }
    }

    fn measure(&self) {
        let quota = self.available().inspect_err(|error| self.report(error)).unwrap_or_default();
        self.quota.store(usize::try_from(quota).unwrap_or(usize::MAX), Ordering::Relaxed);
    }

    /// The space for all of its files, including the present ones.
    fn available(&self) -> io::Result<u64> {
        std::fs::create_dir_all(&self.folder)?;
        let mut space = Space::of(&self.folder)?;
        // The file system counts unnamed files, but a scan of the volume does not find them.
        space.free += self.used() as u64;
        if let Some(bytes) = self.limit {
            space = space.within(&VolumeLimit { folder: self.folder.clone(), bytes })?;
        }
        Ok(space.free.saturating_sub(space.reserve()))
    }

    fn release_pages(&self) {
        let mappings: Vec<_> = self.mappings.lock().values().cloned().collect();
        for mapping in mappings {
            mapping.release_pages();
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.wake();
    }
}

/// Measures the free space and releases resident pages, until the spool is dropped.
fn maintain(weak: &Weak<Spool>) {
    let process = Process::myself();
    let resident = || Some(process.as_ref().ok()?.statm().ok()?.shared * procfs::page_size());
    let mut measured = Instant::now();
    let mut after_release = resident();
    let mut previous = after_release;
    let mut interval = RELEASE_INTERVAL;
    while let Some(spool) = weak.upgrade() {
        if measured.elapsed() >= MEASURE_INTERVAL {
            spool.measure();
            measured = Instant::now();
        }
        let current = resident();
        let is_active = spool.is_active.swap(false, Ordering::Relaxed) || current != previous;
        previous = current;
        if current > after_release.map(|bytes| bytes + RESIDENT_BYTES) {
            spool.release_pages();
            // Readers may have touched pages again meanwhile, so the mark rises only in small steps.
            after_release = resident().min(after_release.map(|bytes| bytes + RESIDENT_BYTES / 16));
            interval = RELEASE_INTERVAL;
        } else if is_active {
            interval = RELEASE_INTERVAL;
        } else {
            interval = MEASURE_INTERVAL.min(2 * interval);
        }
        let is_empty = spool.mappings.lock().is_empty();
        drop(spool);
        // However often it is woken, the thread rests this long.
        thread::sleep(RELEASE_INTERVAL);
        if is_empty {
            thread::park();
        } else {
            thread::park_timeout(interval - RELEASE_INTERVAL);
        }
    }
}

impl SpoolFile {
    /// Returns whether `data` was added. Otherwise the file is unchanged.
    pub(super) fn append(&mut self, data: &[u8]) -> bool {
        let appended = self.spool.check_quota(data.len()).and_then(|()| self.file.append(data));
        match &appended {
            Ok(()) => _ = self.spool.used.fetch_add(data.len(), Ordering::Relaxed),
            Err(error) => self.spool.report(error),
        }
        appended.is_ok()
    }

    pub(super) fn close(&mut self) {
        self.file.close();
        self.spool.wake();
    }
}

impl AsRef<[u8]> for SpoolFile {
    fn as_ref(&self) -> &[u8] {
        self.file.as_ref()
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.spool.used.fetch_sub(self.as_ref().len(), Ordering::Relaxed);
        self.spool.mappings.lock().remove(&self.id);
    }
}
