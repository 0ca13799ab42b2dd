//! Turns a capture into the files of a snapshot, reusing the segments of an earlier one.
//!
//! Consecutive snapshots share no file. Each builds on the one before the last, so one damaged file never takes
//! both the newest snapshot and its fallback. Commands may still be read from the last one, if all are rewritten.
//!
//! Commands and the deduplication window are stored in segments, so a snapshot writes only the new records. Small
//! segments are merged, which keeps their number logarithmic. With `keep: 1` there is no fallback, and a snapshot
//! builds on the last one.

use std::fs;
use std::io::Read;
use std::sync::Arc;

use decree_wire::document::snapshots::CompactRule;
use decree_wire::position::Position;

use super::capture::{Capture, CapturedState, Visitor};
use super::catalog::Catalog;
use super::command::StoredCommand;
use super::compaction::{Compactor, replaces_resource};
use super::error::{Error, blocking};
use super::manifest::{AppState, LoggedEvents, Manifest, Segment, WINDOW_SEGMENT_RECORDS, take_mergeable};
use super::part::{Part, PartReader, PartWriter};
use super::store::{Store, fetch_or_mark};

/// Segments of commands are not merged beyond this, because compaction keeps a summary of each in memory.
const COMMAND_SEGMENT_RECORDS: u64 = 1 << 19;

/// The earlier snapshot to build on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Base {
    manifest: Manifest,
    /// Whether its files may be referenced. Otherwise they are copied.
    shared: bool,
    /// The last usable snapshot, which leaves the fewest commands to read from the log.
    latest: Manifest,
}

impl Base {
    /// Chooses the base for a snapshot at `position`, among the `usable` ones of a class whose newest is `newest`.
    fn choose<'a>(
        usable: impl Iterator<Item = &'a Manifest> + Clone,
        position: Position,
        newest: &Manifest,
        keep: u32,
    ) -> Option<Self> {
        // Rounds can overlap, so a later snapshot may already be stored. Its commands must not end up in this one.
        let usable = usable.filter(|manifest| manifest.id.position < position);
        let last = |manifest: &&Manifest| manifest.id.position;
        let latest = usable.clone().max_by_key(last)?;
        let independent =
            usable.filter(|manifest| keep == 1 || !manifest.shares_a_part_with(newest)).max_by_key(last);
        Some(Self {
            manifest: independent.unwrap_or(latest).clone(),
            shared: independent.is_some(),
            latest: latest.clone(),
        })
    }

    /// The snapshot whose commands a snapshot at `position` extends. The latest will do if none of its files is reused.
    fn for_commands(&self, position: Position) -> &Manifest {
        let (reused, _) = split_commands(&self.latest, position);
        if reused.is_empty() { &self.latest } else { &self.manifest }
    }

    /// A rejected or archived snapshot is a base only if nothing else has the commands before it.
    pub(super) fn of(capture: &Capture, catalog: &Catalog, keep: u32, has_whole_log: bool) -> Option<Self> {
        // A resync's deduplication window describes the outcomes of one agent, so it is shared in neither direction.
        if capture.revisions.as_ref().is_some_and(|stored| stored.revisions.tentative_resync().is_some())
            && capture.id.origin_of.is_some()
        {
            return None;
        }
        let is_copied = !matches!(capture.state, CapturedState::Commands(_));
        let oldest = catalog.oldest_base(&capture.id.class, keep)?;
        let erased = capture.export.erasure().filter(|_| is_copied).map(|erasure| erasure.position);
        let usable = catalog.of(&capture.id.class).filter(|manifest| {
            let has_commands = matches!(manifest.state, AppState::Commands { .. })
                && manifest.id.position >= oldest
                && manifest.id.position.next() >= capture.export.history_start();
            manifest.respects(&capture.skips, &catalog.unaffected, &catalog.lineage)
                && (has_commands || is_copied)
                && manifest.events.pending.is_none()
                && Some(manifest.id.position) >= erased
        });
        let newest = catalog.of(&capture.id.class).next_back()?;
        let needs_base = !(is_copied || has_whole_log && capture.export.history_start() == Position(0));
        let position = capture.id.position;
        let accepted = usable.clone().filter(|manifest| catalog.is_reusable(manifest));
        match Self::choose(accepted, position, newest, keep) {
            None if needs_base => Self::choose(usable, position, newest, keep),
            base => base,
        }
    }
}

