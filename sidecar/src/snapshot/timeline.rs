//! Says which snapshots a position of a class needs. Exports, retention, promotions and the status all ask here. No I/O.
//!
//! A shared first start, a handover and a resync each give the class a state that no replay produces. That state is in
//! one snapshot, the activation's origin. A later position needs the origin, or a snapshot that descends from it.
//!
//! ```text
//!   snapshots   0 · · · a · · · · O · · · b · · ·      O: the origin of a resync
//!   starts      0       a, 0      │O      b, O         0: the log's start
//! ```

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::position::Position;

use super::manifest::{Lineage, Manifest};
use crate::protocol::revisions::{OpenHandover, Revisions};
use crate::protocol::snapshot_key::SnapshotKey;

#[cfg(test)]
pub(crate) mod tests;

/// One class's snapshots, and the activations that are known.
///
/// Each manifest names the activation during which it was taken. Only the log shows one that no snapshot has followed.
#[derive(Debug)]
pub(crate) struct Timeline<'a> {
    /// Oldest first.
    snapshots: Vec<&'a Manifest>,
    /// The revisions in those of the snapshots that describe this log.
    stored: Vec<&'a Revisions>,
    /// By their `Begin` entries.
    activations: BTreeMap<Position, Activation>,
}

#[derive(Clone, Copy, Debug)]
struct Activation {
    /// The first position at which the class has its state. The commands that waited for it lie before its `Activate`.
    first: Position,
    /// `None` if it replayed the whole log.
    origin: Option<SnapshotKey>,
}

/// From where a replay reaches the state that a class had at one position.
#[derive(Debug)]
pub(crate) struct Starts<'a> {
    /// Any one of them suffices. Oldest first.
    pub(crate) snapshots: Vec<&'a Manifest>,
    /// The snapshot from which that state descends, even if it is gone. Without one, the log's start suffices too.
    pub(crate) origin: Option<SnapshotKey>,
}

