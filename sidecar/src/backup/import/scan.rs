//! Reads the new log from its start until it holds a whole export, and unpacks that.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::settings::Settings;
use tokio::time::{Instant, sleep};

use super::adapt::{Adapter, needs_final_classes};
use super::content::ImportedContent;
use super::frame_runs::FrameRuns;
use super::snapshots;
use super::state::{Progress, Shared, State, Target};
use super::unpack::Unpacked;
use crate::backup::error::Error;
use crate::backup::format::classes::Classes;
use crate::backup::format::frame::{Chain, Kind};
use crate::backup::format::header::{Header, Trailer};
use crate::log::follower::Follower;
use crate::log::{self, Batch};
use crate::protocol::note::{Content, Note};

const READ_TIMEOUT: Duration = Duration::from_millis(500);
const LOG_RETRY_DELAY: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval between checks of whether the unpacked entries are still needed.
const TRIM_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Unpacks the import once it is needed, and keeps it until the log is trimmed.
pub(super) async fn run(shared: &Shared) {
    // The sender is in `shared`.
    let _ = shared.state.subscribe().wait_for(|state| !matches!(state, State::Unneeded)).await;
    let content = loop {
        match unpack(shared).await {
            Ok(content) => break content,
            Err(error) => shared.set_failure(format!("Cannot unpack the imported export: {error}.")),
        }
        shared.state.send_replace(State::Scanning(Progress::default()));
        sleep(RETRY_DELAY).await;
    };
    if let (Some(content), Ok((log, _))) = (content, shared.own_log()) {
        let end = content.end;
        tracing::info!(%end, "unpacked the import");
        shared.state.send_replace(State::Complete(Arc::new(content)));
        while !log.earliest().await.is_ok_and(|earliest| earliest > end) {
            sleep(TRIM_CHECK_INTERVAL).await;
        }
    }
    shared.state.send_replace(State::Trimmed);
}

/// Returns `None` if the log's start was trimmed.
async fn unpack(shared: &Shared) -> Result<Option<ImportedContent>, Error> {
    let mut scan =
        Scan { shared, follower: None, settings: None, unpacked: None, frames: FrameRuns::default() };
    let (settings, unpacked, Trailer { last, .. }, end) = loop {
        match scan.read().await? {
            Err(log::Error::Trimmed { .. }) => return Ok(None),
            // An unavailable log is reported elsewhere.
            Err(_) => sleep(LOG_RETRY_DELAY).await,
            Ok(()) => {
                let ended = scan.unpacked.take().and_then(|unpacked| Some((unpacked.end?, unpacked)));
                if let (Some(settings), Some(((trailer, end), unpacked))) = (scan.settings.take(), ended) {
                    break (settings, unpacked, trailer, end);
                }
            }
        }
    };
    let classes = match needs_final_classes(&unpacked.header, &settings) {
        true => unpacked.final_classes().await?,
        false => Classes::at_start(&unpacked.header),
    };
    let Unpacked { id, header, staging, sections, .. } = unpacked;
    let adapter = Adapter::new(&header, &classes, settings, last.next()..end);
    snapshots::store(shared, &header, &adapter, &staging).await?;
    let Target { class, events, .. } = &shared.target;
    // A seed's requests were made before the engine existed.
    let cursor = header.history().map_or(Some(last.next()), |history| {
        history
            .cursors
            .iter()
            .find(|(exported, _)| adapter.class(exported) == *class)
            .map(|(_, cursor)| *cursor)
    });
    events.outbox().advance(cursor.unwrap_or_default().min(last.next()));
    Ok(Some(ImportedContent { id, header, adapter, staging, sections, frames: scan.frames, end }))
}

struct Scan<'a> {
    shared: &'a Shared,
    /// `None` until the log's first position is known.
    follower: Option<Follower>,
    /// The log's first settings.
    settings: Option<Settings>,
    unpacked: Option<Unpacked>,
    frames: FrameRuns,
}

impl Scan<'_> {
    /// Reads until the settings and a whole export are found. After an error of the log, it can continue.
    async fn read(&mut self) -> Result<Result<(), log::Error>, Error> {
        let shared = self.shared;
        let (log, first) = match shared.own_log() {
            Ok(opened) => opened,
            Err(error) => return Ok(Err(error)),
        };
        while self.settings.is_none() || !self.is_ended() {
            let follower = self.follower.get_or_insert_with(|| Follower::new(first));
            let Batch { entries, next, end } = match follower.next(log.as_ref(), READ_TIMEOUT).await {
                Ok(batch) => batch,
                Err(error) => return Ok(Err(error)),
            };
            for stored in entries {
                self.observe(stored.entry).await?;
            }
            if let Some(settings) = self.settings.as_ref()
                && (end.is_some_and(|end| next >= end) || self.is_ended())
            {
                self.update(|progress| {
                    progress.classes.replace(settings.classes.keys().cloned().collect()).is_none()
                });
            }
        }
        if let Some(follower) = &mut self.follower {
            follower.close();
        }
        Ok(Ok(()))
    }

    fn is_ended(&self) -> bool {
        self.unpacked.as_ref().is_some_and(|unpacked| unpacked.end.is_some())
    }

    /// Any frame but the next one is a duplicate, or is from an export that was abandoned.
    async fn observe(&mut self, Entry { position, body, .. }: Entry) -> Result<(), Error> {
        let record = match body {
            Body::Command(record) if record.is_import() && !self.is_ended() => record,
            Body::Control(Control::Settings(settings)) => {
                let first = self.settings.get_or_insert_with(|| settings.clone());
                let added = settings.classes.into_keys().find(|class| !first.classes.contains_key(class));
                let level = first.level();
                self.update(|progress| {
                    progress.level = level;
                    progress.added_class = added;
                    true
                });
                return Ok(());
            }
            body if matches!(Note::of_any_class(&body), Some(Note { content: Content::History(_), .. })) => {
                self.update(|progress| !std::mem::replace(&mut progress.has_history, true));
                return Ok(());
            }
            _ => return Ok(()),
        };
        self.frames.push(position);
        if let Some(unpacked) = &mut self.unpacked
            && let Some(frame) = self.shared.verified.check(unpacked.chain, record.payload.clone()).await?
        {
            unpacked.add(&frame, position).await?;
        } else if !self.start_export(&record.payload)? {
            return Ok(());
        }
        self.update(|progress| {
            progress.export = self.unpacked.as_ref().map(|unpacked| (unpacked.id, unpacked.frames));
            progress.writer = record.source.map(|writer| (writer, Instant::now()));
            progress.is_ended = self.is_ended();
            true
        });
        Ok(())
    }

    /// Starts over if `record` is the header of another export, and returns whether it is.
    fn start_export(&mut self, record: &Bytes) -> Result<bool, Error> {
        let mut id = Chain::new();
        let Some(frame) = id.accept(record).filter(|frame| frame.kind == Kind::Header) else {
            return Ok(false);
        };
        if self.unpacked.as_ref().is_some_and(|unpacked| unpacked.id == id) {
            return Ok(false);
        }
        let header: Header = frame.json()?;
        header.validate()?;
        self.unpacked = Some(Unpacked::new(id, header, self.shared.target.snapshots.staging()?.create()?));
        Ok(true)
    }

    fn update(&self, change: impl FnOnce(&mut Progress) -> bool) {
        self.shared.state.send_if_modified(|state| {
            if let State::Scanning(progress) = state { change(progress) } else { false }
        });
    }
}
