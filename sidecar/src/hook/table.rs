//! The file in which the hook marks the start and the end of each handler. See [`decree_wire::hook`].
//!
//! Each attempt at a command has a slot. Its first byte belongs to the sidecar, and the rest to the hook. The file
//! outlives both the application's processes and the sidecar's.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use decree_wire::key::BASE_CONCURRENCY;
use parking_lot::Mutex;

use crate::scale::MAX_EXTRA;

/// The size of a new table. It grows with the commands that may overlap.
pub(crate) const SLOTS: usize = 512;
const SLOTS_PER_COMMAND: usize = SLOTS / BASE_CONCURRENCY as usize;
/// The hooks keep track of at least this many handlers.
const MAX_SLOTS: usize = SLOTS + MAX_EXTRA * SLOTS_PER_COMMAND;
const SLOT_BYTES: usize = 256;
pub(crate) const FILE_BYTES: usize = SLOTS * SLOT_BYTES;
/// The sidecar's byte while it serves the handler's recorded calls.
const CALLS_OPEN: u8 = b'C';
const ENDED: u8 = b'E';
/// How a record begins while its handler runs, and after that has ended with an exception.
const RUNNING: [u8; 2] = *b"R ";
const FAILED: [u8; 2] = *b"E!";

#[derive(Debug)]
pub(crate) struct Table {
    file: File,
    /// The offsets of the free slots. The oldest is used next, in case a forgotten handler still writes to its own.
    free: Mutex<VecDeque<u64>>,
    bytes: Mutex<usize>,
}

/// A slot that is reserved until it is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    table: Arc<Table>,
    start: u64,
}

/// What the hook has written about a handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) process: String,
    pub(crate) key: String,
    pub(crate) label: String,
}

impl Table {
    pub(crate) fn open(path: &Path) -> io::Result<Arc<Self>> {
        let file = File::options().read(true).write(true).open(path)?;
        let bytes = (file.metadata()?.len() as usize / SLOT_BYTES).clamp(SLOTS, MAX_SLOTS) * SLOT_BYTES;
        let free = (0..bytes as u64).step_by(SLOT_BYTES).collect();
        Ok(Arc::new(Self { file, free: Mutex::new(free), bytes: Mutex::new(bytes) }))
    }

    /// Adds the slots that this many overlapping commands need. If that fails, commands wait for the existing ones.
    pub(crate) fn grow(&self, commands: usize) {
        let mut bytes = self.bytes.lock();
        let wanted = (commands * SLOTS_PER_COMMAND).min(MAX_SLOTS) * SLOT_BYTES;
        if wanted > *bytes && self.file.write_all_at(&vec![0; wanted - *bytes], *bytes as u64).is_ok() {
            self.free.lock().extend((*bytes as u64..wanted as u64).step_by(SLOT_BYTES));
            *bytes = wanted;
        }
    }

    /// The slot still has whatever was last written to it.
    pub(crate) fn reserve(self: &Arc<Self>) -> Option<Slot> {
        let start = self.free.lock().pop_front()?;
        Some(Slot { table: Arc::clone(self), start })
    }

    /// Erases what an earlier application instance has left.
    pub(crate) fn erase(&self) {
        self.write(&vec![0; *self.bytes.lock()], 0);
    }

    /// The file is preallocated, so only a failing disk causes an error.
    fn write(&self, bytes: &[u8], offset: u64) {
        if let Err(error) = self.file.write_all_at(bytes, offset) {
            tracing::error!(%error, "cannot write the hook's handler table");
        }
    }
}

impl Slot {
    /// Where the hook writes.
    pub(crate) fn offset(&self) -> u64 {
        self.start + 1
    }

    /// `None` unless a handler has started here, and has not ended.
    pub(crate) fn running(&self) -> Option<Record> {
        self.record(RUNNING)
    }

    /// `None` unless a handler has ended here with an exception.
    pub(crate) fn failed(&self) -> Option<Record> {
        self.record(FAILED)
    }

    fn record(&self, state: [u8; 2]) -> Option<Record> {
        let mut bytes = [0; SLOT_BYTES - 1];
        self.table.file.read_exact_at(&mut bytes, self.offset()).ok()?;
        let line = bytes.strip_prefix(&state)?.split(|byte| *byte == b'\n').next()?;
        let mut fields = std::str::from_utf8(line).ok()?.split(' ').map(str::to_owned);
        Some(Record { process: fields.next()?, key: fields.next()?, label: fields.next()? })
    }

    pub(crate) fn is_marked_ended(&self) -> bool {
        self.has_byte(self.offset(), ENDED)
    }

    pub(crate) fn has_open_calls(&self) -> bool {
        self.has_byte(self.start, CALLS_OPEN)
    }

    pub(crate) fn mark_open_calls(&self) {
        self.table.write(&[CALLS_OPEN], self.start);
    }

    /// Makes the next sidecar process ignore the slot.
    pub(crate) fn close(&self) {
        self.table.write(&[0, ENDED], self.start);
    }

    fn has_byte(&self, offset: u64, expected: u8) -> bool {
        let mut byte = [0];
        self.table.file.read_exact_at(&mut byte, offset).is_ok() && byte == [expected]
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.table.free.lock().push_back(self.start);
    }
}
