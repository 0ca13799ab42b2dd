//! Tails partition 0 of many topics with one client. Best effort: records may be missed.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::Offset;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::time::Instant;

use crate::client;
use crate::connection::Connection;
use crate::connection_failure::is_principal_change;
use crate::consumer::{Consumer, partition_list};
use crate::damage::is_damaged_batch;
use crate::error::{Error, Result};
use crate::native::Event;
use crate::record::Record;

/// Where to start reading a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At the end, so that only new records are read.
    End,
    /// This many records before the end.
    Tail(u32),
    /// At the first record that is no older than this.
    Ago(Duration),
}

/// A record or per-topic error from a [`MultiReader`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicEvent {
    Record {
        topic: String,
        record: Record,
    },
    /// The topic cannot be read, for example because it is missing. It stays assigned and resumes
    /// automatically.
    Failed {
        topic: String,
        error: Error,
    },
}

/// Timeout for looking up an offset by timestamp.
const OFFSET_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// A consumer of many topics. If a topic is trimmed past the read position or recreated, reading resumes at
/// its end. So it does after a damaged record batch, which is reported as [`TopicEvent::Failed`].
pub struct MultiReader {
    consumer: Consumer,
    topics: Mutex<HashMap<String, State>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Read,
    /// Unassigned at this time. Before 2.16, librdkafka aborts the process if asked to stop a partition that
    /// is already stopping (librdkafka issue 5573). It does not signal completion, so reassignment waits for
    /// [`REASSIGN_DELAY`].
    Removed(Instant),
}

/// Delay before a removed topic may be assigned again. Stopping normally takes milliseconds.
const REASSIGN_DELAY: Duration = Duration::from_secs(1);

impl MultiReader {
    /// Creates the reader. It connects in the background, so this succeeds while brokers are down.
    ///
    /// `group` is sent to Kafka but never joined or committed to. At most `queue_kbytes` KiB are prefetched
    /// per topic.
    pub fn open(connection: &Connection, group: &str, queue_kbytes: u32) -> Result<Self> {
        let config = client::multi_reader(connection, group, queue_kbytes)?;
        let consumer = Consumer::open(connection, &config)?;
        let reader = Self { consumer, topics: Mutex::default() };
        // librdkafka accepts incremental assignments only after an initial assignment.
        reader
            .consumer
            .client()
            .assign(&rdkafka::TopicPartitionList::new())
            .map_err(|error| client::creation_error(connection, &error))?;
        Ok(reader)
    }

    /// Starts reading `topic`. If it is already assigned, seeks to `start`.
    pub async fn add(&self, topic: &str, start: Start) -> Result<()> {
        let attempt = self.consumer.attempt(format!("read topic {topic}"), topic, OFFSET_LOOKUP_TIMEOUT);
        let offset = match start {
            Start::End => Offset::End,
            Start::Tail(records) => Offset::OffsetTail(i64::from(records)),
            Start::Ago(ago) => self.offset_of(topic, ago).await?,
        };
        let failed = |error: KafkaError| attempt.error(Code::Fail, error.to_string());
        loop {
            let removed = {
                let mut topics = self.topics.lock();
                match topics.get(topic).copied() {
                    Some(State::Removed(at)) if at.elapsed() < REASSIGN_DELAY => at,
                    Some(State::Read) => {
                        return self.consumer.seek(topic, offset).map_err(failed);
                    }
                    Some(State::Removed(_)) | None => {
                        partition_list(topic, offset)
                            .and_then(|list| self.consumer.client().incremental_assign(&list))
                            .map_err(failed)?;
                        topics.insert(topic.to_owned(), State::Read);
                        return Ok(());
                    }
                }
            };
            tokio::time::sleep_until(removed + REASSIGN_DELAY).await;
        }
    }

    /// Stops reading `topic`.
    pub fn remove(&self, topic: &str) -> Result<()> {
        let attempt =
            self.consumer.attempt(format!("stop reading topic {topic}"), topic, OFFSET_LOOKUP_TIMEOUT);
        let mut topics = self.topics.lock();
        topics.retain(|_, state| !matches!(state, State::Removed(at) if at.elapsed() >= REASSIGN_DELAY));
        if topics.get(topic) == Some(&State::Read) {
            partition_list(topic, Offset::Invalid)
                .and_then(|list| self.consumer.client().incremental_unassign(&list))
                .map_err(|error| attempt.error(Code::Fail, error.to_string()))?;
            topics.insert(topic.to_owned(), State::Removed(Instant::now()));
        }
        Ok(())
    }

