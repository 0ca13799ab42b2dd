//! Waits until a command can make no more recorded calls, so that an export has all of its responses.
//!
//! A response to every call so far proves nothing, because the command may make another. A class has finished a command
//! if the exporting replica has, or if the log has its status, a later snapshot or a later unkeyed command's call.
//! Duplicates and replays leave no such proof, and neither does a class that is halted or has no pods. A class that
//! stays silent therefore counts as stopped, and does not keep the others' commands out of the export.
//!
//! From generator 6, a status shows only that a client may have the response. The calls stay open until the handler ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::{Instant, sleep};

use super::reader::ExportReader;
use super::source::{Agents, Source};
use crate::backup::error::Error;
use crate::backup::format::header::Header;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{Content, EndedHandlers, Note};
use crate::util::ambient::now_ms;

/// How long an export waits, for all its commands together. The client gets no data meanwhile.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a working class may be silent after a call. This exceeds the backoff between delivery attempts.
const SILENCE_AFTER_CALL_MS: i64 = 45_000;
/// The same before a command's first call. This exceeds the longest delay of a history record.
const SILENCE_MS: i64 = 15_000;
/// How much longer a handler may be silent after its response. This is the default of `app.overdueAfter`.
const HANDLER_SILENCE_MS: i64 = 30_000;

/// The state of a command's calls. Among several classes, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Calls {
    Closed,
    /// A class made calls, and stopped without proof that it had finished the command.
    Abandoned,
    /// The command has responded, and its handler goes on.
    InHandler,
    Open,
}

/// What the log shows of a class's work.
#[derive(Debug, Default)]
struct ClassProgress {
    /// Every command before this position is finished.
    unfinished: Position,
    /// The later commands that have made a call and are not finished, and those that finished early.
    calling: BTreeSet<Position>,
    finished: BTreeSet<Position>,
    ended: EndedHandlers,
    /// The time until which its last note shows it to be working.
    active_until: i64,
}

impl ClassProgress {
    fn is_finished(&self, command: Position) -> bool {
        command < self.unfinished || self.finished.contains(&command)
    }

    fn finish_before(&mut self, position: Position) {
        self.unfinished = position;
        self.calling = self.calling.split_off(&position);
        self.finished = self.finished.split_off(&position);
    }
}

/// The state of the engine at one moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    time: i64,
    /// See `OwnReplica::reached`.
    own: (Option<Position>, bool),
    /// Read last, so that every note up to that moment lies before it.
    head: Position,
    /// Whether the export has waited long enough.
    is_final: bool,
}

/// Reads ahead of an export. It reads nothing unless a class records calls.
#[derive(Debug)]
pub(super) struct OpenCalls {
    source: Source,
    reader: Option<ExportReader>,
    /// The classes that record the current command's calls.
    recording: BTreeMap<String, CallSpan>,
    /// Whether any of them has `concurrency`.
    pub(super) has_keys: bool,
    /// Whether the current command is void, unless it is an event.
    voids_commands: bool,
    classes: BTreeMap<String, ClassProgress>,
    sample: Option<Sample>,
    /// See `OwnReplica::calling_handlers`. It belongs to the sample.
    own_handlers: BTreeSet<Position>,
    /// When the export began. No selected command is newer, whatever the log's clock says.
    started: i64,
    deadline: Option<Instant>,
    /// The export cannot hold a note from this position on.
    limit: Position,
    /// The first command that has a call beyond that limit.
    overflowed: Option<Position>,
    /// Whether the last settings that were read are read-only.
    pub(super) is_read_only: bool,
}

impl OpenCalls {
    pub(super) fn new(source: Source, header: &Header) -> Self {
        let classes = header.snapshots().iter().map(|manifest| {
            let unfinished = manifest.id.position.next();
            let ended = EndedHandlers::up_to(manifest.id.position);
            (manifest.id.class.clone(), ClassProgress { unfinished, ended, ..ClassProgress::default() })
        });
        Self {
            source,
            reader: None,
            recording: BTreeMap::new(),
            has_keys: false,
            voids_commands: false,
            classes: classes.collect(),
            sample: None,
            own_handlers: BTreeSet::new(),
            started: header.created,
            deadline: None,
            limit: header.first_position,
            overflowed: None,
            is_read_only: false,
        }
    }

    /// Applies `settings` to the commands that follow.
    pub(super) fn adopt(&mut self, settings: &Settings) {
        self.voids_commands = settings.is_read_only();
        if self.reader.is_none() {
            self.is_read_only = self.voids_commands;
        }
        let recording = settings.classes.iter().filter(|(_, class)| class.extensions.records_calls());
        self.has_keys = recording.clone().any(|(_, class)| class.extensions.concurrency.is_some());
        self.recording = recording.map(|(name, class)| (name.clone(), CallSpan::of_class(class))).collect();
    }

    /// The responses of all closed commands lie before this position.
    pub(super) fn end(&self) -> Position {
        self.reader.as_ref().map(ExportReader::position).unwrap_or_default()
    }

