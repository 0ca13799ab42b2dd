//! The export file.
//!
//! ```text
//!   file    = "decree export\n" · format u32 · Header · entries* · part* · End
//!   entries = Section · Data*      a zstd stream of log entries, each prefixed with its length
//!   part    = Section · Data*      a file of a snapshot, unchanged
//!   frame   = kind u8 · length u32 · payload · SHA-256 of the previous checksum and this frame
//! ```
//!
//! Integers are big-endian. `Header`, `Section` and `End` hold JSON. An `Abort` frame replaces the rest of a file
//! that could not be completed. The entries come first, because a busy log is trimmed while a large snapshot is sent.

pub(super) mod classes;
pub(super) mod entry;
pub(super) mod frame;
pub(super) mod header;
pub(super) mod packaging;
pub(super) mod revisions;
pub(super) mod summary;
pub(super) mod verify;
pub(super) mod writer;
