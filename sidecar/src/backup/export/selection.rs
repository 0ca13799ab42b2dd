//! Selects the entries of an export: all up to the chosen point, and then the notes about those commands.
//!
//! Those include the steps of later handovers, because a command that waited for one belongs to the new revision.
//! The export ends earlier, before a command whose recorded calls stay open. With keys it includes that command,
//! because later ones may have been acknowledged. So it does if only the handler of an acknowledged command goes on.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::Instant;

use super::late_events;
use super::open_calls::{Calls, OpenCalls};
use super::reader::ExportReader;
use super::request::{Point, is_within};
use super::source::Source;
use crate::backup::error::Error;
use crate::backup::format::header::{Header, Trailer};
use crate::backup::format::revisions::{Crossing, RevisionTracker};
use crate::log::{NewEntry, StoredEntry};
use crate::protocol::note::{CallNote, Content, Note};
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::audience::may_receive;
use crate::snapshot::manifest::Manifest;

/// How long to wait at the log's end for the record of the last commands' statuses.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// How much log time after that record may still bring a correction.
const CORRECTION_MS: i64 = 10_000;

#[derive(Debug)]
pub(super) struct Selection {
    reader: ExportReader,
    ready: VecDeque<StoredEntry>,
    open_calls: OpenCalls,
    revisions: RevisionTracker,
    snapshots: Vec<Manifest>,
    /// The classes in the last selected settings.
    classes: Vec<String>,
    settings: Settings,
    subscriptions: Ledger,
    /// See [`Header::start`] and [`Header::earliest_end`].
    start: Position,
    earliest_end: Option<Position>,
    until: Option<Point>,
    /// From the log's head at the start of the export to the first position of a new engine.
    margin: Range<Position>,
    is_live: bool,
    /// When the reader reached that head.
    reached_head: Option<Instant>,
    is_past_end: bool,
    trailer: Trailer,
    /// For each class, the last command or event that it may receive.
    last_commands: BTreeMap<String, Position>,
    /// For each class, the end of its last history record.
    recorded: BTreeMap<String, Option<Position>>,
    /// The log time at which all selected commands had their records.
    recorded_at: Option<i64>,
}

impl Selection {
    /// `start`, `settings` and `subscriptions` are those at the header's start, and `head` is the log's.
    pub(super) async fn open(
        source: Source,
        header: &Header,
        start: Trailer,
        settings: &Settings,
        subscriptions: Ledger,
        until: Option<Point>,
        head: Position,
    ) -> Result<Self, Error> {
        let reader = ExportReader::open(&source.log, header.backlog_start()).await?;
        let mut selection = Self {
            reader,
            ready: VecDeque::new(),
            is_live: source.is_live(),
            open_calls: OpenCalls::new(source, header),
            revisions: RevisionTracker::at_start(header),
            snapshots: header.snapshots().to_vec(),
            classes: Vec::new(),
            settings: settings.clone(),
            subscriptions,
            start: header.start(),
            earliest_end: header.earliest_end(),
            until,
            margin: head..header.first_position,
            reached_head: None,
            is_past_end: false,
            trailer: start,
            last_commands: BTreeMap::new(),
            recorded: BTreeMap::new(),
            recorded_at: None,
        };
        selection.adopt(settings);
        Ok(selection)
    }

    pub(super) fn trailer(&self) -> Trailer {
        Trailer { last: self.last(), ..self.trailer }
    }

    /// The chosen point, or the last of the [late events](late_events) after it.
    fn last(&self) -> Position {
        self.trailer.last.max(self.earliest_end.unwrap_or_default())
    }

    /// Fails if a class lacks the origin of its state at the export's end. Call this after the last entry.
    pub(super) fn check_restorable(&self) -> Result<(), Error> {
        for class in &self.classes {
            if let Some(Crossing { position, change }) = self.revisions.missing_origin(class, self.last()) {
                return Err(Error::Refused(format!(
                    "a restore of class {class} needs the snapshot of its {change} at position {position}, which is gone \
                     or was completed during the export; run decree snapshot and export the log's end, or pass --until \
                     {position}, or pass --since earliest for a backtest"
                )));
            }
        }
        Ok(())
    }

