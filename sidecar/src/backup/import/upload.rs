//! Verifies an export and appends its frames to the log. Frames that the log already has are left out, so an
//! interrupted import resumes, and agents that import the same export together do not store it twice.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::attributes::TYPE_IMPORT;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use futures::stream::BoxStream;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::adapt::{check_fit, renames_by_initial_classes};
use super::state::{Progress, Shared, State};
use super::verified;
use crate::backup::error::{Error, blocking};
use crate::backup::format::classes::Classes;
use crate::backup::format::frame::{Chain, Frame, FrameReader};
use crate::backup::format::summary::Summary;
use crate::backup::format::verify::{read_header, verify_rest};
use crate::backup::pipe::StreamReader;
use crate::log::{Log, NewEntry};
use crate::util::ambient::random_id;
use crate::util::task;

/// How long the scan of the log may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to leave the next frame to another writer that has just appended one.
const YIELD_DELAY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many frames may be appended before this agent has read them back.
const MAX_AHEAD: u64 = verified::MAX_FRAMES as u64;

pub(super) async fn run(
    shared: Arc<Shared>,
    export: BoxStream<'static, io::Result<Bytes>>,
) -> Result<Summary, Error> {
    let (_, first_position) = shared.own_log()?;
    shared.need();
    blocking(move || {
        let runtime = Handle::current();
        let mut frames = FrameReader::open(StreamReader::new(export))?;
        let (header, first) = read_header(&mut frames)?;
        let writer = format!("/decree/import/{}/{}", shared.target.agent, random_id().simple());
        let mut upload = Upload {
            shared: &shared,
            id: frames.chain(),
            writer,
            sent: 0,
            is_started: false,
            appending: None,
        };
        let progress = runtime.block_on(upload.wait(|progress| progress.classes.is_some()))?;
        let is_old =
            progress.as_ref().is_some_and(|progress| renames_by_initial_classes(&header, progress.level));
        let engine_classes = progress.map(own_classes).transpose()?;
        let snapshots = shared.target.snapshots.settings();
        let sources = snapshots.as_ref().map(|settings| &settings.configured.sources);
        let check = |exported: &Classes, added: &[String]| {
            let Some(classes) = &engine_classes else { return Ok(()) };
            check_fit(&header, exported, added, first_position, classes, sources)
        };
        // Refuse early, unless the entries may still add a class that the engine has.
        let initial = Classes::at_start(&header);
        if header.history().is_none()
            || engine_classes.iter().flatten().all(|class| initial.current.contains(class))
        {
            check(&initial, &[])?;
        }
        runtime.block_on(upload.append(&first))?;
        let mut added: Vec<String> = Vec::new();
        let find_added = |entry: Entry| {
            if let Body::Control(Control::Settings(settings)) = entry.body {
                added = settings
                    .classes_starting_now()
                    .filter(|class| !initial.current.contains(class))
                    .cloned()
                    .collect();
            }
        };
        let verified =
            verify_rest(frames, &header, |frame| runtime.block_on(upload.append(frame)), find_added);
        // Even after an error, so that no frame arrives in the middle of the next upload.
        let flushed = runtime.block_on(upload.flush());
        let (summary, last) = verified?;
        flushed?;
        let exported = summary.final_classes();
        check(&exported, &added)?;
        if let Some(classes) = &engine_classes {
            summary.check_revisions(classes, shared.accepted_replay())?;
        }
        if is_old
            && engine_classes.iter().any(|classes| initial.renamed(classes) != exported.renamed(classes))
        {
            let why = "the classes change within the export; export again with this version of Decree";
            return Err(Error::Refused(why.into()));
        }
        runtime.block_on(upload.append(&last))?;
        runtime.block_on(upload.flush())?;
        runtime.block_on(upload.wait(|_| false))?;
        Ok(summary)
    })
    .await
}

/// The classes of a log without a complete import. Fails if it must not get one.
fn own_classes(Progress { classes, added_class, has_history, .. }: Progress) -> Result<Vec<String>, Error> {
    let why = match added_class {
        _ if has_history => "the log has the commands of an earlier engine".to_owned(),
        Some(class) => format!("the engine was created without class {class}"),
        None => return Ok(classes.unwrap_or_default()),
    };
    Err(Error::Refused(format!("{why}; import into a new engine with another name")))
}

