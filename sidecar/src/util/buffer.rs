//! Buffers for bodies that the sidecar cannot refuse or delay: the application's responses, and recorded calls.
//!
//! Their number follows the class's concurrency, and each can have megabytes. So all large buffers share one budget of
//! memory, and those that do not fit go to the [`spool`]. Either kind ends as [`Bytes`], so no reader needs to know which
//! it has.
//!
//! Pressure in one pod must not change an outcome, so a write to a buffer never fails. If the spool cannot take it, it
//! exceeds the budget instead, and [`is_short`] keeps further commands from starting. At worst the sidecar is killed for
//! its memory, and the pod is rebuilt as after any crash.

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::ambient::spawn_blocking;

mod spool;
#[cfg(test)]
mod tests;

use spool::{Spool, SpoolFile};

/// Total size of the large buffers in memory.
pub(crate) const MEMORY_BUDGET: usize = 12 << 20;
/// Buffers up to this size are not counted, because the limits on commands and connections bound them.
pub(crate) const SMALL_BYTES: usize = 16 << 10;
/// Hashing or compressing this much takes about a millisecond, which the main thread can afford.
const INLINE_BYTES: usize = 256 << 10;
/// The threads that work on large buffers at a time. Raft needs the rest of the blocking pool.
const WORKERS: usize = 2;

/// Memory belongs to the process, and so does its budget.
static POOL: Pool = Pool::new(MEMORY_BUDGET);

#[derive(Debug)]
struct Pool {
    budget: usize,
    in_memory: AtomicUsize,
    /// Unset in tools and in the simulation, where every buffer stays in memory.
    spool: OnceLock<Spool>,
    workers: Semaphore,
}

/// The size of all large buffers, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) in_memory: usize,
    pub(crate) spooled: usize,
}

/// Spools buffers to `folder` from now on. `limit` is the size limit of its volume. Only the first call has an effect.
pub(crate) fn spool_to(folder: &Path, limit: Option<u64>) {
    POOL.spool_to(folder, limit);
}

/// Whether the commands in flight should finish before more are started.
pub(crate) fn is_short() -> bool {
    POOL.is_short()
}

/// Whether `bytes` are part of a buffer in the spool.
pub(crate) fn is_spooled(bytes: &[u8]) -> bool {
    POOL.spool.get().is_some_and(|spool| spool.contains(bytes))
}

pub(crate) fn usage() -> Usage {
    POOL.usage()
}

/// Runs `work`, which reads or writes about `size` bytes of buffers. Large ones get another thread, because the main
/// thread also runs Raft.
pub(crate) async fn process<T: Send + 'static>(size: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if size <= INLINE_BYTES { work() } else { Box::pin(POOL.offload(work)).await }
}

impl Pool {
    const fn new(budget: usize) -> Self {
        Self {
            budget,
            in_memory: AtomicUsize::new(0),
            spool: OnceLock::new(),
            workers: Semaphore::const_new(WORKERS),
        }
    }

    fn spool_to(&'static self, folder: &Path, limit: Option<u64>) {
        self.spool.get_or_init(|| Spool::new(folder, limit)).start();
    }

    fn is_short(&self) -> bool {
        let Some(spool) = self.spool.get() else { return false };
        self.in_memory.load(Ordering::Relaxed) > self.budget || spool.is_half_full()
    }

    fn usage(&self) -> Usage {
        let spooled = self.spool.get().map_or(0, Spool::used);
        Usage { in_memory: self.in_memory.load(Ordering::Relaxed), spooled }
    }

    async fn offload<T: Send + 'static>(&'static self, work: impl FnOnce() -> T + Send + 'static) -> T {
        if self.spool.get().is_none() {
            return work();
        }
        let permit = self.workers.acquire().await;
        let work = move || {
            let _permit = permit;
            work()
        };
        match spawn_blocking(work).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}