    /// The next entry of the export. After the last one, it keeps returning `None`.
    pub(super) async fn next(&mut self) -> Result<Option<StoredEntry>, Error> {
        loop {
            let Some(StoredEntry { entry, .. }) = self.ready.front() else {
                if self.is_at_end() {
                    return Ok(None);
                }
                let entries = self.reader.read(self.needed_end()).await?;
                self.ready.extend(entries);
                continue;
            };
            let position = entry.position;
            let log_time = entry.log_time;
            let is_record = matches!(&entry.body, Body::Command(record) if record.is_subscription_record());
            if position < self.start {
                match self.ready.pop_front() {
                    Some(record) if is_record => return Ok(Some(record)),
                    _ => continue,
                }
            }
            self.is_past_end |= position >= self.margin.start || !is_within(self.until, position, log_time);
            if !self.is_past_end {
                let receiver = self.subscriptions.observe(entry).and_then(|change| Some(change.delivery?.0));
                if receiver.is_some() || !is_record && matches!(entry.body, Body::Command(_)) {
                    let filtering = self.filtering(&entry.body);
                    self.add_command(position, log_time, receiver, &filtering).await?;
                }
            }
            if self.is_past_end && self.is_recorded() && !self.revisions.is_undecided(self.trailer.last) {
                self.recorded_at.get_or_insert(log_time);
            }
            let has_all_statuses =
                self.recorded_at.is_some_and(|at| log_time.saturating_sub(at) > CORRECTION_MS);
            if position >= self.margin.end || has_all_statuses && position >= self.open_calls.end() {
                return Ok(None);
            }
            if let Some(stored) = self.ready.pop_front()
                && (!has_all_statuses || is_about_handlers(&stored.entry.body))
                && let Some(selected) = self.select(stored)
            {
                return Ok(Some(selected));
            }
        }
    }

    /// The classes whose `receive` leaves the entry out.
    fn filtering(&self, body: &Body) -> Vec<String> {
        let Body::Command(command) = body else { return Vec::new() };
        self.classes.iter().filter(|class| !may_receive(&self.settings, class, command)).cloned().collect()
    }

    /// Waits for a command's recorded calls, and counts it unless the export must end before it. `receiver` is set if it is
    /// an event for that class.
    async fn add_command(
        &mut self,
        position: Position,
        log_time: i64,
        receiver: Option<String>,
        filtering: &[String],
    ) -> Result<(), Error> {
        match self.open_calls.wait(position, log_time, receiver.as_ref(), filtering).await? {
            Calls::Closed => {}
            Calls::Abandoned => _ = self.trailer.unfinished.get_or_insert(position),
            Calls::Open if self.open_calls.has_keys && !self.open_calls.is_read_only => {
                self.trailer.unfinished.get_or_insert(position);
            }
            Calls::InHandler if !self.open_calls.is_read_only => {
                self.trailer.unfinished.get_or_insert(position);
            }
            Calls::InHandler | Calls::Open => return self.end_before(position),
        }
        self.trailer.commands += 1;
        let addressed = if receiver.is_some() { receiver.as_slice() } else { self.classes.as_slice() };
        for class in addressed.iter().filter(|class| !filtering.contains(class)) {
            self.last_commands.insert(class.clone(), position);
        }
        Ok(())
    }

    /// Fails for a read-only engine, because a migration would lose the commands that only waited for the commit.
    fn end_before(&mut self, command: Position) -> Result<(), Error> {
        if self.open_calls.is_read_only || self.earliest_end >= Some(command) {
            return Err(Error::Unavailable(format!(
                "the command at position {command} may still make recorded calls; export again once it is finished, or \
                 pass --until {}",
                self.trailer.last
            )));
        }
        self.is_past_end = true;
        self.trailer.unfinished = Some(command);
        Ok(())
    }

    fn adopt(&mut self, settings: &Settings) {
        self.trailer.read_only = settings.is_read_only();
        self.open_calls.adopt(settings);
        self.settings.clone_from(settings);
        self.classes = settings.classes.keys().cloned().collect();
        for class in settings.classes.keys() {
            self.recorded.entry(class.clone()).or_default();
        }
    }

