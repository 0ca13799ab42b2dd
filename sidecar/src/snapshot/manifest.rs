//! A manifest describes one snapshot and lists its parts. It is stored last, which makes the snapshot visible.
//!
//! ```text
//!   CLASS/POSITION-LOG.manifest
//!   CLASS/POSITION-LOG.origin-BEGIN.manifest     the state that a new revision or a resync starts from
//!   CLASS/POSITION-LOG.manifest.rejected         marks a snapshot that failed its check in a restore
//!   CLASS/POSITION-LOG.KIND-RANDOM.zst           a part, which later snapshots may reference too
//!   CLASS/POSITION-LOG.KIND-RANDOM.zst.damaged   marks a file that failed verification
//!   CLASS/POSITION-LOG.KIND-RANDOM.zst.archived  marks a file in an archive storage class
//!   _log/POSITION-LOG.entries-RANDOM.zst         a Raft group's entries up to that position
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use decree_wire::ancestor::{self, Ancestor};
use decree_wire::document::skips::{Place, Skips, UnaffectedClasses};
use decree_wire::position::{Incarnation, Position};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::checked_json;
use super::error::Error;
use super::part::Part;
use crate::protocol::erasure::Erasure;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::util::ambient::random_id;

pub(super) const MANIFEST_SUFFIX: &str = ".manifest";
pub(crate) const DAMAGED_SUFFIX: &str = ".damaged";
pub(super) const ARCHIVED_SUFFIX: &str = ".archived";
pub(super) const REJECTED_SUFFIX: &str = ".rejected";
pub(crate) const ARCHIVE_FOLDER: &str = "_log";
/// The agent in the manifest of a class's start, which no pod has taken.
pub(super) const START_AGENT: &str = "(start)";
/// Maximum records in a window segment, which a restore sorts in memory.
pub(crate) const WINDOW_SEGMENT_RECORDS: u64 = 1 << 17;

/// One snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    #[serde(flatten)]
    pub(crate) id: SnapshotId,
    /// When it was taken, in milliseconds since the Unix epoch.
    pub(crate) time: i64,
    /// The pod that took it.
    pub(crate) agent: String,
    /// The configured skips at that time, none of which the application had received.
    pub(crate) skips: Skips,
    /// The replica's position, digest, log time, settings, totals and schedules.
    pub(crate) values: Part,
    /// The retained outcomes.
    pub(crate) outcomes: Part,
    /// The deduplication window, oldest first.
    pub(crate) window: Vec<Segment>,
    pub(crate) state: AppState,
    /// Set if the class has used handovers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revisions: Option<Box<StoredRevisions>>,
    #[serde(default, skip_serializing_if = "LoggedEvents::is_empty")]
    pub(crate) events: LoggedEvents,
    /// The last erasure up to its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erasure: Option<Erasure>,
}

/// Where the log has subscriptions' events that a replica cannot produce again from the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoggedEvents {
    /// The first entry that any subscription still had to send at the snapshot's position.
    pub(crate) unsent_from: Option<Position>,
    /// The events of the snapshot's commands lie at or before this entry. `None` if the class has no subscriptions.
    pub(crate) appended_by: Option<Place>,
    /// In a resync, the events that were in neither the log nor Kafka yet. An agent that restores the snapshot sends them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pending: Option<Part>,
}

impl LoggedEvents {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a recovery has cut the log before the last of them.
    pub(super) fn are_lost(&self, lineage: &Lineage) -> bool {
        self.appended_by.as_ref().is_some_and(|Place { log, position }| {
            lineage.ancestors.iter().any(|epoch| epoch.incarnation == *log && epoch.fork < Some(*position))
        })
    }
}

/// Identifies a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotId {
    pub(crate) class: String,
    /// The epoch in which the position was assigned.
    pub(crate) log: Incarnation,
    /// The last entry that the snapshot includes.
    pub(crate) position: Position,
    /// See [`SnapshotKey::origin_of`].
    #[serde(default, rename = "originOf", skip_serializing_if = "Option::is_none")]
    pub(crate) origin_of: Option<Position>,
}