    /// Returns up to `max` events, waiting up to `wait` for the first. Cancel-safe.
    ///
    /// `Unreachable` means that all brokers are down. The reader reconnects automatically, so call again.
    pub async fn next(&self, max: usize, wait: Duration) -> Result<Vec<TopicEvent>> {
        let deadline = Instant::now() + wait;
        loop {
            let events = self.drain(max.max(1))?;
            if !events.is_empty() || !self.consumer.wait_for_event(deadline).await {
                return Ok(events);
            }
        }
    }

    fn drain(&self, max: usize) -> Result<Vec<TopicEvent>> {
        let mut events = Vec::new();
        while events.len() < max {
            let Some(event) = self.consumer.poll() else { break };
            match event {
                Event::Record { topic, record } => events.push(TopicEvent::Record { topic, record }),
                Event::Failed { topic: Some(topic), error } if is_damaged_batch(&error) => {
                    let error = self.skip_damage(&topic, &error.detail);
                    events.push(TopicEvent::Failed { topic, error });
                }
                Event::Failed { topic: Some(topic), error } => {
                    let attempt =
                        self.consumer.attempt(format!("read topic {topic}"), &topic, OFFSET_LOOKUP_TIMEOUT);
                    let error = attempt.error(error.code, error.detail);
                    events.push(TopicEvent::Failed { topic, error });
                }
                Event::Failed { topic: None, error } => match error.code {
                    Code::AllBrokersDown | Code::Authentication | Code::SSL
                        if events.is_empty() && !is_principal_change(&error.detail) =>
                    {
                        let attempt = self.consumer.attempt("read".into(), "", OFFSET_LOOKUP_TIMEOUT);
                        return Err(self.consumer.failed(&attempt, error.code, &error.detail));
                    }
                    code => tracing::debug!(?code, detail = error.detail, "non-fatal librdkafka error"),
                },
                Event::End { .. } | Event::Committed(_) | Event::Log { .. } | Event::Other => (),
            }
        }
        Ok(events)
    }

    /// Moves to the end of a topic that has a damaged batch, and returns the error to report.
    fn skip_damage(&self, topic: &str, detail: &str) -> Error {
        tracing::warn!(topic, detail, "skipping a damaged record batch; check the broker's disk");
        let topics = self.topics.lock();
        if topics.get(topic) == Some(&State::Read)
            && let Err(error) = self.consumer.seek(topic, Offset::End)
        {
            tracing::warn!(topic, %error, "cannot move past a damaged record batch");
        }
        Error::Failed {
            attempt: format!("read topic {topic}"),
            detail: format!(
                "the broker has a damaged record batch ({detail}). Reading resumes at the topic's end"
            ),
        }
    }

    async fn offset_of(&self, topic: &str, ago: Duration) -> Result<Offset> {
        let attempt =
            self.consumer.attempt(format!("find the start of topic {topic}"), topic, OFFSET_LOOKUP_TIMEOUT);
        let timestamp = std::time::SystemTime::now() - ago;
        let timestamp = timestamp.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_millis();
        let timestamp = i64::try_from(timestamp).unwrap_or(i64::MAX);
        let client = self.consumer.client().clone();
        let name = topic.to_owned();
        let response = tokio::task::spawn_blocking(move || {
            let found = client.offsets_for_times(
                partition_list(&name, Offset::Offset(timestamp))?,
                OFFSET_LOOKUP_TIMEOUT,
            )?;
            let offset = found.elements().first().map(|element| (element.error(), element.offset()));
            match offset {
                Some((Ok(()), offset)) => Ok(offset),
                Some((Err(error), _)) => Err(error),
                None => Ok(Offset::End),
            }
        })
        .await;
        match response {
            Ok(Ok(offset)) => Ok(offset),
            Ok(Err(error)) => {
                let code = error.rdkafka_error_code().unwrap_or(Code::Fail);
                Err(self.consumer.failed(&attempt, code, &error.to_string()))
            }
            Err(error) => Err(attempt.error(Code::Fail, error.to_string())),
        }
    }
}
