//! Buffers for bodies that the sidecar cannot refuse or delay: the application's responses, and recorded calls.
//!
//! Their number follows the class's concurrency, and each can have megabytes. So all large buffers share the memory budget
//! of the agent's [`BufferPool`], and those that do not fit go to its [`spool`]. Either kind ends as [`BufferedBytes`],
//! which readers use as a slice.
//!
//! Pressure in one pod must not change an outcome, so a write to a buffer never fails. If the spool cannot take it, it
//! exceeds the budget instead, and [`BufferPool::is_short`] keeps further commands from starting. At worst the sidecar is
//! killed for its memory, and the pod is rebuilt as after any crash.

use std::io;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::ambient::spawn_blocking;

mod buffered_bytes;
mod spool;
#[cfg(test)]
mod tests;

pub use buffered_bytes::BufferedBytes;
use spool::{Spool, SpoolFile};

/// Total size of the large buffers in memory.
pub(crate) const MEMORY_BUDGET: usize = 12 << 20;
/// Buffers up to this size are not counted, because the limits on commands and connections bound them.
pub(crate) const SMALL_BYTES: usize = 16 << 10;
/// Hashing or compressing this much takes about a millisecond, which the main thread can afford.
const INLINE_BYTES: usize = 256 << 10;
/// The threads that work on large buffers at a time. Raft needs the rest of the blocking pool.
const WORKERS: usize = 2;

/// Creates buffers, and counts their memory and disk space. Clones share the budget.
///
/// The default has no spool, so every buffer stays in memory. Tools and the simulation use it.
#[derive(Clone, Debug)]
pub struct BufferPool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    budget: usize,
    in_memory: AtomicUsize,
    spool: Option<Arc<Spool>>,
    workers: Arc<Semaphore>,
}

/// The size of all large buffers, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) in_memory: usize,
    pub(crate) spooled: usize,
}

impl Default for BufferPool {
    fn default() -> Self {
        Self::new(MEMORY_BUDGET, None)
    }
}

impl BufferPool {
    /// Creates a pool that spools to `folder`. `limit` is the size limit of its volume.
    pub(crate) fn with_spool(folder: &Path, limit: Option<u64>) -> Self {
        Self::new(MEMORY_BUDGET, Some(Spool::start(folder, limit)))
    }

    fn new(budget: usize, spool: Option<Arc<Spool>>) -> Self {
        let workers = Arc::new(Semaphore::new(WORKERS));
        Self(Arc::new(Shared { budget, in_memory: AtomicUsize::new(0), spool, workers }))
    }

    /// Creates an empty buffer.
    pub(crate) fn buffer(&self) -> Buffer {
        Buffer { pool: self.clone(), memory: Vec::new(), counted: 0, file: None }
    }

    /// Whether the commands in flight should finish before more are started.
    pub(crate) fn is_short(&self) -> bool {
        let Some(spool) = &self.0.spool else { return false };
        self.0.in_memory.load(Ordering::Relaxed) > self.0.budget || spool.is_half_full()
    }

    pub(crate) fn usage(&self) -> Usage {
        let spooled = self.0.spool.as_deref().map_or(0, Spool::used);
        Usage { in_memory: self.0.in_memory.load(Ordering::Relaxed), spooled }
    }

    /// Runs `work`, which reads or writes about `size` bytes of buffers. Large ones get another thread, because the main
    /// thread also runs Raft.
    pub(crate) async fn process<T: Send + 'static>(
        &self,
        size: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if size <= INLINE_BYTES { work() } else { Box::pin(self.offload(work)).await }
    }

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        if self.0.spool.is_none() {
            return work();
        }
        let permit = Arc::clone(&self.0.workers).acquire_owned().await;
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
    pool: BufferPool,
    /// Empty while there is a file.
    memory: Vec<u8>,
    /// What `memory` counts toward the budget.
    counted: usize,
    file: Option<SpoolFile>,
}

impl Buffer {
    pub(crate) fn pool(&self) -> &BufferPool {
        &self.pool
    }

    /// Moves the content to another buffer, and leaves this one empty.
    pub(crate) fn take(&mut self) -> Self {
        let empty = self.pool.buffer();
        std::mem::replace(self, empty)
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
        let mut buffer = self.take();
        let push = move || {
            buffer.push(&data);
            buffer
        };
        *self = Box::pin(self.pool.offload(push)).await;
    }

    /// The content, which stays counted until its last slice is dropped.
    pub(crate) fn freeze(mut self) -> BufferedBytes {
        if let Some(file) = &mut self.file {
            file.close();
        } else if self.counted == 0 {
            return std::mem::take(&mut self.memory).into();
        } else {
            self.memory.shrink_to_fit();
            self.count(self.memory.len());
        }
        let is_spooled = self.file.is_some();
        BufferedBytes::new(Bytes::from_owner(self), is_spooled)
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
            let fits = |used: usize| Some(used + added).filter(|used| *used <= self.pool.0.budget);
            if self.pool.0.in_memory.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err() {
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
        let mut file = self.pool.0.spool.as_ref().and_then(|spool| spool.create(size));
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
            self.pool.0.in_memory.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            self.pool.0.in_memory.fetch_sub(before - bytes, Ordering::Relaxed);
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
