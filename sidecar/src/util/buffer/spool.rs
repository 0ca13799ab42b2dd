//! Keeps buffers in unnamed files on the sidecar's volume, within a quota that leaves Raft its reserve.
//!
//! The files are read through memory mappings, whose pages the kernel reclaims when the container needs them. Pages that
//! were read would still count as resident, and hide what the sidecar really needs. A thread therefore releases them. It
//! also measures the free space, and sleeps while the spool is not in use.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use decree_kafka::{MappedFile, Mapping};
use parking_lot::Mutex;
use procfs::process::Process;

use crate::util::space::{Space, VolumeLimit};

/// More than any buffer holds. It takes only address space.
const FILE_CAPACITY: usize = 32 << 20;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
const RELEASE_INTERVAL: Duration = Duration::from_millis(5);
/// By how much the resident pages of files may grow before those of the spool are released.
const RESIDENT_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub(super) struct Spool {
    folder: PathBuf,
    limit: Option<u64>,
    used: AtomicUsize,
    quota: AtomicUsize,
    /// By their first address.
    mappings: Mutex<BTreeMap<usize, Arc<Mapping>>>,
    /// A failure has been logged, and no file was created since.
    is_failing: AtomicBool,
    thread: OnceLock<Option<Thread>>,
}

/// One buffer's file.
#[derive(Debug)]
pub(super) struct SpoolFile {
    spool: &'static Spool,
    file: MappedFile,
}

impl Spool {
    pub(super) fn new(folder: &Path, limit: Option<u64>) -> Self {
        let spool = Self {
            folder: folder.to_owned(),
            limit,
            used: AtomicUsize::default(),
            quota: AtomicUsize::default(),
            mappings: Mutex::default(),
            is_failing: AtomicBool::default(),
            thread: OnceLock::new(),
        };
        spool.measure();
        spool
    }

    /// Starts the thread. Idempotent.
    pub(super) fn start(&'static self) {
        self.thread.get_or_init(|| {
            let started = thread::Builder::new().name("spool".into()).spawn(|| self.maintain());
            started.inspect_err(|error| self.report(error)).ok().map(|handle| handle.thread().clone())
        });
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The other half is for the commands that have already started.
    pub(super) fn is_half_full(&self) -> bool {
        self.used() > self.quota.load(Ordering::Relaxed) / 2
    }

    pub(super) fn contains(&self, bytes: &[u8]) -> bool {
        let address = bytes.as_ptr().addr();
        let mappings = self.mappings.lock();
        mappings.range(..=address).next_back().is_some_and(|(_, found)| found.addresses().contains(&address))
    }

    /// A file for at least `size` bytes. `None` if there is no room, or the disk fails.
    pub(super) fn create(&'static self, size: usize) -> Option<SpoolFile> {
        let created = self.check_quota(size).and_then(|()| MappedFile::create(&self.folder, FILE_CAPACITY));
        if let Ok(file) = &created {
            self.mappings.lock().insert(file.mapping().addresses().start, Arc::clone(file.mapping()));
            self.is_failing.store(false, Ordering::Relaxed);
        }
        // Also after a failure, because the quota may be out of date.
        if let Some(Some(thread)) = self.thread.get() {
            thread.unpark();
        }
        created.inspect_err(|error| self.report(error)).ok().map(|file| SpoolFile { spool: self, file })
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

    fn maintain(&self) {
        let process = Process::myself();
        let resident = || Some(process.as_ref().ok()?.statm().ok()?.shared * procfs::page_size());
        let mut measured = Instant::now();
        let mut after_release = resident();
        loop {
            if self.mappings.lock().is_empty() {
                thread::park();
            }
            if measured.elapsed() >= MEASURE_INTERVAL {
                self.measure();
                measured = Instant::now();
            }
            if resident() > after_release.map(|bytes| bytes + RESIDENT_BYTES) {
                self.release_pages();
                // Readers may have touched pages again meanwhile, so the mark rises only in small steps.
                after_release = resident().min(after_release.map(|bytes| bytes + RESIDENT_BYTES / 16));
            }
            thread::sleep(RELEASE_INTERVAL);
        }
    }

    fn release_pages(&self) {
        let mappings: Vec<_> = self.mappings.lock().values().cloned().collect();
        for mapping in mappings {
            mapping.release_pages();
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
        self.spool.mappings.lock().remove(&self.file.mapping().addresses().start);
    }
}
