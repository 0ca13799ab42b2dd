//! Agrees through the log on where to stop reading a response that does not end.
//!
//! A server may cancel its handler when the stream closes, so every replica and every replay must close it after the
//! same event. A replica that reaches a limit appends a note, and the first one wins. The note lies ahead of the
//! command in delivery, so it is found with a second reader.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::document::extensions::StreamLimits;
use decree_wire::position::Position;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::app::http::stream::StreamArbiter;
use crate::calls::Calls;
use crate::log::note::{Content, Note, StreamStop};
use crate::log::{self, Log};

const READ_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// One agent's part in stopping streams.
#[derive(Debug)]
pub(crate) struct Streams {
    log: Arc<dyn Log>,
    agent: String,
    class: String,
    limits: watch::Receiver<StreamLimits>,
    calls: Arc<Calls>,
    current: Mutex<Current>,
}

#[derive(Debug, Default)]
struct Current {
    /// Set during a restore, to what the snapshot says about the command in delivery.
    from_snapshot: Option<Option<StreamStop>>,
    /// The last stream that had a stop, and the number of events that were read.
    ended: Option<(Position, StreamStop, u64)>,
}

impl Streams {
    pub(crate) fn new(
        log: Arc<dyn Log>,
        (agent, class): (String, String),
        limits: watch::Receiver<StreamLimits>,
        calls: Arc<Calls>,
    ) -> Self {
        Self { log, agent, class, limits, calls, current: Mutex::default() }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock()
    }

    /// Makes the next deliveries stop at `stop`, because their part of the log may be gone.
    pub(super) fn follow_snapshot(&self, stop: Option<StreamStop>) {
        self.current().from_snapshot = Some(stop);
    }

    pub(super) fn follow_log(&self) {
        self.current().from_snapshot = None;
    }

    /// The stop of the response to the command at `position`, if it had one, and the number of events that were read.
    pub(super) fn take_ended(&self, position: Position) -> Option<(Position, StreamStop, u64)> {
        self.current().ended.take().filter(|(at, ..)| *at == position)
    }
}

#[async_trait]
impl StreamArbiter for Streams {
    fn limits(&self) -> StreamLimits {
        *self.limits.borrow()
    }

    fn last_wait(&self) -> Option<Instant> {
        self.calls.last_wait()
    }

    async fn decision(&self, position: Position) -> Option<StreamStop> {
        let from_snapshot = self.current().from_snapshot;
        match from_snapshot {
            Some(stop) => stop,
            None => find_stop(&*self.log, &self.class, position).await,
        }
    }

    async fn propose(&self, position: Position, stop: StreamStop) {
        let content = Content::StreamStop { position, stop };
        let entry = Note { agent: self.agent.clone(), class: self.class.clone(), content }.entry();
        while let Err(error) = self.log.append(&entry).await {
            tracing::warn!(%error, %position, "cannot record where to stop a streamed response");
            sleep(RETRY_DELAY).await;
        }
    }

    fn ended(&self, position: Position, stop: StreamStop, events: u64) {
        self.current().ended = Some((position, stop, events));
    }
}

/// Waits until the log says where to stop the response to the command at `position`. Returns `None` if a replica has
/// read it to its end, which a history record shows by coming first, or if that part of the log is gone.
pub(super) async fn find_stop(log: &dyn Log, class: &str, position: Position) -> Option<StreamStop> {
    let mut from = position.next();
    loop {
        match scan(log, class, position, &mut from).await {
            Ok(stop) => return stop,
            Err(log::Error::Trimmed { .. }) => return None,
            Err(error) => tracing::debug!(%error, %position, "cannot read ahead in the log"),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn scan(
    log: &dyn Log,
    class: &str,
    command: Position,
    from: &mut Position,
) -> Result<Option<StreamStop>, log::Error> {
    let mut reader = log.read(*from).await?;
    loop {
        let batch = reader.next(READ_TIMEOUT).await?;
        for note in batch.entries.iter().filter_map(|stored| Note::read(&stored.entry.body, class)) {
            match note.content {
                Content::StreamStop { position, stop } if position == command => return Ok(Some(stop)),
                Content::History(record) if record.covers(command) => return Ok(None),
                _ => {}
            }
        }
        *from = batch.next.max(*from);
    }
}
