//! One request's reads of a source: their cost, and where they start.

use std::cell::Cell;
use std::ops::Range;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;

use super::query::Error;
use super::source::{Facts, Source};
use super::story::NOT_INDEXED;
use crate::backup::{copy_record, decompress};
use crate::log::StoredEntry;
use crate::replica::log_index::{STRIDE, Sample, weight};
use crate::replica::{ActiveSettings, LogState, Values};
use crate::snapshot::part::Part;

/// Limit on the weight that each step of a request reads.
const STEP_LIMIT: u64 = 65_536;
/// The weight between the samples that a scan leaves for later ones.
const CACHE_STRIDE: u64 = 2048;
/// A bisection stops at this many positions, which cost about as much as opening another reader.
const BISECTION_WIDTH: u64 = 8192;

pub(crate) struct Scan<'a> {
    pub(super) source: &'a dyn Source,
    pub(super) facts: &'a Facts,
    pub(super) limit: u64,
    spent: Cell<u64>,
}

/// Why the log's state at a position is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoState {
    Gone,
    TooFar,
}

impl NoState {
    pub(super) fn note(self) -> String {
        match self {
            Self::Gone => {
                "The source lacks the settings for this part of the log, so outcomes, calls, events and \
                scheduled commands may be missing."
                    .into()
            }
            Self::TooFar => NOT_INDEXED.into(),
        }
    }
}

impl<'a> Scan<'a> {
    pub(super) fn new(source: &'a dyn Source, facts: &'a Facts) -> Self {
        Self { source, facts, limit: STEP_LIMIT, spent: Cell::new(0) }
    }

    /// The weight of everything read so far.
    pub(super) fn spent(&self) -> u64 {
        self.spent.get()
    }

    fn charge(&self, weight: u64) {
        self.spent.set(self.spent() + weight);
    }

    /// Returns a check of whether the step that starts now may read on.
    pub(super) fn step(&self) -> impl Fn() -> bool {
        let end = self.spent().saturating_add(self.limit);
        move || self.spent() < end
    }

    /// Visits entries until `visit` returns `false`. Returns the first position that was not visited.
    pub(super) fn read(
        &self,
        positions: Range<Position>,
        mut visit: impl FnMut(StoredEntry) -> Result<bool, Error>,
    ) -> Result<Position, Error> {
        let mut result = Ok(positions.end);
        self.charge(STRIDE);
        self.source.read(positions, &mut |stored| {
            let next = stored.entry.position.next();
            self.charge(weight(&stored.entry.body));
            match visit(stored) {
                Ok(true) => return true,
                stopped => result = stopped.map(|_| next),
            }
            false
        })?;
        result
    }

    /// Visits the records of a snapshot's file until `visit` returns `false`.
    pub(super) fn records(
        &self,
        part: &Part,
        mut visit: impl FnMut(&[u8]) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        self.charge(part.bytes >> 10);
        let mut records = decompress(self.source.part(part)?).map_err(Error::unavailable)?;
        let mut record = Vec::new();
        while copy_record(&mut records, &mut record).map_err(Error::unavailable)? && visit(&record)? {
            record.clear();
        }
        Ok(())
    }

    /// The log's state at `position` or shortly before it.
    pub(super) fn state_near(&self, position: Position) -> Result<Result<Sample, NoState>, Error> {
        let Some(base) = self.nearest_state(position)? else { return Ok(Err(NoState::Gone)) };
        if position.0 - base.next.0 <= STRIDE {
            return Ok(Ok(base));
        }
        let mut decider = self.facts.shared_decider(&base.state);
        let may_read = self.step();
        let mut cached = self.spent();
        let next = self.read(base.next..position, |stored| {
            let next = decider.decide_without_deduplication(stored).position().next();
            if self.spent() - cached >= CACHE_STRIDE {
                cached = self.spent();
                self.cache(next, decider.state().clone());
            }
            Ok(may_read())
        })?;
        let sample = self.cache(next, decider.state().clone());
        Ok(if next == position { Ok(sample) } else { Err(NoState::TooFar) })
    }

    /// The last state up to `position` that the index, a snapshot or the log's start provides.
    pub(super) fn nearest_state(&self, position: Position) -> Result<Option<Sample>, Error> {
        let mut nearest = self.facts.index.lock().last_where(|sample| sample.next <= position);
        let indexed = nearest.as_ref().map(|sample| sample.next);
        let is_near = indexed
            .is_some_and(|next| next >= self.facts.positions.start && position.0 - next.0 <= BISECTION_WIDTH);
        let snapshots = self
            .facts
            .snapshots
            .iter()
            .filter(|manifest| manifest.id.position < position && Some(manifest.id.position) >= indexed);
        if let Some(manifest) = snapshots.max_by_key(|manifest| manifest.id.position)
            && !is_near
        {
            match self.values(&manifest.values) {
                Ok(values) => nearest = Some(self.cache(manifest.id.position.next(), values.log_state(""))),
                Err(error) if nearest.is_none() => return Err(error),
                // The snapshot would only have shortened the scan.
                Err(_) => {}
            }
        }
        // The positions before the first entry may be gaps. Only a read tells whether they were trimmed.
        let unseen = nearest.as_ref().map_or(Position(0), |sample| sample.next)..self.facts.positions.start;
        if !unseen.is_empty() && self.read(unseen, |_| Ok(false)).is_err() {
            return Ok(None);
        }
        if nearest.is_none() {
            let may_read = self.step();
            self.read(self.facts.positions.clone(), |stored| {
                let Body::Control(Control::Settings(first)) = stored.entry.body else {
                    return Ok(may_read());
                };
                nearest = Some(self.cache(Position(0), LogState::initial(ActiveSettings::new(first, ""))));
                Ok(false)
            })?;
        }
        Ok(nearest)
    }

    /// The first state within `positions` that needs no earlier entry.
    pub(super) fn first_state_in(&self, positions: &Range<Position>) -> Result<Option<Sample>, Error> {
        let stored = self.facts.snapshots.iter().map(|manifest| manifest.id.position.next());
        let first = self
            .facts
            .index
            .lock()
            .samples()
            .map(|sample| sample.next)
            .chain(stored)
            .filter(|next| positions.contains(next))
            .min();
        let Some(first) = first else { return Ok(None) };
        Ok(self.nearest_state(first)?.filter(|sample| sample.next == first))
    }

    fn values(&self, part: &Part) -> Result<Values, Error> {
        Values::read(decompress(self.source.part(part)?).map_err(Error::unavailable)?)
            .map_err(Error::unavailable)
    }

    fn cache(&self, next: Position, state: LogState) -> Sample {
        let sample = Sample::new(next, state);
        self.facts.index.lock().cache(sample.clone());
        sample
    }

    /// The entries before this range are earlier than `time`, and those after it are not.
    pub(super) fn bisect(&self, time: i64) -> Result<Range<Position>, Error> {
        let Range { mut start, mut end } = self.facts.positions.clone();
        for sample in self.facts.index.lock().samples() {
            match sample.state.log_time < time {
                true => start = start.max(sample.next),
                false => end = end.min(sample.next),
            }
        }
        while end.0.saturating_sub(start.0) > BISECTION_WIDTH {
            let middle = Position(start.0.midpoint(end.0));
            let mut is_earlier = false;
            let next = self.read(middle..end, |stored| {
                is_earlier = stored.entry.log_time < time;
                Ok(false)
            })?;
            (start, end) = if is_earlier { (next, end) } else { (start, middle) };
        }
        Ok(start..end)
    }
}