/// Bytes that can only grow. Beyond the budget, its methods may wait for the disk.
#[derive(Debug)]
pub(crate) struct Buffer {
    pool: &'static Pool,
    /// Empty while there is a file.
    memory: Vec<u8>,
    /// What `memory` counts toward the budget.
    counted: usize,
    file: Option<SpoolFile>,
}

impl Default for Buffer {
    fn default() -> Self {
        Self::in_pool(&POOL)
    }
}

impl Buffer {
    fn in_pool(pool: &'static Pool) -> Self {
        Self { pool, memory: Vec::new(), counted: 0, file: None }
    }

    /// Makes room for `additional` bytes.
    pub(crate) fn reserve(&mut self, additional: usize) {
        if !self.try_reserve_memory(additional) && self.file.is_none() {
            self.move_to_spool(additional);
        }
    }

    pub(crate) fn push(&mut self, data: &[u8]) {
        self.reserve(data.len());
        if self.file.as_mut().is_some_and(|file| file.append(data)) {
            return;
        }
        if let Some(file) = self.file.take() {
            self.exceed_budget(file.as_ref().len() + data.len());
            self.memory.extend_from_slice(file.as_ref());
        }
        self.memory.extend_from_slice(data);
    }

    /// Like [`Self::push`], without blocking the thread. The content is lost if the future is dropped.
    pub(crate) async fn append(&mut self, data: Bytes) {
        if self.try_reserve_memory(data.len()) {
            return self.memory.extend_from_slice(&data);
        }
        let mut buffer = std::mem::replace(self, Self::in_pool(self.pool));
        let push = move || {
            buffer.push(&data);
            buffer
        };
        *self = Box::pin(self.pool.offload(push)).await;
    }

    /// The content, which stays counted until its last slice is dropped.
    pub(crate) fn freeze(mut self) -> Bytes {
        if let Some(file) = &mut self.file {
            file.close();
        } else if self.counted == 0 {
            return std::mem::take(&mut self.memory).into();
        } else {
            self.memory.shrink_to_fit();
            self.count(self.memory.len());
        }
        Bytes::from_owner(self)
    }

    /// Returns `false` if the buffer is in the spool, or would exceed the budget.
    fn try_reserve_memory(&mut self, additional: usize) -> bool {
        if self.file.is_some() {
            return false;
        }
        if additional <= self.memory.capacity() - self.memory.len() {
            return true;
        }
        let capacity = self.next_capacity(additional);
        if capacity > SMALL_BYTES {
            let added = capacity - self.counted;
            let fits = |used: usize| Some(used + added).filter(|used| *used <= self.pool.budget);
            if self.pool.in_memory.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err() {
                return false;
            }
            self.counted = capacity;
        }
        self.memory.reserve_exact(capacity - self.memory.len());
        true
    }

    fn next_capacity(&self, additional: usize) -> usize {
        let needed = self.memory.len() + additional;
        let doubled = needed.max(2 * self.memory.capacity());
        if needed <= SMALL_BYTES { doubled.min(SMALL_BYTES) } else { doubled }
    }

    fn move_to_spool(&mut self, additional: usize) {
        let size = self.memory.len() + additional;
        let mut file = self.pool.spool.get().and_then(|spool| spool.create(size));
        if file.as_mut().is_some_and(|file| file.append(&self.memory)) {
            self.file = file;
            self.memory = Vec::new();
            self.count(0);
        } else {
            self.exceed_budget(self.next_capacity(additional));
        }
    }

    fn exceed_budget(&mut self, capacity: usize) {
        self.count(capacity);
        self.memory.reserve_exact(capacity - self.memory.len());
    }

    fn count(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.counted, bytes);
        if bytes > before {
            self.pool.in_memory.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            self.pool.in_memory.fetch_sub(before - bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.count(0);
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.file.as_ref().map_or(&self.memory, SpoolFile::as_ref)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl io::Write for Buffer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.push(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
