//! Derives from an export's snapshots and entries which revision of each class applied which positions. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::rollout::Activation;
use serde::{Deserialize, Serialize};

use super::header::Header;
use crate::protocol::revisions::{OpenHandover, Revisions};
use crate::snapshot::manifest::Manifest;

const MAX_CLASSES: usize = 1024;
/// Beyond this, a class's oldest activations are not listed.
const MAX_ACTIVATIONS: usize = 1024;

/// The revisions of one class in an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClassRevisions {
    /// The revision that was active at the export's end, if any was.
    pub active: Option<String>,
    /// The positions after the class's snapshot whose revision is known, in order.
    pub applied: Vec<RevisionRange>,
    /// The position of the last handover's snapshot, if the export starts before it. An import then replays one
    /// revision's commands through another.
    pub crossed_handover: Option<Position>,
}

impl ClassRevisions {
    /// The revision that applied `position`, if that is known.
    pub(crate) fn at(&self, position: Position) -> Option<String> {
        self.applied
            .iter()
            .find(|range| (range.first..=range.last).contains(&position))
            .map(|range| range.revision.clone())
    }
}

/// Consecutive positions that one revision applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevisionRange {
    /// The revision's name in the exported engine.
    pub revision: String,
    /// The first position.
    pub first: Position,
    /// The last position.
    pub last: Position,
}

/// The revisions of all classes, as far as an export has been read.
#[derive(Debug)]
pub(crate) struct RevisionTracker {
    classes: BTreeMap<String, Timeline>,
    /// The gaps of earlier imports. The first settings entry in each starts another engine's log.
    gaps: Vec<Range<Position>>,
}

#[derive(Debug, Default)]
struct Timeline {
    /// The position after the class's snapshot.
    start: Position,
    /// The first entry that the snapshot's stored revisions do not cover.
    uncovered: Position,
    revisions: Revisions,
    /// Ordered by their first positions.
    activations: VecDeque<Activation>,
}

impl RevisionTracker {
    pub(crate) fn at_start(header: &Header) -> Self {
        let gaps = header.history().map(|history| history.origin.gaps.clone()).unwrap_or_default();
        Self::new(header.snapshots(), gaps)
    }

    /// A class without one of the `snapshots` must be followed from its first settings.
    pub(crate) fn new(snapshots: &[Manifest], gaps: Vec<Range<Position>>) -> Self {
        let classes = snapshots.iter().map(|manifest| (manifest.id.class.clone(), Timeline::after(manifest)));
        Self { classes: classes.collect(), gaps }
    }

    /// Takes the next entry. Returns whether it changed a class's revisions.
    pub(crate) fn observe(&mut self, entry: &Entry) -> bool {
        let mut gap = None;
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            let index = self.gaps.iter().position(|gap| gap.contains(&entry.position));
            gap = index.map(|index| self.gaps.remove(index));
            for name in settings.classes.keys() {
                if self.classes.len() < MAX_CLASSES {
                    self.classes.entry(name.clone()).or_default();
                }
            }
        }
        let mut is_change = false;
        for (class, timeline) in
            self.classes.iter_mut().filter(|(_, timeline)| entry.position >= timeline.uncovered)
        {
            if let Some(gap) = &gap {
                timeline.revisions = Revisions::default();
                timeline.activate_at(gap.start);
            }
            is_change |= timeline.observe(entry, class);
        }
        is_change
    }

    /// The revisions up to `last`, for those of `classes` that have any.
    pub(crate) fn up_to(&self, last: Position, classes: &[String]) -> BTreeMap<String, ClassRevisions> {
        let known =
            classes.iter().filter_map(|name| Some((name.clone(), self.classes.get(name)?.up_to(last))));
        known.filter(|(_, revisions)| *revisions != ClassRevisions::default()).collect()
    }
}

impl Timeline {
    fn after(manifest: &Manifest) -> Self {
        let start = manifest.id.position.next();
        let mut timeline = Self { start, uncovered: start, ..Self::default() };
        let Some(stored) = &manifest.revisions else { return timeline };
        timeline.uncovered = start.max(stored.revisions.changed.next());
        timeline.revisions = stored.revisions.clone();
        // The agent that took the snapshot had read ahead, past the end of its own activation.
        if stored.began != stored.revisions.began {
            let mut activation = Activation::default();
            activation.revision = Some(stored.revision.clone());
            timeline.activations.push_back(activation);
        }
        timeline.activate_at(stored.revisions.active.first);
        timeline
    }

    fn observe(&mut self, entry: &Entry, class: &str) -> bool {
        let key = |active: &Activation| (active.number, active.revision.is_some());
        let before = key(&self.revisions.active);
        self.revisions.observe(entry, class);
        let active = &self.revisions.active;
        if key(active) != before {
            let first = if active.revision.is_some() { active.first } else { entry.position };
            self.activate_at(first);
        }
        self.revisions.changed == entry.position
    }

    /// Assigns all positions from `first` on to the current activation.
    fn activate_at(&mut self, first: Position) {
        self.activations.retain(|earlier| earlier.first < first);
        if self.activations.len() >= MAX_ACTIVATIONS {
            self.activations.pop_front();
        }
        let mut activation = self.revisions.active.clone();
        activation.first = first;
        self.activations.push_back(activation);
    }

    /// The position after which the class has stopped, if the revision that continues is not decided yet.
    fn stop(&self) -> Option<Position> {
        let open = self.revisions.open.as_ref().map(OpenHandover::last_position);
        self.revisions.final_snapshot.or(open)
    }

    fn up_to(&self, last: Position) -> ClassRevisions {
        let ends = self.activations.iter().skip(1).map(|next| Position(next.first.0.saturating_sub(1)));
        let ends = ends.chain([self.stop().unwrap_or(last)]);
        let ranges = self.activations.iter().zip(ends).filter_map(|(activation, end)| {
            let first = activation.first.max(self.start);
            let last = end.min(last);
            let revision = activation.revision.clone()?;
            (first <= last).then_some(RevisionRange { revision, first, last })
        });
        let active = self.activations.iter().rfind(|activation| activation.first <= last);
        ClassRevisions {
            active: active.and_then(|activation| activation.revision.clone()),
            applied: ranges.collect(),
            crossed_handover: active
                .and_then(|activation| activation.origin)
                .filter(|origin| *origin >= self.start),
        }
    }
}