/// The application's state in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum AppState {
    /// The response of the `save` endpoint, and its uncompressed length.
    Http { part: Part, content_type: Option<String>, length: u64 },
    /// A tar archive of the volume. It is only read: a volume is stored as [`Self::Blocks`].
    Volume { part: Part },
    /// The commands to replay, oldest first.
    Commands { segments: Vec<Segment> },
    /// The volume's files.
    Blocks(Blocks),
}

impl AppState {
    pub(crate) fn is_volume(&self) -> bool {
        matches!(self, Self::Volume { .. } | Self::Blocks(_))
    }

    /// The uncompressed size, if it is known.
    pub(super) fn length(&self) -> Option<u64> {
        match self {
            Self::Http { length, .. } | Self::Blocks(Blocks { length, .. }) => Some(*length),
            Self::Volume { .. } | Self::Commands { .. } => None,
        }
    }

    pub(super) fn parts(&self) -> Vec<&Part> {
        match self {
            Self::Http { part, .. } | Self::Volume { part } => vec![part],
            Self::Commands { segments } => segments.iter().map(|segment| &segment.part).collect(),
            Self::Blocks(blocks) => blocks.parts().collect(),
        }
    }
}

/// A volume's files as an index, and the packs that hold their blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blocks {
    pub(crate) index: Part,
    pub(crate) packs: Vec<Pack>,
    /// The uncompressed size of the blocks.
    pub(crate) length: u64,
}

impl Blocks {
    pub(super) fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.index).chain(self.packs.iter().map(|pack| &pack.part))
    }
}

/// A part that holds blocks, one after another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pack {
    /// Identifies it in this snapshot's index.
    pub(crate) id: u16,
    pub(crate) part: Part,
    /// The uncompressed size.
    pub(crate) length: u64,
    /// How much of that this snapshot uses.
    pub(crate) live: u64,
}

/// A part whose records belong to a range of positions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) part: Part,
    pub(crate) first: Position,
    pub(crate) last: Position,
    pub(crate) records: u64,
    /// Only 0.7.0 sets and uses it. It must survive a copy, because that release's members compare their manifests.
    #[serde(default, rename = "routesOrStreams", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_routes_or_streams: bool,
}

impl Manifest {
    pub(crate) fn name(&self) -> String {
        let origin = self.id.origin_of.map(|begin| format!(".origin-{begin}")).unwrap_or_default();
        format!("{}{origin}{MANIFEST_SUFFIX}", self.id.stem())
    }

    pub(crate) fn key(&self) -> SnapshotKey {
        SnapshotKey { position: self.id.position, origin_of: self.id.origin_of }
    }

    pub(crate) fn encode(&self) -> Result<Bytes, Error> {
        checked_json::encode(self)
    }

    /// The snapshot replaces the entries before this position.
    pub(crate) fn needed_from(&self) -> Position {
        self.events.unsent_from.unwrap_or(self.id.position)
    }

    /// Its last erasure, if it needs nothing from before that. Stored commands and unsent events would.
    pub(crate) fn completed_erasure(&self) -> Option<Erasure> {
        let has_state = !matches!(self.state, AppState::Commands { .. });
        self.erasure.filter(|erasure| has_state && self.needed_from() >= erasure.position)
    }

    /// The first entry that an agent reads after it has restored the snapshot.
    pub(crate) fn first_read(&self) -> Position {
        self.events.unsent_from.unwrap_or(self.id.position.next())
    }

    /// A log that continues the snapshot must reach this position.
    pub(crate) fn needed_until(&self) -> Position {
        self.events.appended_by.iter().map(|place| place.position).fold(self.id.position, Position::max)
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        let window = self.window.iter().map(|segment| &segment.part);
        [&self.values, &self.outcomes]
            .into_iter()
            .chain(window)
            .chain(self.state.parts())
            .chain(&self.events.pending)
    }

