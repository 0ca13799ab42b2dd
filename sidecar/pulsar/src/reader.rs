//! Reads a log in order and assigns the positions.

mod counter;

use futures::FutureExt;

use crate::error::Error;
use crate::message::{LogMessage, MessageId};
use crate::subscription::{Start, Subscription};
use crate::topic::LogTopic;
use counter::Step;
pub(crate) use counter::{Counter, Cursor};

/// Size limits of one batch.
const BATCH_MESSAGES: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// Returns every message of a log exactly once and in order, across reconnects.
#[derive(Debug)]
pub struct LogReader {
    topic: LogTopic,
    subscription: Option<Subscription>,
    counter: Counter,
}

impl LogReader {
    /// A reader whose first message has position `from`. It counts from `cursor`, which must not be after that.
    pub(crate) fn new(topic: LogTopic, cursor: Cursor, from: u64) -> Self {
        Self { topic, subscription: None, counter: Counter::new(cursor, from) }
    }

    /// Waits for the next entries and returns their messages. The result is empty if they are all before the
    /// reader's start. Cancel safe.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or was replaced. The next call reconnects.
    pub async fn next(&mut self) -> Result<Vec<LogMessage>, Error> {
        let mut messages = Vec::new();
        self.advance(&mut messages).await?;
        let mut bytes: usize = messages.iter().map(LogMessage::size).sum();
        for _ in 1..BATCH_MESSAGES {
            let before = messages.len();
            // An error is reported by the next call, if it persists.
            if bytes >= BATCH_BYTES
                || self.subscription.is_none()
                || !matches!(self.advance(&mut messages).now_or_never(), Some(Ok(())))
            {
                break;
            }
            bytes += messages.iter().skip(before).map(LogMessage::size).sum::<usize>();
        }
        Ok(messages)
    }

    /// The number of messages that were counted, including those before the reader's start.
    #[must_use]
    pub fn counted(&self) -> u64 {
        self.counter.counted()
    }

    /// Whether everything up to and including this entry was counted.
    #[must_use]
    pub fn has_read(&self, id: MessageId) -> bool {
        self.counter.has_read(id)
    }

    pub(crate) fn counter(&self) -> &Counter {
        &self.counter
    }

    /// Handles one delivery.
    async fn advance(&mut self, messages: &mut Vec<LogMessage>) -> Result<(), Error> {
        let LogTopic { connection, name, .. } = &self.topic;
        let subscription = match &mut self.subscription {
            Some(subscription) => subscription,
            None => {
                let start = Start::At(self.counter.restart());
                self.subscription.insert(Subscription::open(connection, name, start).await?)
            }
        };
        let step = subscription.next().await.map(|delivery| self.counter.count(delivery, messages));
        if step != Ok(Step::Continue) {
            self.subscription = None;
        }
        match step? {
            Step::Continue | Step::Resubscribe => Ok(()),
            Step::Replaced => Err(Error::Replaced(name.clone())),
        }
    }
}