    fn select(&mut self, mut stored: StoredEntry) -> Option<StoredEntry> {
        let is_needed = |snapshot| late_events::is_needed(&stored.entry, snapshot, &self.subscriptions);
        if self.is_past_end && self.snapshots.iter().any(is_needed) {
            let change = self.subscriptions.observe(&stored.entry);
            self.trailer.commands += u64::from(change.is_some_and(|change| change.delivery.is_some()));
            return Some(stored);
        }
        let changes_revisions = self.revisions.observe(&stored.entry);
        let Entry { position, log_time, body } = &mut stored.entry;
        let note = Note::of_any_class(body);
        if let Some(Note { class, content: Content::History(record), .. }) = &note
            && let Some(recorded) = self.recorded.get_mut(class)
            && record.first().is_some()
        {
            *recorded = Some(record.last).max(*recorded);
        }
        if self.is_past_end {
            if changes_revisions && note.is_some() {
                return Some(stored);
            }
            let NewEntry::Control(control) = limit_to(note?, self.trailer.last)?.entry() else { return None };
            *body = Body::Control(control);
            return Some(stored);
        }
        self.trailer.last = *position;
        self.trailer.time = self.trailer.time.max(*log_time);
        if let Body::Control(Control::Settings(settings)) = body {
            self.adopt(settings);
        }
        Some(stored)
    }

    /// Whether every class has recorded the status of every selected command.
    fn is_recorded(&self) -> bool {
        self.recorded.iter().all(|(class, recorded)| *recorded >= self.last_commands.get(class).copied())
    }

    fn is_at_end(&mut self) -> bool {
        if self.reader.position() < self.needed_end() {
            return false;
        }
        let waited = self.reached_head.get_or_insert_with(Instant::now).elapsed();
        !self.is_live || self.is_recorded() || waited >= RECORD_TIMEOUT
    }

    /// The selected commands and their recorded calls lie before this position.
    fn needed_end(&self) -> Position {
        self.margin.start.max(self.open_calls.end())
    }
}

/// Such a note can follow long after its command's status.
fn is_about_handlers(body: &Body) -> bool {
    match Note::of_any_class(body).map(|note| note.content) {
        Some(Content::HandlerCall(_) | Content::HandlersEnded(_)) => true,
        Some(Content::CallBatch(batch)) => batch.iter().any(|update| update.handler),
        _ => false,
    }
}

/// What a note says about the commands up to `last`, if anything.
fn limit_to(mut note: Note, last: Position) -> Option<Note> {
    let is_relevant = match &mut note.content {
        Content::Call(CallNote { position, .. })
        | Content::KeyedCall(CallNote { position, .. })
        | Content::HandlerCall(CallNote { position, .. })
        | Content::StreamStop { position, .. }
        | Content::Aborted { position, .. } => *position <= last,
        Content::CallBatch(batch) => {
            batch.retain(|update| update.position <= last);
            !batch.is_empty()
        }
        Content::HandlersEnded(ended) => {
            ended.before = ended.before.min(last.next());
            ended.except.retain(|command| *command <= last);
            true
        }
        Content::History(record) => {
            record.statuses.retain(|(first, _)| *first <= last);
            record.corrections.retain(|(position, _)| *position <= last);
            if record.last > last {
                record.last = last;
                record.digest = None;
            }
            record.digest.is_some() || !record.statuses.is_empty() || !record.corrections.is_empty()
        }
        Content::Agreement(agreement) => agreement.last <= last,
        Content::UnrecordedCalls(commands) | Content::Cancel(commands) => {
            commands.retain(|command| *command <= last);
            !commands.is_empty()
        }
        Content::Behind {}
        | Content::Erase(_)
        | Content::ReadWaits {}
        | Content::Unacknowledged(_)
        | Content::Acknowledging(_)
        | Content::Ballot(_)
        | Content::KeepsUp(_)
        | Content::Serves(_)
        | Content::Comparison(_)
        | Content::SnapshotRejected { .. }
        | Content::Pacing(_)
        | Content::SnapshotWanted {}
        | Content::LimiterLost { .. }
        | Content::Handover(_) => false,
    };
    is_relevant.then_some(note)
}
