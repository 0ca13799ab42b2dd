//! The lock in a database's `-shm` file that holds up its checkpoints. The bytes are those of
//! <https://sqlite.org/walformat.html>.
//!
//! An automatic checkpoint never waits. One in mode `FULL`, `RESTART` or `TRUNCATE` waits for this lock while it holds the
//! writer's, so commands would find the database locked. A thread therefore looks for such a checkpoint, and unlocks.
//!
//! The lock belongs to the open file description. A process's own locks would end whenever it closes the same file
//! elsewhere. The file is open only for reading.

use std::convert::Infallible;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{io, thread};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

const WRITE_LOCK: libc::off_t = 120;
const CHECKPOINT_LOCK: libc::off_t = 121;
/// Declares a reader of the main file alone, so a checkpoint must not write there.
const READ_LOCK_0: libc::off_t = 123;
/// Every connection holds it.
const IN_USE: libc::off_t = 128;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// An automatic checkpoint and another connection's transaction also hold both locks, but only briefly. A checkpoint
/// counts as waiting once this many further samples have found them, with no commit between.
const CONFIRMING_SAMPLES: u32 = 5;

/// The start of the `-shm` file, which every commit changes.
type Header = [u8; 48];

/// Held until it is dropped, or until a checkpoint waits for it.
#[derive(Debug)]
pub(super) struct ReadLock {
    index: Arc<WalIndex>,
    /// Dropping it ends the thread.
    _stop: Sender<Infallible>,
}

impl ReadLock {
    /// Fails unless a connection is open, and no checkpoint is writing.
    pub(super) fn take(shm: File) -> io::Result<Self> {
        let index = Arc::new(WalIndex(shm));
        if !index.is_locked_elsewhere(IN_USE)? {
            return Err(io::Error::other("no connection is open"));
        }
        index.set_lock(libc::F_RDLCK)?;
        let (stop, stopped) = mpsc::channel();
        let lock = Self { index: index.clone(), _stop: stop };
        thread::Builder::new().name("pin".into()).spawn(move || index.yield_to_checkpoint(&stopped))?;
        Ok(lock)
    }
}

impl Drop for ReadLock {
    fn drop(&mut self) {
        self.index.unlock();
    }
}

#[derive(Debug)]
struct WalIndex(File);

impl WalIndex {
    fn yield_to_checkpoint(&self, stopped: &Receiver<Infallible>) {
        let mut previous = None;
        let mut repeats = 0;
        while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // A sample fails while a new connection resets the file.
            let sample = self.header_under_checkpoint().ok().flatten();
            repeats = if sample.is_some() && sample == previous { repeats + 1 } else { 0 };
            previous = sample;
            if repeats == CONFIRMING_SAMPLES {
                self.unlock();
                tracing::info!("released a pinned database, because a checkpoint was waiting for it");
                return;
            }
        }
    }

    /// Returns `None` unless both a checkpoint's lock and the writer's are held.
    fn header_under_checkpoint(&self) -> io::Result<Option<Header>> {
        if !self.is_locked_elsewhere(CHECKPOINT_LOCK)? || !self.is_locked_elsewhere(WRITE_LOCK)? {
            return Ok(None);
        }
        let mut header = [0; size_of::<Header>()];
        self.0.read_exact_at(&mut header, 0)?;
        Ok(Some(header))
    }

    /// Does not wait.
    fn set_lock(&self, kind: libc::c_int) -> io::Result<()> {
        fcntl(&self.0, FcntlArg::F_OFD_SETLK(&request(READ_LOCK_0, kind)))?;
        Ok(())
    }

    fn unlock(&self) {
        // Closing the file ends the lock too.
        let _ = self.set_lock(libc::F_UNLCK);
    }

    fn is_locked_elsewhere(&self, byte: libc::off_t) -> io::Result<bool> {
        let mut conflict = request(byte, libc::F_WRLCK);
        fcntl(&self.0, FcntlArg::F_OFD_GETLK(&mut conflict))?;
        Ok(libc::c_int::from(conflict.l_type) != libc::F_UNLCK)
    }
}

fn request(byte: libc::off_t, kind: libc::c_int) -> libc::flock {
    libc::flock {
        l_type: kind as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: byte,
        l_len: 1,
        l_pid: 0,
    }
}
