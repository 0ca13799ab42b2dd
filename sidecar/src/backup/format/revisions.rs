//! Derives from an export's snapshots and entries which revision of each class applied which positions. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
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
pub struct ClassRevisions {
    /// The revision that was active at the export's end, if any was.
    pub active: Option<String>,
    /// The positions after the class's snapshot whose revision is known, in order.
    pub applied: Vec<RevisionRange>,
    /// The position of the last handover's snapshot, if the export starts before it. An import then replays one
    /// revision's commands through another.
    pub crossed_handover: Option<Position>,
    /// Each place at which the class continued from a snapshot that the export lacks, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crossed: Vec<Crossing>,
}

/// A change of a class's state that a replay of the export does not repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crossing {
    /// The position of the snapshot from which the class continued.
    pub position: Position,
    /// Why it did.
    pub change: StateChange,
}

/// How a class gets a state other than by applying commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StateChange {
    /// `rollout.initialState: FirstPod`.
    FirstStart,
    /// A new revision loads the state, and may migrate it.
    Handover,
    /// One pod's state replaces that of the others.
    Resync,
}

impl fmt::Display for StateChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FirstStart => "shared first start",
            Self::Handover => "handover",
            Self::Resync => "resync",
        })
    }
}

impl ClassRevisions {
    /// The crossing at [`Self::crossed_handover`].
    pub fn last_crossing(&self) -> Option<Crossing> {
        let position = self.crossed_handover?;
        let change = self.crossed.last().map_or(StateChange::Handover, |last| last.change);
        Some(Crossing { position, change })
    }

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
    classes: BTreeMap<String, ClassTracker>,
    /// The gaps of earlier imports. The first settings entry in each starts another engine's log.
    gaps: Vec<Range<Position>>,
}

#[derive(Debug, Default)]
struct ClassTracker {
    /// The position after the class's snapshot.
    start: Position,
    /// The first entry that the snapshot's stored revisions do not cover.
    uncovered: Position,
    revisions: Revisions,
    /// The `Begin` entry of the handover whose state the snapshot has.
    began: Option<Position>,
    /// The position of the class's shared first start, if the export has that entry.
    first_start: Option<Position>,
    /// Ordered by their first positions.
    activations: VecDeque<Activation>,
}

#[derive(Debug, Default)]
struct Activation {
    revision: Option<String>,
    first: Position,
    /// Set if its state does not follow from the class's snapshot.
    crossing: Option<Crossing>,
}

impl RevisionTracker {
    pub(crate) fn at_start(header: &Header) -> Self {
        let gaps = header.history().map(|history| history.origin.gaps.clone()).unwrap_or_default();
        Self::new(header.snapshots(), gaps)
    }

    /// A class without one of the `snapshots` must be followed from its first settings.
    pub(crate) fn new(snapshots: &[Manifest], gaps: Vec<Range<Position>>) -> Self {
        let classes =
            snapshots.iter().map(|manifest| (manifest.id.class.clone(), ClassTracker::after(manifest)));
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
        for (class, tracker) in
            self.classes.iter_mut().filter(|(_, tracker)| entry.position >= tracker.uncovered)
        {
            if let Some(gap) = &gap {
                tracker.revisions = Revisions::default();
                tracker.activate_at(gap.start);
            }
            is_change |= tracker.observe(entry, class);
        }
        is_change
    }

    /// Whether a class has stopped by `last`, and it is not decided yet how it continues.
    pub(crate) fn is_undecided(&self, last: Position) -> bool {
        self.classes.values().any(|tracker| tracker.stop().is_some_and(|stop| stop <= last))
    }

    /// The origin that the state of `class` at `last` needs, if the export lacks it.
    pub(crate) fn missing_origin(&self, class: &str, last: Position) -> Option<Crossing> {
        self.classes.get(class)?.active_at(last)?.crossing
    }

    /// The revisions up to `last`, for those of `classes` that have any.
    pub(crate) fn up_to(&self, last: Position, classes: &[String]) -> BTreeMap<String, ClassRevisions> {
        let known =
            classes.iter().filter_map(|name| Some((name.clone(), self.classes.get(name)?.up_to(last))));
        known.filter(|(_, revisions)| *revisions != ClassRevisions::default()).collect()
    }
}

impl ClassTracker {
    fn after(manifest: &Manifest) -> Self {
        let start = manifest.id.position.next();
        let mut tracker = Self { start, uncovered: start, ..Self::default() };
        let Some(stored) = &manifest.revisions else { return tracker };
        tracker.uncovered = start.max(stored.revisions.changed.next());
        tracker.revisions = stored.revisions.clone();
        // An import removes `origin_of`. A resync without a release has no other snapshot than its origin.
        let resync = stored.revisions.open.as_ref().filter(|open| open.request.plain_resync().is_some());
        tracker.began = manifest.id.origin_of.or(resync.map(|open| open.begin)).or(stored.began);
        // The agent that took the snapshot had read ahead, past the end of its own activation.
        if stored.began < stored.revisions.began {
            let revision = Some(stored.revision.clone());
            tracker.activations.push_back(Activation { revision, ..Activation::default() });
        }
        tracker.activate_at(stored.revisions.active.first);
        tracker
    }

    fn observe(&mut self, entry: &Entry, class: &str) -> bool {
        let number = self.revisions.active.number;
        let had_revision = self.revisions.active.revision.is_some();
        self.revisions.observe(entry, class);
        self.first_start = self.first_start.or(self.revisions.awaited_origin);
        let active = &self.revisions.active;
        if active.number != number || active.revision.is_some() != had_revision {
            let first = if active.number == number { entry.position } else { active.first };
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
        let revision = self.revisions.active.revision.clone();
        self.activations.push_back(Activation { revision, first, crossing: self.crossing() });
    }

    /// The current activation's origin, unless the class's snapshot is that or a later one.
    fn crossing(&self) -> Option<Crossing> {
        let position = self.revisions.active.origin?;
        let origin_of = self.revisions.snapshot_at(position).origin_of;
        let change = match &self.revisions.resynced {
            Some(resynced) if resynced.position == position => StateChange::Resync,
            _ if self.first_start == Some(position) => StateChange::FirstStart,
            _ => StateChange::Handover,
        };
        ((position.next(), origin_of) > (self.start, self.began)).then_some(Crossing { position, change })
    }

    fn active_at(&self, position: Position) -> Option<&Activation> {
        self.activations.iter().rfind(|activation| activation.first <= position)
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
        let active = self.active_at(last);
        let begun = self.activations.iter().filter(|activation| activation.first <= last);
        let mut crossed: Vec<_> = begun.filter_map(|activation| activation.crossing).collect();
        crossed.dedup();
        ClassRevisions {
            active: active.and_then(|activation| activation.revision.clone()),
            applied: ranges.collect(),
            crossed_handover: active
                .and_then(|activation| Some(activation.crossing?.position))
                .filter(|origin| *origin >= self.start),
            crossed,
        }
    }
}