    /// Returns [`Calls::Open`] only if waiting longer is not possible. Positions must increase. `receiver` is set if
    /// the command is an event for that class. The classes in `filtering` do not receive it.
    pub(super) async fn wait(
        &mut self,
        command: Position,
        log_time: i64,
        receiver: Option<&String>,
        filtering: &[String],
    ) -> Result<Calls, Error> {
        loop {
            if self.overflowed.is_some_and(|first| first <= command) {
                return Ok(Calls::Open);
            }
            let reached = self.sample.filter(|sample| self.end() >= sample.head);
            let receives =
                |class: &&String| receiver.map_or(!self.voids_commands, |receiver| receiver == *class);
            let states = self
                .recording
                .keys()
                .filter(receives)
                .filter(|class| !filtering.contains(class))
                .map(|class| self.state(class, command, log_time, reached));
            let calls = states.max().unwrap_or(Calls::Closed);
            if calls < Calls::InHandler || reached.is_some_and(|sample| sample.is_final) {
                return Ok(calls);
            }
            if reached.is_some() {
                self.deadline.get_or_insert_with(|| Instant::now() + WAIT_TIMEOUT);
                sleep(POLL_INTERVAL).await;
            }
            match self.sample {
                Some(sample) if reached.is_none() => self.read(command, sample.head).await?,
                _ => self.take_sample().await?,
            }
        }
    }

    /// `sample` is `None` until the log has been read up to its head.
    fn state(&self, class: &str, command: Position, log_time: i64, sample: Option<Sample>) -> Calls {
        let silent = ClassProgress::default();
        let progress = self.classes.get(class).unwrap_or(&silent);
        let spans_handler = self.recording.get(class) == Some(&CallSpan::Handler);
        let has_responded = progress.is_finished(command);
        if progress.ended.includes(command) || has_responded && !spans_handler {
            return Calls::Closed;
        }
        let Some(Sample { time, own: (reached, is_working), .. }) = sample else { return Calls::Open };
        let active_until = progress.active_until.max(log_time.min(self.started).saturating_add(SILENCE_MS));
        let (open, active_until) = match has_responded {
            true => (Calls::InHandler, active_until.saturating_add(HANDLER_SILENCE_MS)),
            false => (Calls::Open, active_until),
        };
        match &self.source.agents {
            Agents::Running { class: own_class, .. } if own_class == class && reached >= Some(command) => {
                if self.own_handlers.contains(&command) {
                    Calls::InHandler
                } else {
                    Calls::Closed
                }
            }
            Agents::Running { class: own_class, .. } if own_class == class && is_working => open,
            Agents::Running { .. } | Agents::Unknown if time < active_until => open,
            _ if has_responded || progress.calling.contains(&command) => Calls::Abandoned,
            _ => Calls::Closed,
        }
    }

    async fn take_sample(&mut self) -> Result<(), Error> {
        let (own, is_final) = match &self.source.agents {
            Agents::Running { replica, .. } => {
                let reached = replica.reached();
                self.own_handlers = replica.calling_handlers();
                (reached, self.deadline.is_some_and(|deadline| Instant::now() >= deadline))
            }
            Agents::Unknown | Agents::Stopped | Agents::Conflicting => ((None, false), true),
        };
        self.sample = Some(Sample { time: now_ms(), own, head: self.source.head().await?, is_final });
        Ok(())
    }

    async fn read(&mut self, command: Position, head: Position) -> Result<(), Error> {
        let reader = match self.reader.take() {
            Some(reader) => reader,
            None => ExportReader::open(&self.source.log, command).await?,
        };
        let entries = self.reader.insert(reader).read(head).await?;
        for stored in &entries {
            self.observe(&stored.entry);
        }
        Ok(())
    }

    fn observe(&mut self, entry: &Entry) {
        if let Body::Control(Control::Settings(settings)) = &entry.body {
            self.is_read_only = settings.is_read_only();
        }
        let Some(Note { class, content, .. }) = Note::of_any_class(&entry.body) else { return };
        let progress = self.classes.entry(class).or_default();
        // A note about a later position was meant for a log that has lost its end.
        let unfinished = progress.unfinished..entry.position;
        let has_key = matches!(content, Content::KeyedCall(_));
        let mut calling = Vec::new();
        match content {
            Content::HandlerCall(call)
                if call.position < entry.position && !progress.ended.includes(call.position) =>
            {
                calling.push(call.position);
            }
            Content::CallBatch(batch) => {
                let open = batch.iter().filter(|update| match update.handler {
                    true => !progress.ended.includes(update.position),
                    false => !progress.is_finished(update.position),
                });
                calling
                    .extend(open.map(|update| update.position).filter(|command| *command < entry.position));
                if calling.is_empty() {
                    return;
                }
            }
            Content::HandlersEnded(ended) if ended.before <= entry.position => {
                progress.calling.retain(|command| !ended.includes(*command));
                progress.ended.merge(&ended);
            }
            Content::Call(call) | Content::KeyedCall(call)
                if call.position < entry.position && !progress.is_finished(call.position) =>
            {
                if !has_key {
                    progress.finish_before(call.position);
                }
                calling.push(call.position);
            }
            Content::History(record) if record.first().is_some() && unfinished.contains(&record.last) => {
                progress.finish_before(record.last.next());
            }
            Content::History(record) if record.corrections.iter().any(|(at, _)| unfinished.contains(at)) => {
                for (command, _) in record.corrections.iter().filter(|(at, _)| unfinished.contains(at)) {
                    progress.calling.remove(command);
                    progress.finished.insert(*command);
                }
            }
            _ => return,
        }
        for command in calling {
            progress.calling.insert(command);
            if entry.position >= self.limit {
                self.overflowed = Some(command.min(self.overflowed.unwrap_or(command)));
            }
        }
        let silence = if progress.calling.is_empty() { SILENCE_MS } else { SILENCE_AFTER_CALL_MS };
        progress.active_until = entry.log_time.min(now_ms()).saturating_add(silence);
    }
}