/// The start from which a class can be restored to every later position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earliest<'a> {
    LogStart,
    Snapshot(&'a Manifest),
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(snapshots: impl IntoIterator<Item = &'a Manifest>, lineage: &Lineage) -> Self {
        let mut snapshots: Vec<_> = snapshots.into_iter().collect();
        snapshots.sort_by_key(|manifest| manifest.key());
        // An import has another engine's revisions, and a recovery may have lost their last change.
        let stored: Vec<_> = snapshots
            .iter()
            .filter(|manifest| !manifest.is_derived())
            .filter_map(|manifest| manifest.revisions.as_deref())
            .filter(|stored| *lineage.epoch_of(stored.revisions.changed) == stored.log)
            .map(|stored| &stored.revisions)
            .collect();
        let mut timeline = Self { snapshots, stored: stored.clone(), activations: BTreeMap::new() };
        for revisions in stored {
            timeline.add_activation(revisions);
        }
        timeline
    }

    /// Records the activation that is current in `revisions`.
    pub(crate) fn add_activation(&mut self, revisions: &Revisions) {
        let Some(began) = revisions.began else { return };
        let origin = revisions.active.origin.map(|position| revisions.snapshot_at(position));
        let shared_start = self
            .snapshots
            .iter()
            .find(|manifest| Some(manifest.key()) == origin && manifest.is_shared_start());
        // A claim moves `active.first` without changing the state.
        let first = revisions.active.first.min(began.next());
        let first = shared_start.map_or(first, |manifest| manifest.id.position);
        let known = self.activations.entry(began).or_insert(Activation { first, origin });
        known.first = known.first.min(first);
    }

    /// The snapshots that the class's state at `position` needs.
    pub(crate) fn starts(&self, position: Position) -> Starts<'a> {
        let active = self.activations.values().rfind(|activation| activation.first <= position);
        let origin = active.and_then(|activation| activation.origin);
        let since = active.map_or(Position(0), |activation| activation.first);
        let is_start = |manifest: &&Manifest| {
            Some(manifest.key()) == origin
                || !is_provisional(manifest) && (since..=position).contains(&manifest.id.position)
        };
        Starts { snapshots: self.snapshots.iter().copied().filter(is_start).collect(), origin }
    }

    /// The snapshots that any position up to `last` can start from, oldest first.
    pub(crate) fn starts_up_to(&self, last: Position) -> Vec<&'a Manifest> {
        let changes = self.changes();
        let all = changes.range(..=last).flat_map(|position| self.starts(*position).snapshots);
        let by_key: BTreeMap<_, _> = all.map(|manifest| (manifest.key(), manifest)).collect();
        by_key.into_values().collect()
    }

    /// The first position of each known activation, in order.
    pub(crate) fn activated_at(&self) -> Vec<Position> {
        self.activations.values().map(|activation| activation.first).collect()
    }

    /// The origins of the activations after `position`, or of all.
    pub(crate) fn origins_after(&self, position: Option<Position>) -> Vec<SnapshotKey> {
        let later = self.activations.values().filter(|activation| Some(activation.first) > position);
        later.filter_map(|activation| activation.origin).collect()
    }

    /// The revisions of each snapshot whose handover is not known to have completed.
    pub(crate) fn unfinished(&self) -> Vec<&'a Revisions> {
        let is_unfinished = |revisions: &&Revisions| {
            revisions.open.as_ref().is_some_and(|open| !self.activations.contains_key(&open.begin))
        };
        self.stored.iter().copied().filter(is_unfinished).collect()
    }

    /// The snapshots of the last handover, if no later one shows how it ended. The class may depend on any of them.
    pub(crate) fn undecided(&self) -> Vec<&'a Manifest> {
        let latest = self.stored.iter().copied().max_by_key(|revisions| revisions.changed);
        let Some(last) = latest.and_then(|revisions| Some(revisions.open.as_ref()?.begin)) else {
            return Vec::new();
        };
        let is_of_last = |manifest: &&Manifest| {
            let open = open_handover(manifest);
            // An agent may have read ahead to the handover while it took a scheduled snapshot.
            manifest.id.origin_of == Some(last)
                || open.is_some_and(|open| open.begin == last && open.last_position() == manifest.id.position)
        };
        self.snapshots.iter().copied().filter(is_of_last).collect()
    }

    /// Whether this is the origin of a resync that a later snapshot shows to be aborted. It displaces no other snapshot, so
    /// those of repeated attempts would pile up.
    pub(crate) fn is_aborted(&self, manifest: &Manifest) -> bool {
        let begin = manifest.id.position;
        let shows_abort = |revisions: &&Revisions| {
            let has_ended =
                revisions.changed > begin && revisions.open.as_ref().is_none_or(|open| open.begin > begin);
            has_ended && revisions.began < Some(begin)
        };
        manifest.id.origin_of.is_some() && is_of_resync(manifest) && self.stored.iter().any(shows_abort)
    }

    /// Returns `None` if not even the log's end can be restored. A missing origin hides everything before it.
    pub(crate) fn earliest(
        &self,
        has_log_start: bool,
        is_usable: impl Fn(&Manifest) -> bool,
    ) -> Option<Earliest<'a>> {
        let mut earliest = None;
        for position in self.changes().into_iter().rev() {
            let Starts { snapshots, origin } = self.starts(position);
            let replays_log = has_log_start && origin.is_none();
            match snapshots.into_iter().find(|manifest| is_usable(manifest)) {
                None if !replays_log => return earliest,
                oldest => earliest = oldest.map(Earliest::Snapshot).or(earliest),
            }
        }
        if has_log_start { Some(Earliest::LogStart) } else { earliest }
    }

    /// The positions at which the result of [`Self::starts`] can change.
    fn changes(&self) -> BTreeSet<Position> {
        let taken = self.snapshots.iter().map(|manifest| manifest.id.position);
        taken.chain(self.activated_at()).chain([Position(0)]).collect()
    }
}

/// Whether no majority has confirmed the snapshot, so that it counts only as the origin of an activation.
fn is_provisional(manifest: &Manifest) -> bool {
    manifest.id.origin_of.is_some() || is_of_resync(manifest)
}

fn is_of_resync(manifest: &Manifest) -> bool {
    open_handover(manifest)
        .is_some_and(|open| open.request.resync.is_some() && open.begin == manifest.id.position)
        && !manifest.is_derived()
}

fn open_handover(manifest: &Manifest) -> Option<&OpenHandover> {
    manifest.revisions.as_ref()?.revisions.open.as_ref()
}
