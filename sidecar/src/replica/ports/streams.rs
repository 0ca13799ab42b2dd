//! Agrees through the log on where to stop reading a response that does not end.
//!
//! A server may cancel its handler when the stream closes, so every replica and every replay must close it after the
//! same event. A replica that reaches a limit appends a note, and the first one wins. The note lies ahead of the
//! command in delivery, so it is found with a second reader.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::document::streams::StreamLimits;
use decree_wire::position::Position;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::calls::RecordedCalls;
use crate::app::http::stream::StreamArbiter;
use crate::log::Log;
use crate::protocol::note::{Content, Note, StreamStop};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// One agent's part in stopping streams.
#[derive(Debug)]
pub(crate) struct Streams {
    log: Arc<dyn Log>,
    agent: String,
    class: String,
    limits: watch::Receiver<StreamLimits>,
    calls: Arc<dyn RecordedCalls>,
    current: Mutex<Current>,
}

#[derive(Debug, Default)]
struct Current {
    /// Set during a restore, to what the snapshot says about the command in delivery.
    from_snapshot: Option<Option<StreamStop>>,
    /// The stop of each stream that had one, and the number of events that were read, until the checkpoint passes it.
    ended: BTreeMap<Position, (StreamStop, u64)>,
}

impl Streams {
    pub(crate) fn new(
        log: Arc<dyn Log>,
        agent: String,
        class: String,
        limits: watch::Receiver<StreamLimits>,
        calls: Arc<dyn RecordedCalls>,
    ) -> Self {
        Self { log, agent, class, limits, calls, current: Mutex::default() }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock()
    }

    /// Makes the next deliveries stop at `stop`, because their part of the log may be gone.
    pub(crate) fn follow_snapshot(&self, stop: Option<StreamStop>) {
        *self.current() = Current { from_snapshot: Some(stop), ..Current::default() };
    }

    pub(crate) fn follow_log(&self) {
        self.current().from_snapshot = None;
    }

    /// The stop of the response to the command at `position`, if it had one, and the number of events that were read.
    pub(crate) fn take_ended(&self, position: Position) -> Option<(Position, StreamStop, u64)> {
        let ended = &mut self.current().ended;
        *ended = ended.split_off(&position);
        ended.remove(&position).map(|(stop, events)| (position, stop, events))
    }
}

#[async_trait]
impl StreamArbiter for Streams {
    fn limits(&self) -> StreamLimits {
        *self.limits.borrow()
    }

    fn last_wait(&self, position: Option<Position>) -> Option<Instant> {
        self.calls.last_wait(position)
    }

    async fn break_recorded_streams(&self, position: Position) -> Infallible {
        self.calls.break_streams(position).await
    }

    async fn decision(&self, position: Position) -> Option<StreamStop> {
        let from_snapshot = self.current().from_snapshot;
        match from_snapshot {
            Some(stop) => stop,
            None => self.calls.records().stream_stop(position).await,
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
        self.current().ended.insert(position, (stop, events));
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;

    use super::*;
    use crate::features::calls::Calls;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;
    use crate::util::buffer::BufferPool;

    #[tokio::test(start_paused = true)]
    async fn streams_that_end_out_of_order_keep_their_own_stops() {
        let log = Arc::new(MemoryLog::new());
        let calls = Calls::new(log.clone(), "a-0".into(), "a".into(), BufferPool::default());
        let streams = Streams::new(
            log.clone(),
            "a-0".into(),
            "a".into(),
            watch::channel(StreamLimits::default()).1,
            calls,
        );
        let command = NewEntry::Command(Command::default());
        let positions = [log.append(&command).await.unwrap(), log.append(&command).await.unwrap()];
        let stop = |position: Position| StreamStop { events: position.0, idle: true };
        for position in positions.into_iter().rev() {
            streams.propose(position, stop(position)).await;
            streams.ended(position, streams.decision(position).await.unwrap(), 7);
        }
        assert_eq!(positions.map(|at| streams.take_ended(at)), positions.map(|at| Some((at, stop(at), 7))));
    }
}
