//! Decides which older snapshots, and how much of the log, a retention period needs. No I/O and no clock.
//!
//! Ages count from the class's newest snapshot, so all agents with the same catalog make the same choice. A snapshot
//! whose time lies in the future does not count, because one wrong clock would make all the others seem old.
//!
//! ```text
//!   slots      │       │       │       │       │
//!   snapshots   · · ·   A · · · x · · · x · · · x · · newest     A: the anchor, x: the first in its slot
//!                          └────────── period ──────────┘
//! ```
//!
//! Besides the newest `keep` snapshots, a class keeps the anchor, which is at least one period older than its newest,
//! and about 24 snapshots spread over the period. It also keeps the origins that the positions in that period need.
//! Until a snapshot is old enough to be the anchor, the log's start is kept too.
//!
//! The first snapshot after an erasure is kept as well, so that everything before it can go one period later. An erasure
//! that an administrator has asked for ends the period early.

use std::collections::BTreeSet;

use decree_wire::position::Position;

use super::manifest::Manifest;
use super::timeline::Timeline;

/// The number of time slots in one period. Slots start at the Unix epoch, so a snapshot never changes its slot.
const SLOTS: i64 = 24;
/// How far a snapshot's time may lie in the future. It is stamped after its round's entries, and clocks differ a little.
const MAX_LEAD_MS: i64 = 30_000;

/// The period in which every moment must stay restorable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    period_ms: i64,
}

impl Retention {
    pub(crate) fn from_millis(period: u64) -> Self {
        Self { period_ms: i64::try_from(period).unwrap_or(i64::MAX) }
    }

    /// The index of the newest snapshot that is at least one period old. One whose time precedes that of an earlier
    /// snapshot does not qualify, because its clock may have been behind.
    fn anchor(self, snapshots: &[&Manifest], now: i64) -> Option<usize> {
        let times = snapshots.iter().map(|manifest| manifest.time).enumerate();
        let past = times.filter(|(_, time)| *time <= now.saturating_add(MAX_LEAD_MS));
        let cutoff = past.clone().map(|(_, time)| time).max()?.saturating_sub(self.period_ms);
        let old_enough = past.take_while(|(_, time)| *time <= cutoff);
        old_enough.max_by_key(|(_, time)| *time).map(|(index, _)| index)
    }

    /// Selects the anchor, or else the oldest, the first of each later slot, and the origins that the positions after the
    /// anchor need. `trusted` are those of the timeline's snapshots that may replace the log, oldest first.
    pub(crate) fn select(self, trusted: &[&Manifest], timeline: &Timeline<'_>, now: i64) -> Vec<Position> {
        let forced = forced_erasure(trusted);
        let trusted = &trusted[trusted.partition_point(|manifest| manifest.id.position < forced)..];
        let width = (self.period_ms / SLOTS).max(1);
        let anchor = self.anchor(trusted, now);
        // Each origin names the one before it, so pruning the snapshots between them loses none.
        let origins = timeline.origins_after(anchor.map(|index| trusted[index].id.position));
        let mut selected: BTreeSet<Position> = origins.iter().map(|origin| origin.position).collect();
        let mut slots = BTreeSet::new();
        let kept = &trusted[anchor.unwrap_or(0)..];
        for manifest in kept {
            if slots.insert(manifest.time.div_euclid(width)) {
                selected.insert(manifest.id.position);
            }
        }
        selected.extend(firsts_after_erasures(kept).map(|manifest| manifest.id.position));
        selected.range(forced..).copied().collect()
    }

    /// Whether a new snapshot would end the retention of what precedes an erasure. An idle class takes no other.
    pub(super) fn awaits_snapshot(self, trusted: &[&Manifest], now: i64) -> bool {
        let Some(newest) = trusted.last() else { return false };
        let mut ends = firsts_after_erasures(trusted).map(|first| first.time.saturating_add(self.period_ms));
        ends.any(|end| newest.time < end && end <= now)
    }

