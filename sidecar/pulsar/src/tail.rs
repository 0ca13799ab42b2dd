//! Follows the end of a log, to learn its head and the positions of new messages. Also maintains the index.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::client::TIMEOUT;
use crate::error::Error;
use crate::index::Index;
use crate::message::{LogMessage, MessageId};
use crate::probe;
use crate::reader::{Counter, Cursor, LogReader};
use crate::topic::LogTopic;

/// The number of entries whose positions are remembered. It bounds how late an append may ask for its own.
const RECENT_ENTRIES: usize = 8192;
const MAX_PROBES: usize = 64;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A cursor is stored when a reader would otherwise have to skip this many messages or bytes.
const INDEX_MESSAGES: u64 = 4096;
const INDEX_BYTES: usize = 16 << 20;
/// Minimum interval between checks whether a cursor is due. Each tail adds up to as much again, so that usually only
/// one of them stores it.
const INDEX_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Progress {
    counter: Counter,
    recent: VecDeque<Cursor>,
    /// The total size of the messages that were read.
    bytes: usize,
    /// Why the log cannot be read at the moment.
    error: Option<Error>,
}

/// The end of one log. It reads in the background until it is dropped.
#[derive(Debug)]
pub struct Tail {
    topic: LogTopic,
    progress: watch::Receiver<Progress>,
    index: watch::Receiver<Index>,
    probes: mpsc::Sender<probe::Request>,
    _tasks: [AbortOnDropHandle<Infallible>; 3],
}

impl Tail {
    /// Starts following the log from its last indexed position.
    ///
    /// # Errors
    /// Fails if the index cannot be read.
    pub async fn start(topic: LogTopic) -> Result<Self, Error> {
        let index = Index::load(topic.clone()).await?;
        let reader = index.reader(index.cursor(u64::MAX).position);
        let progress =
            Progress { counter: *reader.counter(), recent: VecDeque::new(), bytes: 0, error: None };
        let (progress_sender, progress) = watch::channel(progress);
        let (index_sender, index) = watch::channel(index);
        let (probes, requests) = mpsc::channel(MAX_PROBES);
        let tasks = [
            tokio::spawn(probe::serve(topic.clone(), requests)),
            tokio::spawn(read_log(reader, progress_sender)),
            tokio::spawn(maintain_index(index_sender, progress.clone())),
        ];
        Ok(Self { topic, progress, index, probes, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// The next position as far as it is known. `None` until the tail has first caught up.
    pub fn end(&self) -> Option<u64> {
        let counter = self.progress.borrow().counter;
        counter.has_read(self.topic.last).then(|| counter.counted())
    }

    /// The next position. Every message that was stored before the call is below it.
    ///
    /// # Errors
    /// Fails if the log cannot be read or was replaced.
    pub async fn head(&self) -> Result<u64, Error> {
        self.wait_for(self.topic.refresh().await?.last).await?;
        Ok(self.progress.borrow().counter.counted())
    }

    /// Like [`Self::head`], with one round trip if it is called often.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub async fn probed_head(&self) -> Result<u64, Error> {
        let busy = || Error::Unreachable(format!("topic {}: too many requests for its end", self.topic.name));
        let (request, last) = oneshot::channel();
        self.probes.try_send(request).map_err(|_| busy())?;
        self.wait_for(last.await.map_err(|_| busy())??).await?;
        Ok(self.progress.borrow().counter.counted())
    }

    /// The position of a message that was just stored.
    ///
    /// # Errors
    /// Fails if the message is not read in time, or is not among the recent ones of this log.
    pub async fn position_of(&self, id: MessageId) -> Result<u64, Error> {
        self.wait_for(id).await?;
        let recent = &self.progress.borrow().recent;
        let found = recent.binary_search_by_key(&id, |cursor| cursor.id).ok().and_then(|at| recent.get(at));
        let unknown =
            || Error::Unreachable(format!("topic {}: the message's position is not known", self.topic.name));
        found.map(|cursor| cursor.position).ok_or_else(unknown)
    }

    /// Returns a reader whose first message has position `from`.
    pub fn reader(&self, from: u64) -> LogReader {
        let recent =
            self.progress.borrow().recent.iter().rev().find(|cursor| cursor.position <= from).copied();
        let cursor = recent.unwrap_or_else(|| self.index.borrow().cursor(from));
        LogReader::new(self.topic.clone(), cursor, from)
    }

    async fn wait_for(&self, id: MessageId) -> Result<(), Error> {
        let mut progress = self.progress.clone();
        if timeout(TIMEOUT, progress.wait_for(|progress| progress.counter.has_read(id)))
            .await
            .is_ok_and(|read| read.is_ok())
        {
            return Ok(());
        }
        let behind =
            || Error::Unreachable(format!("topic {}: its end was not read in time", self.topic.name));
        Err(self.progress.borrow().error.clone().unwrap_or_else(behind))
    }
}

async fn read_log(mut reader: LogReader, progress: watch::Sender<Progress>) -> Infallible {
    loop {
        match reader.next().await {
            Ok(messages) => progress.send_modify(|progress| {
                progress.counter = *reader.counter();
                progress.error = None;
                progress.bytes = progress.bytes.wrapping_add(messages.iter().map(LogMessage::size).sum());
                for LogMessage { starts, position, .. } in messages {
                    let Some(id) = starts else { continue };
                    if progress.recent.len() == RECENT_ENTRIES {
                        progress.recent.pop_front();
                    }
                    progress.recent.push_back(Cursor { id, position });
                }
            }),
            Err(error) => {
                tracing::debug!(%error, "cannot follow the log");
                progress.send_modify(|progress| progress.error = Some(error));
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn maintain_index(shared: watch::Sender<Index>, progress: watch::Receiver<Progress>) -> Infallible {
    let mut bytes_at_last_cursor = 0;
    let [.., random] = uuid::Uuid::now_v7().into_bytes();
    loop {
        sleep(INDEX_INTERVAL + INDEX_INTERVAL * u32::from(random) / 256).await;
        let (cursor, bytes) = {
            let progress = progress.borrow();
            (progress.counter.cursor(), progress.bytes)
        };
        let last = shared.borrow().cursor(u64::MAX);
        if cursor.position < last.position + INDEX_MESSAGES
            && bytes.wrapping_sub(bytes_at_last_cursor) < INDEX_BYTES
        {
            continue;
        }
        let mut index = shared.borrow().clone();
        let stored = async {
            index.update().await?;
            if index.cursor(u64::MAX) == last { index.store(cursor).await } else { Ok(()) }
        };
        match stored.await {
            Ok(()) => bytes_at_last_cursor = bytes,
            Err(error) => {
                tracing::warn!(%error, "cannot update the log's index; new agents will start more slowly")
            }
        }
        shared.send_replace(index);
    }
}