/// Writes the snapshot's remaining parts into the capture's staging directory, and returns its manifest.
pub(super) async fn build(
    capture: Arc<Capture>,
    base: Option<Base>,
    state: AppState,
    events: LoggedEvents,
    agent: String,
    time: i64,
) -> Result<Manifest, Error> {
    blocking(move || {
        let Capture { id, staging, export, .. } = &*capture;
        let mut values = PartWriter::create(staging, id.part_name("values"))?;
        export.values(&mut values)?;
        let values = values.finish()?;
        let mut outcomes = PartWriter::create(staging, id.part_name("outcomes"))?;
        export.outcomes(&mut outcomes)?;
        let outcomes = outcomes.finish()?;
        let window = window(&capture, base.filter(|base| base.shared).map(|base| base.manifest))?;
        Ok(Manifest {
            id: id.clone(),
            time,
            agent,
            skips: capture.skips.clone(),
            revisions: capture.revisions.clone(),
            events,
            erasure: export.erasure(),
            values,
            outcomes,
            window,
            state,
        })
    })
    .await
}

fn window(capture: &Capture, base: Option<Manifest>) -> Result<Vec<Segment>, Error> {
    let floor = capture.export.floor();
    let (mut segments, mut from) =
        base.map_or((Vec::new(), floor), |base| (base.window, base.id.position.next()));
    segments.retain(|segment| segment.last >= floor);
    let new = capture.id.position.0.saturating_sub(from.0);
    if let Some(first) =
        take_mergeable(&mut segments, |segment| segment.records, new, WINDOW_SEGMENT_RECORDS).first()
    {
        from = first.first;
    }
    let mut out =
        SegmentWriter { capture, kind: "window", limit: WINDOW_SEGMENT_RECORDS, segments, open: None };
    capture.export.window(from.max(floor), &mut |position, record| out.push(position, record))?;
    out.finish()
}

/// The command segments of `base` that a snapshot at `position` reuses, and those that it merges with its new commands.
fn split_commands(base: &Manifest, position: Position) -> (Vec<Segment>, Vec<Segment>) {
    let AppState::Commands { segments } = &base.state else { return Default::default() };
    let mut reused = segments.clone();
    let new = position.0.saturating_sub(base.id.position.0);
    let merged = take_mergeable(&mut reused, |segment| segment.records, new, COMMAND_SEGMENT_RECORDS);
    (reused, merged)
}

pub(super) async fn commands(
    capture: &Arc<Capture>,
    rules: Vec<CompactRule>,
    base: Option<&Base>,
    store: &dyn Store,
) -> Result<Vec<Segment>, Error> {
    let mut segments = Vec::new();
    let mut merged = Vec::new();
    let mut values = None;
    if let Some(base) = base {
        let manifest @ Manifest { values: part, .. } = base.for_commands(capture.id.position);
        (segments, merged) = split_commands(manifest, capture.id.position);
        if !base.shared {
            for segment in &mut segments {
                segment.part = copy(capture, &segment.part, store).await?;
            }
        }
        for part in merged.iter().map(|segment| &segment.part).chain([part]) {
            fetch_or_mark(store, part, &capture.staging).await?;
        }
        values = Some(part.clone());
    }
    let capture = capture.clone();
    blocking(move || {
        let values = values.map(|part| read_all(&capture, &part)).transpose()?;
        let each = |visit: Visitor<'_, StoredCommand>| {
            for segment in &merged {
                let mut reader = PartReader::open(&capture.staging, &segment.part)?;
                while let Some(record) = reader.record()? {
                    visit(StoredCommand::decode(&record)?)?;
                }
            }
            capture.export.commands(values.as_deref(), visit)
        };
        let mut compactor = Compactor::new(&rules);
        if rules.iter().any(|rule| rule.compact) {
            each(&mut |stored| {
                let succeeded = stored.succeeded == Some(true) && stored.aborted_status.is_none();
                compactor.push(&stored.command, succeeded);
                Ok(())
            })?;
        }
        let mut kept = compactor.finish().into_iter();
        let limit = COMMAND_SEGMENT_RECORDS;
        let mut out = SegmentWriter { capture: &capture, kind: "commands", limit, segments, open: None };
        each(&mut |mut stored| {
            if kept.next() == Some(false) {
                return Ok(());
            }
            // Without the PUT that it overwrote, it may get 201 instead of 200, or another previous value.
            if stored.command.request.as_ref().is_some_and(|request| replaces_resource(&rules, request)) {
                stored.response = None;
            }
            out.push(stored.position, &stored.encode()?)
        })?;
        out.finish()
    })
    .await
}

