//! What a running agent and an export have in common.

use std::collections::BTreeSet;
use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::origin::Origin;
use decree_wire::position::Position;
use parking_lot::Mutex;

use super::query::Error;
use crate::log::StoredEntry;
use crate::replica::log_index::LogIndex;
use crate::replica::{ActiveSettings, Decider, IdentityKey, LogState, Role};
use crate::snapshot::manifest::{Lineage, Manifest};
use crate::snapshot::part::Part;
use crate::util::buffer::BufferPool;

/// An engine's history. Every method may block, and enforces its own timeout.
pub(super) trait Source {
    /// Visits the entries at `positions` until `visit` returns `false`. Fails if the first ones are trimmed.
    fn read(
        &self,
        positions: Range<Position>,
        visit: &mut dyn FnMut(StoredEntry) -> bool,
    ) -> Result<(), Error>;

    /// A snapshot's file, still compressed.
    fn part(&self, part: &Part) -> Result<Box<dyn Read + '_>, Error>;

    /// The last command with this identity before `end`, in the deduplication window of [`Facts::class`].
    fn find(&self, key: &IdentityKey, end: Position) -> Result<Option<(Position, Fingerprint)>, Error>;

    /// A command with this ID that [`Self::find`] misses, because it is void or has its own CloudEvents source.
    fn find_other(&self, _id: &str) -> Option<Position> {
        None
    }

    /// The status with which the agent's own application responded.
    fn status(&self, _position: Position) -> Result<Option<u16>, Error> {
        Ok(None)
    }

    fn revision(&self, class: &str, position: Position) -> Option<String>;
}

/// What is known about a source without reading it.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) positions: Range<Position>,
    pub(super) reach: Reach,
    pub(super) lineage: Lineage,
    /// Its skips include the engine's own.
    pub(super) origin: Origin,
    /// The agent's class. An export has none, and its window is that of a class that receives everything.
    pub(super) class: Option<String>,
    /// The classes that accept only HTTP requests, if that is known.
    pub(super) replicating: Option<BTreeSet<String>>,
    pub(super) snapshots: Vec<Manifest>,
    pub(super) index: Arc<Mutex<LogIndex>>,
    /// Holds the recorded responses that a scan reads.
    pub(super) buffers: BufferPool,
}

/// What decides how far back a source reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Export,
    /// The oldest of the kept snapshots.
    Snapshots,
    /// The period of `snapshots.retain`.
    Retention,
    /// The earlier part of that period is in S3, which failed with this error.
    Unreadable(String),
}

impl Facts {
    pub(super) fn decider(&self, class: &str, state: &LogState) -> Decider {
        let role = Role {
            engine: state.settings.log.engine.clone(),
            class: class.to_owned(),
            // Nothing is delivered, so the application's version does not matter.
            version: u32::MAX,
            replicates: self.replicating.as_ref().is_some_and(|classes| classes.contains(class)),
            lineage: self.lineage.clone(),
        };
        let settings = ActiveSettings::new(state.settings.log.clone(), class);
        Decider::new(role, LogState { settings, ..state.clone() })
    }

    /// A decider for no real class. It has no filter, and follows the state that all classes share.
    pub(super) fn shared_decider(&self, state: &LogState) -> Decider {
        self.decider("", state)
    }

    pub(super) fn is_imported(&self, position: Position) -> bool {
        self.origin.gaps.iter().any(|gap| position < gap.start)
    }
}
