//! Exports: one file with an engine's history, from which a new engine starts. For `decree`; not a stable API.
//!
//! ```text
//!   log + snapshots ── export ─┐                  ┌─ verify ─▶ the new log, one record for each frame
//!   files, state, requests ─ seed ─▶ export file ─┘                        │
//!                                     replica ◀─ imported entries ◀─ unpack ┘─▶ the snapshot store
//! ```
//!
//! The new log stores the file itself, so an import is as durable as any command, on every backend.

mod error;
pub(crate) mod export;
mod format;
pub(crate) mod fuzz;
pub(crate) mod import;
pub(crate) mod indexed;
mod offline;
mod overlay;
pub(crate) mod pipe;
pub(crate) mod reexport;
mod seed;
mod statuses;
#[cfg(test)]
pub(crate) mod tests;

pub use error::Error;
pub use export::request::{Point, Request};
pub use format::packaging::Packaging;
pub(crate) use format::revisions::RevisionTracker;
pub use format::revisions::{ClassRevisions, Crossing, RevisionRange, StateChange};
pub use format::summary::{SnapshotSummary, Summary};
pub(crate) use format::verify::{copy_record, decompress};
pub use format::verify::{inspect, verify};
pub use offline::agents::{AgentDirs, export_from_agents};
pub use offline::bucket::{BucketAccess, export_from_bucket};
pub use seed::{seed_from_files, seed_from_requests, seed_from_state};
pub use statuses::RecordedStatuses;