fn read_all(capture: &Capture, part: &Part) -> Result<Vec<u8>, Error> {
    let mut content = Vec::new();
    PartReader::open(&capture.staging, part)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Stages an independent copy of a stored part under a new name.
async fn copy(capture: &Capture, part: &Part, store: &dyn Store) -> Result<Part, Error> {
    let staging = capture.staging.clone();
    let copy = Part { name: capture.id.part_name("commands"), ..part.clone() };
    fetch_or_mark(store, part, &staging).await?;
    let from = staging.path(&part.name);
    let to = staging.path(&copy.name);
    let is_download = store.is_remote();
    blocking(move || {
        if is_download {
            fs::rename(from, to)?;
        } else {
            // The staged file is a link to the stored one.
            staging.check_space(copy.bytes)?;
            fs::copy(from, to)?;
        }
        Ok(copy)
    })
    .await
}

/// Appends records to `segments`, starting a new segment after every `limit`.
struct SegmentWriter<'a> {
    capture: &'a Capture,
    kind: &'static str,
    limit: u64,
    segments: Vec<Segment>,
    open: Option<OpenSegment>,
}

struct OpenSegment {
    out: PartWriter,
    first: Position,
    last: Position,
    records: u64,
}

impl SegmentWriter<'_> {
    fn push(&mut self, position: Position, record: &[u8]) -> Result<(), Error> {
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let out = PartWriter::create(&self.capture.staging, self.capture.id.part_name(self.kind))?;
                self.open.insert(OpenSegment { out, first: position, last: position, records: 0 })
            }
        };
        open.out.record(&[record])?;
        open.last = position;
        open.records += 1;
        if open.records == self.limit { self.close() } else { Ok(()) }
    }

    fn close(&mut self) -> Result<(), Error> {
        if let Some(OpenSegment { out, first, last, records }) = self.open.take() {
            self.segments.push(Segment {
                part: out.finish()?,
                first,
                last,
                records,
                has_routes_or_streams: false,
            });
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Segment>, Error> {
        self.close()?;
        Ok(self.segments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::manifest::tests::manifest;

    #[test]
    fn a_new_snapshot_shares_no_file_with_the_newest() {
        let first = manifest("a", 10);
        let second = manifest("a", 20);
        let third = Manifest { values: first.values.clone(), ..manifest("a", 30) };
        let base = |kept: &[&Manifest], keep| {
            let base = Base::choose(kept.iter().copied(), Position(40), kept.last().unwrap(), keep).unwrap();
            (base.manifest.id.position.0, base.shared)
        };
        assert_eq!(base(&[&first], 3), (10, false));
        assert_eq!(base(&[&first, &second], 3), (10, true));
        assert_eq!(base(&[&first, &second, &third], 3), (20, true));
        assert_eq!(base(&[&first, &third], 3), (30, false), "the second was damaged");
        assert_eq!(base(&[&first], 1), (10, true), "there is no fallback to protect");
    }

    #[test]
    fn commands_come_from_the_newest_snapshot_only_if_all_are_rewritten() {
        let source = |records| {
            let newest = manifest("a", 200);
            let segment = Segment {
                part: newest.values.clone(),
                first: Position(1),
                last: Position(200),
                records,
                has_routes_or_streams: false,
            };
            let stored = [
                manifest("a", 100),
                Manifest { state: AppState::Commands { segments: vec![segment] }, ..newest },
            ];
            let base = Base::choose(stored.iter(), Position(210), &stored[1], 3).unwrap();
            base.for_commands(Position(210)).id.position.0
        };
        assert_eq!([source(20), source(21)], [200, 100]);
    }

    #[test]
    fn a_snapshot_never_builds_on_a_later_one() {
        let stored = [manifest("a", 10), manifest("a", 48)];
        let base = |position, keep| {
            Base::choose(stored.iter(), Position(position), &stored[1], keep)
                .map(|base| base.manifest.id.position.0)
        };
        assert_eq!([base(44, 1), base(44, 3), base(5, 3)], [Some(10), Some(10), None]);
    }
}
