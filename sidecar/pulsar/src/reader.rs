//! Reads a log in order and assigns the positions.

mod counter;
mod prefetch;

use futures::FutureExt;

use crate::error::Error;
use crate::message::{LogMessage, MessageId};
use crate::subscription::{Delivery, Start, Subscription};
use crate::topic::LogTopic;
use counter::Step;
pub(crate) use counter::{Counter, Cursor};
use prefetch::Prefetch;

/// Size limits of one batch.
const BATCH_MESSAGES: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// Returns every message of a log exactly once and in order, across reconnects.
#[derive(Debug)]
pub struct LogReader {
    topic: LogTopic,
    subscription: Option<Subscription>,
    counter: Counter,
    prefetch: Prefetch,
}

impl LogReader {
    /// A reader whose first message has position `from`. It counts from `cursor`, which must not be after that.
    pub(crate) fn new(topic: LogTopic, cursor: Cursor, from: u64) -> Self {
        Self { topic, subscription: None, counter: Counter::new(cursor, from), prefetch: Prefetch::default() }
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
    pub fn counted(&self) -> u64 {
        self.counter.counted()
    }

    /// Whether everything up to and including this entry was counted.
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
                let opened = Subscription::with_prefetch(connection, name, start, self.prefetch.messages());
                self.subscription.insert(opened.await?)
            }
        };
        let delivery = subscription.next().await;
        let bytes = delivery.as_ref().map_or(0, Delivery::value_bytes);
        let counted = self.counter.counted();
        let step = delivery.map(|delivery| self.counter.count(delivery, messages));
        // A new subscription repeats the current entry, which must not change the prefetch again.
        let has_new_prefetch = self.counter.counted() > counted && self.prefetch.observe(bytes);
        if step != Ok(Step::Continue) || has_new_prefetch {
            self.subscription = None;
        }
        match step? {
            Step::Continue | Step::Resubscribe => Ok(()),
            Step::Replaced => Err(Error::Replaced(name.clone())),
        }
    }
}
