//! Keeps the replica from outrunning the features that hold its outcomes in memory.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use decree_wire::document::skips::Place;
use decree_wire::position::Position;
use decree_wire::settings::Settings;

use crate::snapshot::error::Error;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::{Part, PartReader, PartWriter};
use crate::snapshot::staging::Staging;

/// A bounded queue of outcomes that are not stored anywhere else yet. Only a replay can produce them again.
pub(crate) trait Backpressure: Send + Sync + fmt::Debug {
    /// Names the log that the following outcomes are from.
    fn set_log(&self, class: &str, lineage: &Lineage);

    /// Why new proposals must be rejected, if they must.
    fn refusal(&self) -> Option<&'static str>;

    /// Whether the replica must wait before it applies more.
    fn is_full(&self) -> bool;

    /// Whether the application must be rebuilt to get missing outcomes.
    fn wants_rebuild(&self) -> bool;

    /// Whether a snapshot at `last` must wait for an outcome up to there. `settings` are the log's at that position.
    fn delays_snapshot(&self, last: Position, settings: &Settings) -> bool;

    /// The positions whose outcomes have not left yet, and are not in the queue either.
    fn missing(&self) -> Option<Range<Position>>;

    /// Writes the queue's content into a resync's snapshot.
    fn save_pending(&self, out: &mut PartWriter) -> Result<(), Error>;

    /// Reads that content. It enters the queue when the replica has restored the snapshot, which is at `position`.
    fn load_pending(&self, position: Position, part: PartReader) -> Result<(), Error>;

    /// If the outcomes go to the log, a position up to which it has all that have left the queue.
    fn appended_by(&self) -> Option<Place> {
        None
    }
}

/// All of an agent's queues.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queues(pub(crate) Arc<[Box<dyn Backpressure>]>);

impl Queues {
    pub(crate) fn set_log(&self, class: &str, lineage: &Lineage) {
        for queue in self.0.iter() {
            queue.set_log(class, lineage);
        }
    }

    pub(crate) fn refusal(&self) -> Option<&'static str> {
        self.0.iter().find_map(|queue| queue.refusal())
    }

    pub(crate) fn is_any_full(&self) -> bool {
        self.0.iter().any(|queue| queue.is_full())
    }

    pub(crate) fn want_rebuild(&self) -> bool {
        self.0.iter().any(|queue| queue.wants_rebuild())
    }

    pub(crate) fn delay_snapshot(&self, last: Position, settings: &Settings) -> bool {
        self.0.iter().any(|queue| queue.delays_snapshot(last, settings))
    }

    pub(crate) fn missing(&self) -> impl Iterator<Item = Range<Position>> {
        self.0.iter().filter_map(|queue| queue.missing())
    }

    pub(crate) fn save_pending(&self, mut out: PartWriter) -> Result<Part, Error> {
        for queue in self.0.iter() {
            queue.save_pending(&mut out)?;
        }
        Ok(out.finish()?)
    }

    pub(crate) fn load_pending(
        &self,
        position: Position,
        staging: &Staging,
        part: &Part,
    ) -> Result<(), Error> {
        self.0.iter().try_for_each(|queue| queue.load_pending(position, PartReader::open(staging, part)?))
    }

    pub(crate) fn appended_by(&self) -> Option<Place> {
        self.0.iter().find_map(|queue| queue.appended_by())
    }
}
