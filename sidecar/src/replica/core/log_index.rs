//! A sparse index of the log's state, so that an old entry can be decided again without reading the whole log. No I/O.

use std::collections::VecDeque;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;

use super::decision::{Decided, LogState};
use crate::protocol::note::Note;

/// The weight of the entries between the newest samples.
pub(crate) const STRIDE: u64 = 256;
const MAX_SAMPLES: usize = 512;
const MAX_CACHED: usize = 64;
const MAX_REVISION_ENTRIES: usize = 1024;

/// The state just before the position `next`. It lacks the totals, which can be large.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) next: Position,
    pub(crate) state: LogState,
}

impl Sample {
    pub(crate) fn new(next: Position, state: LogState) -> Self {
        Self { next, state: LogState { totals: Arc::default(), ..state } }
    }
}

/// The cost of reading an entry: one, and one more for each KiB.
pub(crate) fn weight(body: &Body) -> u64 {
    let bytes = match body {
        Body::Command(command) => command.payload.len(),
        Body::Control(Control::Barrier(barrier)) => barrier.agent.len(),
        _ => 0,
    };
    1 + (bytes as u64 >> 10)
}

/// The default has no start, and follows no entries.
#[derive(Debug, Default)]
pub(crate) struct LogIndex {
    latest: Option<Sample>,
    /// In log order.
    samples: Vec<Sample>,
    unsampled_weight: u64,
    /// The samples that readers derived last.
    cached: VecDeque<Sample>,
    /// Every settings entry and handover note from `revisions_from` on.
    revision_entries: VecDeque<Arc<Entry>>,
    revisions_from: Position,
}

impl LogIndex {
    pub(crate) fn starting_at(start: Sample) -> Self {
        Self {
            revisions_from: start.next,
            samples: vec![start.clone()],
            latest: Some(start),
            ..Self::default()
        }
    }

    /// Takes the next entry.
    pub(crate) fn observe(&mut self, entry: &Decided) {
        let Some(latest) = &mut self.latest else { return };
        let state = &mut latest.state;
        latest.next = entry.position().next();
        state.log_time = entry.log_time;
        state.floor = entry.floor;
        state.call_entries.clone_from(&entry.call_entries);
        if let Some(settings) = &entry.new_settings {
            state.settings = Arc::clone(settings);
        }
        if let Some(schedules) = &entry.schedules {
            state.schedules = Arc::clone(schedules);
        }
        if let Some(ledger) = &entry.subscriptions {
            state.subscriptions = ledger.clone();
        }
        self.unsampled_weight += weight(entry.body()) + (entry.removed_bytes as u64 >> 10);
        if self.unsampled_weight >= STRIDE {
            self.unsampled_weight = 0;
            self.samples.push(latest.clone());
            self.thin(entry.position().next());
        }
        if entry.new_settings.is_some() || Note::may_be_handover(entry.body()) {
            let position = entry.position();
            let log_time = entry.append_time();
            let body = entry.body().clone();
            self.revision_entries.push_back(Arc::new(Entry { position, log_time, body }));
        }
        if self.revision_entries.len() > MAX_REVISION_ENTRIES
            && let Some(oldest) = self.revision_entries.pop_front()
        {
            self.revisions_from = oldest.position.next();
        }
    }

    /// Removes a sample beyond the limit, so that the gaps grow with the square root of their age.
    fn thin(&mut self, end: Position) {
        if self.samples.len() <= MAX_SAMPLES {
            return;
        }
        let loss = |index: &usize| {
            let [before, after] = [index - 1, index + 1].map(|index| self.samples[index].next.0);
            after.saturating_sub(before).saturating_pow(2) / end.0.saturating_sub(before).max(1)
        };
        if let Some(index) = (1..MAX_SAMPLES).min_by_key(loss) {
            self.samples.remove(index);
        }
    }

    pub(crate) fn cache(&mut self, sample: Sample) {
        self.cached.truncate(MAX_CACHED - 1);
        self.cached.push_front(sample);
    }

    pub(crate) fn latest(&self) -> Option<&Sample> {
        self.latest.as_ref()
    }

    /// In no particular order.
    pub(crate) fn samples(&self) -> impl Iterator<Item = &Sample> {
        self.samples.iter().chain(&self.cached).chain(&self.latest)
    }

    pub(crate) fn last_where(&self, accepts: impl Fn(&Sample) -> bool) -> Option<Sample> {
        self.samples().filter(|sample| accepts(sample)).max_by_key(|sample| sample.next).cloned()
    }

    /// The entries that can change a class's revision, and the position from which none is missing.
    pub(crate) fn revision_entries(&self) -> (Position, Vec<Arc<Entry>>) {
        (self.revisions_from, self.revision_entries.iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::settings::Dedup;

    use super::*;
    use crate::replica::core::tests::decider;

    #[test]
    fn a_million_entries_leave_few_samples_and_no_wide_gap() {
        let state = decider(Dedup::default(), Position(0)).state().clone();
        let mut index = LogIndex::default();
        for next in (0..4000).map(|count| Position(count * STRIDE)) {
            index.samples.push(Sample::new(next, state.clone()));
            index.thin(next);
        }
        assert_eq!((index.samples.len(), index.samples[0].next), (MAX_SAMPLES, Position(0)));
        let gaps: Vec<_> = index.samples.windows(2).map(|pair| pair[1].next.0 - pair[0].next.0).collect();
        assert!(gaps.iter().all(|gap| *gap <= 8192) && gaps.ends_with(&[STRIDE]), "{gaps:?}");
    }
}