    /// The position from which the log is needed: that of the oldest snapshot, or 0 while a class has none that is old
    /// enough. `trusted` is ordered oldest first.
    pub(crate) fn bound(self, classes: &[String], trusted: &[&Manifest], now: i64) -> Position {
        let of_class = |class: &String| {
            let manifests: Vec<&Manifest> =
                trusted.iter().copied().filter(|manifest| manifest.id.class == *class).collect();
            let is_forced = manifests.first().is_some_and(|oldest| forced_before(oldest).is_some());
            if is_forced || self.anchor(&manifests, now).is_some() {
                manifests[0].needed_from()
            } else {
                Position(0)
            }
        };
        classes.iter().map(of_class).min().unwrap_or_default()
    }
}

fn forced_before(manifest: &Manifest) -> Option<Position> {
    manifest.completed_erasure()?.forced
}

/// The last erasure that overrides retention and that the newest two snapshots follow, or 0.
fn forced_erasure(trusted: &[&Manifest]) -> Position {
    let [.., second, newest] = trusted else { return Position(0) };
    forced_before(second).min(forced_before(newest)).unwrap_or_default()
}

fn firsts_after_erasures<'a>(snapshots: &[&'a Manifest]) -> impl Iterator<Item = &'a Manifest> {
    let runs = snapshots.chunk_by(|earlier, later| earlier.completed_erasure() == later.completed_erasure());
    runs.map(|run| run[0]).filter(|first| first.completed_erasure().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::revisions::{Format, Revisions, StoredRevisions};
    use crate::snapshot::manifest::tests::{erased, lineage, manifest};

    const HOUR: i64 = 3_600_000;

    fn taken(class: &str, position: u64, time: i64) -> Manifest {
        Manifest { time, ..manifest(class, position) }
    }

    fn select(retention: Retention, kept: &[Manifest]) -> Vec<Position> {
        select_at(retention, kept, i64::MAX)
    }

    fn select_at(retention: Retention, kept: &[Manifest], now: i64) -> Vec<Position> {
        retention.select(&kept.iter().collect::<Vec<_>>(), &Timeline::new(kept, &lineage()), now)
    }

    #[test]
    fn a_wrong_clock_neither_shortens_the_period_nor_stops_pruning() {
        const INTERVAL: i64 = HOUR / 6;
        let retention = Retention::from_millis(6 * HOUR.unsigned_abs());
        let true_time = |manifest: &Manifest| manifest.id.position.0.cast_signed() * INTERVAL;
        for offset in [8 * HOUR, 2 * HOUR, -8 * HOUR, 100_000 * HOUR] {
            let mut kept = Vec::new();
            for position in 1..200_u64 {
                let now = position.cast_signed() * INTERVAL;
                let is_wrong = [5, 6, 70].contains(&position);
                kept.push(taken("a", position, if is_wrong { now + offset } else { now }));
                let selected = select_at(retention, &kept, now);
                kept.retain(|manifest| {
                    manifest.id.position.0 == position || selected.contains(&manifest.id.position)
                });
                let period_start = now - 6 * HOUR;
                assert!(true_time(&kept[0]) <= period_start.max(INTERVAL), "{offset} at {position}");
                let bound = retention.bound(&["a".into()], &kept.iter().collect::<Vec<_>>(), now);
                assert!(bound == Position(0) || period_start >= INTERVAL, "{offset} at {position}");
            }
            assert!(true_time(&kept[0]) >= 200 * INTERVAL - 7 * HOUR, "{offset}");
        }
    }

    #[test]
    fn what_precedes_an_erasure_is_kept_for_one_period_unless_an_administrator_has_asked() {
        let retention = Retention::from_millis(HOUR.unsigned_abs());
        let after = |position, time, forced| Manifest { time, ..erased("a", position, 15, forced) };
        let positions = |kept: &[Manifest]| select(retention, kept).iter().map(|at| at.0).collect::<Vec<_>>();
        let bound =
            |kept: &[Manifest]| retention.bound(&["a".into()], &kept.iter().collect::<Vec<_>>(), i64::MAX).0;

        let mut kept = vec![taken("a", 10, 0), after(20, 1, false), after(30, 2, false)];
        assert_eq!((positions(&kept), bound(&kept[1..])), (vec![10, 20], 0));
        let is_due =
            |kept: &[Manifest], now| retention.awaits_snapshot(&kept.iter().collect::<Vec<_>>(), now);
        assert_eq!([HOUR, HOUR + 1].map(|now| is_due(&kept, now)), [false, true]);
        kept.push(after(40, HOUR + 1, false));
        assert_eq!((positions(&kept), bound(&kept[1..])), (vec![20, 40], 20));
        assert!(!is_due(&kept, 9 * HOUR));

        let kept = [taken("a", 10, 0), after(20, 1, true), after(30, 2, true)];
        assert_eq!(positions(&kept[..2]), [10, 20], "one snapshot is not enough");
        assert_eq!((positions(&kept), bound(&kept[1..])), (vec![20], 20));
    }

    #[test]
    fn the_whole_log_is_needed_while_the_time_is_unknown() {
        let snapshots = [taken("a", 10, 0), taken("a", 20, HOUR)];
        let bound = |now| Retention::from_millis(1).bound(&["a".into()], &snapshots.each_ref(), now).0;
        assert_eq!([i64::MIN, HOUR].map(bound), [0, 10]);
    }

    #[test]
    fn repeated_pruning_keeps_few_snapshots_and_never_shortens_the_period() {
        let retention = Retention::from_millis(HOUR.unsigned_abs());
        let mut kept = Vec::new();
        let start = 1234_i64;
        let mut time = 1234_i64;
        for position in 1..3000 {
            kept.push(taken("a", position, time));
            let selected = select(retention, &kept);
            kept.retain(|manifest| {
                manifest.id.position.0 + 3 > position || selected.contains(&manifest.id.position)
            });
            assert!(kept.len() <= 24 + 2 + 3, "{} snapshots", kept.len());
            assert!(kept[0].time <= start.max(time - HOUR), "the period is not covered at {position}");
            assert!(kept[1..].iter().all(|manifest| manifest.time > time - HOUR));
            assert_eq!(select(retention, &kept), selected, "another agent agrees");
            time += if position % 1000 == 500 { HOUR / 2 } else { 10_000 };
        }
    }

    #[test]
    fn the_origin_of_every_revision_is_kept_until_it_is_older_than_the_anchor() {
        let retention = Retention::from_millis(HOUR.unsigned_abs());
        let mut kept = Vec::new();
        let mut revisions = Revisions::default();
        let mut take = |position: u64, time: i64| {
            let mut new = taken("a", position, time);
            new.revisions = Some(Box::new(StoredRevisions {
                format: Format::V1,
                revisions: revisions.clone(),
                log: new.id.log.clone(),
                revision: String::new(),
                began: None,
            }));
            if [3, 4, 7].contains(&position) {
                revisions.began = Some(new.id.position);
                revisions.changed = Position(position + 10);
                revisions.active.first = new.id.position.next();
                revisions.active.origin = Some(new.id.position);
            }
            kept.push(new);
            let selected = select(retention, &kept);
            kept.retain(|manifest| {
                manifest.id.position.0 == position || selected.contains(&manifest.id.position)
            });
            kept.iter().map(|manifest| manifest.id.position.0).collect::<Vec<_>>()
        };
        for position in 1..10_u32 {
            take(position.into(), position.into());
        }
        assert_eq!(take(10, 10), [1, 3, 4, 7, 10]);
        assert_eq!(take(11, HOUR + 5), [4, 7, 11]);
    }

    #[test]
    fn the_whole_log_is_needed_until_every_class_has_an_old_enough_snapshot() {
        let snapshots = [taken("a", 10, 0), taken("b", 15, 1), taken("a", 20, HOUR), taken("b", 25, HOUR)];
        let bound = |classes: &[&str]| {
            let classes: Vec<String> = classes.iter().map(|class| (*class).into()).collect();
            Retention::from_millis(HOUR.unsigned_abs()).bound(&classes, &snapshots.each_ref(), HOUR).0
        };
        assert_eq!([bound(&["a"]), bound(&["b"]), bound(&["a", "b"]), bound(&["a", "c"])], [10, 0, 0, 0]);
    }
}
