//! Selects the entries of an export: all up to the chosen point, and then the notes about those commands.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use tokio::time::Instant;

use super::request::{Point, is_within};
use crate::backup::error::Error;
use crate::backup::format::header::Trailer;
use crate::log::note::{CallNote, Content, Note};
use crate::log::{self, NewEntry, Reader, StoredEntry};

const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the log may return nothing, although the entries are known to exist.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait at the log's end for the record of the last commands' statuses.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// How much log time after that record may still bring a correction.
const CORRECTION_MS: i64 = 10_000;

#[derive(Debug)]
pub(super) struct Selection {
    reader: Box<dyn Reader>,
    ready: VecDeque<StoredEntry>,
    /// The reader's next position, and when it last advanced.
    read: (Position, Instant),
    until: Option<Point>,
    /// From the log's head at the start of the export to the first position of a new engine.
    margin: Range<Position>,
    is_live: bool,
    /// When the reader reached that head.
    reached_head: Option<Instant>,
    is_past_end: bool,
    trailer: Trailer,
    last_command: Option<Position>,
    /// For each class, the end of its last history record.
    recorded: BTreeMap<String, Option<Position>>,
    /// The log time at which all selected commands had their records.
    recorded_at: Option<i64>,
}

impl Selection {
    pub(super) fn new(
        reader: Box<dyn Reader>,
        start: Trailer,
        (until, margin): (Option<Point>, Range<Position>),
        (classes, is_live): (Vec<String>, bool),
    ) -> Self {
        Self {
            reader,
            ready: VecDeque::new(),
            read: (Position(0), Instant::now()),
            until,
            margin,
            is_live,
            reached_head: None,
            is_past_end: false,
            trailer: start,
            last_command: None,
            recorded: classes.into_iter().map(|class| (class, None)).collect(),
            recorded_at: None,
        }
    }

    pub(super) fn trailer(&self) -> Trailer {
        self.trailer
    }

    /// The next entry of the export. After the last one, it keeps returning `None`.
    pub(super) async fn next(&mut self) -> Result<Option<StoredEntry>, Error> {
        loop {
            let Some(&StoredEntry { entry: Entry { position, log_time, .. }, .. }) = self.ready.front()
            else {
                if self.is_at_end() {
                    return Ok(None);
                }
                self.fill().await?;
                continue;
            };
            self.is_past_end |= position >= self.margin.start || !is_within(self.until, position, log_time);
            if self.is_past_end && self.is_recorded() {
                self.recorded_at.get_or_insert(log_time);
            }
            if position >= self.margin.end
                || self.recorded_at.is_some_and(|at| log_time.saturating_sub(at) > CORRECTION_MS)
            {
                return Ok(None);
            }
            if let Some(selected) = self.ready.pop_front().and_then(|stored| self.select(stored)) {
                return Ok(Some(selected));
            }
        }
    }

    fn select(&mut self, mut stored: StoredEntry) -> Option<StoredEntry> {
        let Entry { position, log_time, body } = &mut stored.entry;
        let note = Note::of_any_class(body);
        if let Some(Note { class, content: Content::History(record), .. }) = &note
            && let Some(recorded) = self.recorded.get_mut(class).filter(|_| record.first().is_some())
        {
            *recorded = Some(record.last).max(*recorded);
        }
        if self.is_past_end {
            let NewEntry::Control(control) = limit_to(note?, self.trailer.last)?.entry() else { return None };
            *body = Body::Control(control);
            return Some(stored);
        }
        (self.trailer.last, self.trailer.time) = (*position, self.trailer.time.max(*log_time));
        match body {
            Body::Command(_) => {
                self.trailer.commands += 1;
                self.last_command = Some(*position);
            }
            Body::Control(Control::Settings(settings)) => self.trailer.read_only = settings.is_read_only(),
            Body::Control(_) | Body::Void(_) => {}
        }
        Some(stored)
    }

    /// Whether every class has finished every selected command. No further call is then recorded for them.
    fn is_recorded(&self) -> bool {
        self.recorded.values().all(|recorded| *recorded >= self.last_command)
    }

    fn is_at_end(&mut self) -> bool {
        if self.read.0 < self.margin.start {
            return false;
        }
        let waited = self.reached_head.get_or_insert_with(Instant::now).elapsed();
        !self.is_live || self.is_recorded() || waited >= RECORD_TIMEOUT
    }

    async fn fill(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let batch = self.reader.next(READ_TIMEOUT).await.map_err(|error| match error {
            log::Error::Trimmed { .. } => Error::Unavailable(
                "the log was trimmed during the export; export again, or set spec.snapshots.retain".into(),
            ),
            error => error.into(),
        })?;
        if batch.next > self.read.0 {
            self.read = (batch.next, Instant::now());
        } else if self.reached_head.is_none() && started.duration_since(self.read.1) > STALL_TIMEOUT {
            return Err(Error::Unavailable(format!("the log returned nothing for {STALL_TIMEOUT:?}")));
        }
        self.ready.extend(batch.entries);
        Ok(())
    }
}

/// What a note says about the commands up to `last`, if anything.
fn limit_to(mut note: Note, last: Position) -> Option<Note> {
    let is_relevant = match &mut note.content {
        Content::Call(CallNote { position, .. }) | Content::StreamStop { position, .. } => *position <= last,
        Content::History(record) => {
            record.statuses.retain(|(first, _)| *first <= last);
            record.corrections.retain(|(position, _)| *position <= last);
            if record.last > last {
                (record.last, record.digest) = (last, None);
            }
            record.digest.is_some() || !record.statuses.is_empty() || !record.corrections.is_empty()
        }
        Content::Behind {} | Content::KeepsUp(_) | Content::SnapshotRejected { .. } => false,
    };
    is_relevant.then_some(note)
}