    /// The compressed size of all parts.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts().map(|part| part.bytes).fold(0, u64::saturating_add)
    }

    pub(super) fn shares_a_part_with(&self, other: &Self) -> bool {
        let names: BTreeSet<&String> = other.parts().map(|part| &part.name).collect();
        self.parts().any(|part| names.contains(&part.name))
    }

    /// Whether this is the empty state of a class at the entry that added it.
    pub(crate) fn is_start(&self) -> bool {
        self.agent == START_AGENT
    }

    /// Whether this is the first pod's state, from which a class with `initialState: FirstPod` begins.
    pub(crate) fn is_shared_start(&self) -> bool {
        self.revisions.as_ref().is_some_and(|stored| stored.revisions.awaited_origin.is_some())
    }

    /// Whether it was imported, or is a class's start. Only those name their files by content.
    pub(crate) fn is_derived(&self) -> bool {
        self.values.name == self.id.part_name_by_content("values", &self.values.sha256)
    }

    /// Whether no command in this snapshot has been skipped since.
    pub(crate) fn respects(&self, skips: &Skips, unaffected: &UnaffectedClasses, lineage: &Lineage) -> bool {
        let included = skips.skipped.iter().filter(|place| place.position <= self.id.position);
        let mut included = included.filter(|place| *lineage.epoch_of(place.position) == place.log);
        self.is_start()
            || included
                .all(|place| self.skips.skipped.contains(place) || unaffected.contains(&self.id.class, place))
    }
}

impl SnapshotId {
    pub(crate) fn new(class: String, log: Incarnation, position: Position) -> Self {
        Self { class, log, position, origin_of: None }
    }

    fn stem(&self) -> String {
        stem(&class_folder(&self.class), &self.log, self.position)
    }

    /// A new, unique name for a part.
    pub(crate) fn part_name(&self, kind: &str) -> String {
        part_name(&self.stem(), kind)
    }

    /// The name for a part with this checksum, which is the same in every agent.
    pub(crate) fn part_name_by_content(&self, kind: &str, sha256: &str) -> String {
        format!("{}.{kind}-{}.zst", self.stem(), tag(sha256))
    }
}

/// A new, unique name for a part of the log archive that ends at `position`.
pub(crate) fn archive_part_name(log: &Incarnation, position: Position) -> String {
    part_name(&stem(ARCHIVE_FOLDER, log, position), "entries")
}

fn stem(folder: &str, log: &Incarnation, position: Position) -> String {
    format!("{folder}/{:020}-{}", position.0, tag(&log.0))
}

fn part_name(stem: &str, kind: &str) -> String {
    format!("{stem}.{kind}-{}.zst", random_id().simple())
}

/// A log's current epoch and the earlier ones that it continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lineage {
    pub(crate) incarnation: Incarnation,
    pub(crate) ancestors: Vec<Ancestor>,
}

impl Lineage {
    pub(crate) fn epoch_of(&self, position: Position) -> &Incarnation {
        ancestor::epoch_at(&self.incarnation, &self.ancestors, position)
    }

    /// Whether the snapshot is of this log, and not of another one or of entries that were lost.
    pub(crate) fn includes(&self, id: &SnapshotId) -> bool {
        *self.epoch_of(id.position) == id.log
    }

    /// The position of the snapshot that created the file, or `None` if it is not from this log.
    pub(super) fn position_of(&self, name: &str) -> Option<Position> {
        let (position, rest) = name.split_once('/')?.1.split_once('-')?;
        let position = Position(position.parse().ok()?);
        (rest.split_once('.')?.0 == tag(&self.epoch_of(position).0)).then_some(position)
    }
}

/// The folder of a class. A name that is not a DNS label, which only standalone sidecars can have, is hashed.
pub(super) fn class_folder(class: &str) -> String {
    let plain = !class.is_empty() && class.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if plain { class.to_owned() } else { format!("class.{}", tag(class)) }
}

/// A short hash that is safe in file names.
fn tag(text: &str) -> String {
    format!("{:.16x}", Sha256::digest(text))
}