struct Upload<'a> {
    shared: &'a Shared,
    id: Chain,
    /// Unique to this upload.
    writer: String,
    /// The number of frames that have been appended or left out.
    sent: u64,
    /// Whether the log has shown this export's header.
    is_started: bool,
    /// Appends the last frame while the next one is verified. A second task could reorder them.
    appending: Option<JoinHandle<Result<(), Error>>>,
}

impl Upload<'_> {
    /// Waits until `is_ready` holds. Returns `None` if the log has all of this export by then.
    async fn wait(&mut self, is_ready: impl Fn(&Progress) -> bool) -> Result<Option<Progress>, Error> {
        let mut states = self.shared.state.subscribe();
        let mut changed = Instant::now();
        loop {
            let state = states.borrow_and_update().clone();
            let progress = match state {
                State::Complete(content) if content.id == self.id => return Ok(None),
                State::Complete(_) => return Err(already_imported()),
                State::Trimmed => {
                    let why = "the engine has completed its import and has commands of its own; import into a new engine";
                    return Err(Error::Refused(why.into()));
                }
                State::Unneeded => Progress::default(),
                State::Scanning(progress) => progress,
            };
            let is_own = progress.export.is_some_and(|(id, _)| id == self.id);
            // Before the scan has reached the log's end, it may show an export that was abandoned.
            let is_current = progress.classes.is_some();
            match (progress.is_ended, is_own) {
                (true, true) => return Ok(None),
                (true, false) => return Err(already_imported()),
                (false, false) if self.is_started && is_current => {
                    return Err(Error::Refused("the import of another export has replaced this one".into()));
                }
                (false, _) => self.is_started |= is_own && is_current,
            }
            if is_ready(&progress) {
                return Ok(Some(progress));
            }
            if timeout(POLL_INTERVAL, states.changed()).await.is_ok() {
                changed = Instant::now();
            }
            if let Some(failure) = self.shared.failure()
                && !is_current
                && changed.elapsed() > YIELD_DELAY
            {
                return Err(Error::Unavailable(failure));
            }
            if changed.elapsed() > STALL_TIMEOUT {
                return Err(Error::Unavailable(format!(
                    "the log has made no progress for {STALL_TIMEOUT:?}"
                )));
            }
        }
    }

    /// Waits for the append that is in flight, if any.
    async fn flush(&mut self) -> Result<(), Error> {
        let Some(appending) = self.appending.take() else { return Ok(()) };
        appending.await.map_err(|error| Error::Unavailable(error.to_string()))?
    }

    /// Starts appending a frame, once the one before it is in the log.
    async fn append(&mut self, frame: &Frame) -> Result<(), Error> {
        self.flush().await?;
        let id = self.id;
        let index = self.sent;
        let own_writer = self.writer.clone();
        self.sent += 1;
        let stored = |progress: &Progress| {
            progress.export.filter(|(other, _)| *other == id).map_or(0, |(_, frames)| frames)
        };
        let is_turn = |progress: &Progress| {
            let is_taken = progress
                .writer
                .as_ref()
                .is_some_and(|(writer, at)| *writer != own_writer && at.elapsed() < YIELD_DELAY);
            stored(progress) > index
                || stored(progress) + MAX_AHEAD > index && (!is_taken || stored(progress) == 0)
        };
        if self.wait(is_turn).await?.is_none_or(|progress| stored(&progress) > index) {
            return Ok(());
        }
        let record = NewEntry::Command(Command {
            id: Some(index.to_string()),
            source: Some(own_writer),
            kind: Some(TYPE_IMPORT.into()),
            content_type: Some("application/octet-stream".into()),
            payload: frame.bytes.clone(),
            ..Command::default()
        });
        let (log, _) = self.shared.own_log()?;
        self.shared.verified.push(frame.clone());
        self.appending = Some(task::spawn(append_with_retries(Arc::clone(log), record)));
        Ok(())
    }
}

async fn append_with_retries(log: Arc<dyn Log>, record: NewEntry) -> Result<(), Error> {
    let started = Instant::now();
    loop {
        // A duplicate is harmless.
        match log.append(&record).await {
            Ok(_) => return Ok(()),
            Err(error) if error.retryable() && started.elapsed() < STALL_TIMEOUT => {
                sleep(POLL_INTERVAL).await
            }
            Err(error) => {
                return Err(Error::Unavailable(format!("cannot append the export to the log: {error}")));
            }
        }
    }
}

fn already_imported() -> Error {
    Error::Refused(
        "the engine has already imported another export, and may have commands; import into a new engine"
            .into(),
    )
}
