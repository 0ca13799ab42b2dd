//! What a replica hands over when it has captured its state.

use std::fmt;

use decree_wire::document::skips::Skips;
use decree_wire::document::snapshots::CompactRule;
use decree_wire::position::Position;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::baseline::Common;
use super::command::StoredCommand;
use super::error::Error;
use super::kept::Frozen;
use super::manifest::{AppState, LoggedEvents, SnapshotId};
use super::part::PartWriter;
use super::staging::Staging;
use crate::protocol::erasure::Erasure;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::vote::Vote;

/// A replica's state at one position. The replica has already moved on.
#[derive(Debug)]
pub(crate) struct Capture {
    pub(crate) id: SnapshotId,
    pub(crate) vote: Vote,
    pub(crate) skips: Skips,
    pub(crate) revisions: Option<Box<StoredRevisions>>,
    /// Holds the application's state, if it was copied.
    pub(crate) staging: Staging,
    pub(crate) state: CapturedState,
    pub(crate) export: Box<dyn Export>,
}

#[derive(Debug)]
pub(crate) enum CapturedState {
    Copied(AppState),
    /// The commands are still to be read from the log.
    Commands(Vec<CompactRule>),
    /// The kept copy is still to be compressed. That takes it out, so that it does not stay frozen during the upload.
    Frozen(Mutex<Option<(Frozen, Option<Common>)>>),
}

impl CapturedState {
    /// The blocks that are `common` with a baseline are not read again.
    pub(crate) fn frozen(frozen: Frozen, common: Option<Common>) -> Self {
        Self::Frozen(Mutex::new(Some((frozen, common))))
    }

    /// Copies any pinned databases, so that they need not wait for the votes. It blocks.
    pub(crate) fn release_pins(&self) -> Result<(), Error> {
        if let Self::Frozen(files) = self
            && let Some((frozen, _)) = &*files.lock()
        {
            frozen.complete()?;
        }
        Ok(())
    }
}

/// Receives the items of an export in order.
pub(crate) type Visitor<'a, T> = &'a mut dyn FnMut(T) -> Result<(), Error>;

/// Receives encoded records and their positions, in order.
pub(crate) type RecordVisitor<'a> = &'a mut dyn FnMut(Position, &[u8]) -> Result<(), Error>;

/// A frozen view of a replica's journal. Its methods block, unless they return a future.
pub(crate) trait Export: Send + Sync + fmt::Debug {
    fn values(&self, out: &mut PartWriter) -> Result<(), Error>;

    fn outcomes(&self, out: &mut PartWriter) -> Result<(), Error>;

    /// Whether any event up to the snapshot's position is not in Kafka or the log yet.
    fn has_unemitted_events(&self) -> bool;

    /// Call this once no event is unemitted.
    fn logged_events(&self) -> LoggedEvents;

    /// Fails if the state turns out to lack a write that succeeded in another pod.
    fn confirm_writes(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Stores the first snapshot of each added class that has none. This snapshot may replace what those derive from.
    fn store_class_starts(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// The last erasure up to the snapshot's position.
    fn erasure(&self) -> Option<Erasure> {
        None
    }

    /// The start of the deduplication window.
    fn floor(&self) -> Position;

    /// Visits the window's records from `from` on.
    fn window(&self, from: Position, visit: RecordVisitor<'_>) -> Result<(), Error>;

    /// The first position from which the journal knows which commands were delivered.
    fn history_start(&self) -> Position;

    /// Visits the commands that were delivered after the snapshot with the given values, or else all of them.
    fn commands(&self, after: Option<&[u8]>, visit: Visitor<'_, StoredCommand>) -> Result<(), Error>;
}