/// Removes the trailing segments that should be rewritten together with `new` records, and returns them.
///
/// A segment is rewritten unless it is more than twice as large as all later ones. The number of segments is
/// therefore logarithmic until they reach `limit`, and so is the number of times that a record is rewritten.
pub(crate) fn take_mergeable<S>(
    segments: &mut Vec<S>,
    weight: impl Fn(&S) -> u64,
    new: u64,
    limit: u64,
) -> Vec<S> {
    let mut merged = new;
    let mut kept = segments.len();
    for size in segments.iter().rev().map(weight) {
        if size > merged.saturating_mul(2) || merged.saturating_add(size) > limit {
            break;
        }
        merged += size;
        kept -= 1;
    }
    segments.split_off(kept)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn lineage() -> Lineage {
        let lost =
            Ancestor { incarnation: Incarnation("old".into()), base: Position(0), fork: Some(Position(5)) };
        Lineage { incarnation: Incarnation("log".into()), ancestors: vec![lost] }
    }

    pub(crate) fn manifest(class: &str, position: u64) -> Manifest {
        let id = SnapshotId::new(class.into(), Incarnation("log".into()), Position(position));
        let part = |kind| Part { name: id.part_name(kind), bytes: 1, sha256: String::new() };
        Manifest {
            revisions: None,
            erasure: None,
            events: LoggedEvents::default(),
            time: 0,
            agent: "a".into(),
            skips: Skips::default(),
            values: part("values"),
            outcomes: part("outcomes"),
            window: Vec::new(),
            state: AppState::Commands { segments: Vec::new() },
            id,
        }
    }

    /// A snapshot of the state, after the erasure at position `note`.
    pub(crate) fn erased(class: &str, position: u64, note: u64, is_forced: bool) -> Manifest {
        let plain = manifest(class, position);
        let erasure = Erasure {
            position: Position(note),
            before: Position(note),
            time: 0,
            forced: is_forced.then_some(Position(note)),
        };
        let state = AppState::Http { part: plain.values.clone(), content_type: None, length: 1 };
        Manifest { erasure: Some(erasure), state, ..plain }
    }

    #[test]
    fn a_file_belongs_to_the_log_only_up_to_the_fork_of_its_epoch() {
        let name = |log: &str, position| {
            SnapshotId::new("../a".into(), Incarnation(log.into()), Position(position)).part_name("values")
        };
        let position = |log, position| lineage().position_of(&name(log, position)).map(|at| at.0);
        assert_eq!([position("old", 5), position("old", 6)], [Some(5), None]);
        assert_eq!([position("log", 70_000), position("other", 70_000)], [Some(70_000), None]);
        assert!(name("../x", 1).starts_with("class.") && name("../x", 1).matches('/').count() == 1);
    }

    #[test]
    fn a_later_skip_invalidates_only_snapshots_that_include_the_command() {
        let place = Place { log: Incarnation("log".into()), position: Position(10) };
        let skips = Skips { withheld: None, skipped: vec![place] };
        assert!(manifest("a", 9).respects(&skips, &UnaffectedClasses::default(), &lineage()));
        assert!(!manifest("a", 10).respects(&skips, &UnaffectedClasses::default(), &lineage()));
        assert!(Manifest { skips: skips.clone(), ..manifest("a", 10) }.respects(
            &skips,
            &UnaffectedClasses::default(),
            &lineage()
        ));
    }

    #[test]
    fn a_manifest_has_the_newest_format_and_keeps_the_marks_of_its_segments() {
        for has_routes_or_streams in [false, true] {
            let mut manifest = manifest("a", 1);
            let part = manifest.values.clone();
            let segment =
                Segment { part, first: Position(1), last: Position(1), records: 1, has_routes_or_streams };
            manifest.state = AppState::Commands { segments: vec![segment] };
            let encoded = manifest.encode().unwrap();
            assert!(encoded.starts_with(br#"{"format":6,"#));
            assert_eq!(checked_json::decode("m", &encoded), Ok(manifest));
        }
    }

    #[test]
    fn the_total_size_saturates() {
        let mut manifest = manifest("a", 1);
        manifest.values.bytes = u64::MAX;
        assert_eq!(manifest.bytes(), u64::MAX);
    }

    #[test]
    fn merging_keeps_few_segments_within_the_limit() {
        let mut segments = Vec::new();
        for _ in 0..1000 {
            let merged: u64 = take_mergeable(&mut segments, |size| *size, 10, 4000).into_iter().sum();
            segments.push(merged + 10);
            assert!(segments.len() <= 12 && segments.iter().all(|size| *size <= 4000), "{segments:?}");
        }
        assert_eq!(segments.iter().sum::<u64>(), 10_000);
    }
}
