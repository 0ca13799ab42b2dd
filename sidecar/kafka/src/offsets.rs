//! Admin operations on watermarks, committed offsets, consumer groups and record deletion.

use std::time::Duration;

use rdkafka::admin::AdminOptions;
use rdkafka::consumer::Consumer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use tokio::time::{Instant, timeout, timeout_at};

use crate::PARTITION;
use crate::admin::Admin;
use crate::error::{Error, Result};
use crate::native::{self, NativeError};

/// Errors that mean a group's coordinator is moving or starting.
const COORDINATOR_ERRORS: [Code; 3] =
    [Code::NotCoordinator, Code::CoordinatorNotAvailable, Code::CoordinatorLoadInProgress];
const COORDINATOR_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The timeout that librdkafka gets for a request to a group's coordinator, which is its maximum. The caller applies the
/// real one. If librdkafka 2.12 reaches the coordinator after its own timeout, it uses the freed request and aborts.
const NATIVE_COORDINATOR_TIMEOUT: Duration = Duration::from_secs(3600);
const COORDINATOR_TIMED_OUT: &str = "the group's coordinator did not respond";

/// The offset range of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// The first retained offset.
    pub low: i64,
    /// The next offset, or the start of the oldest open transaction.
    pub high: i64,
}

impl Admin {
    pub async fn watermarks(&self, topic: &str) -> Result<Watermarks> {
        let attempt = self.topic_attempt(format!("list the offsets of topic {topic}"), topic, "DESCRIBE");
        let topic = topic.to_owned();
        let timeout = self.timeout();
        let response =
            self.blocking(attempt, move |client| client.fetch_watermarks(&topic, PARTITION, timeout)).await;
        response.map(|(low, high)| Watermarks { low, high })
    }

    /// Returns the offset that `group` committed, if any.
    pub async fn committed(&self, group: &str, topic: &str) -> Result<Option<i64>> {
        let attempt = self
            .attempt(format!("list the committed offsets of group {group}"), topic)
            .needs("DESCRIBE", &format!("group {group}"));
        let deadline = Instant::now() + self.timeout();
        loop {
            let consumer = self.offsets_client(group)?;
            let request =
                native::committed(consumer.client().client(), group, topic, NATIVE_COORDINATOR_TIMEOUT);
            let response = timeout_at(deadline, consumer.polling(request)).await.unwrap_or_else(|_| {
                // Only closing the client ends the request.
                self.close_offsets_client();
                Err(NativeError { code: Code::OperationTimedOut, detail: COORDINATOR_TIMED_OUT.into() })
            });
            // Forward its logs, which would otherwise accumulate.
            while consumer.poll().is_some() {}
            let moved = response.as_ref().is_err_and(|error| COORDINATOR_ERRORS.contains(&error.code));
            if !moved || Instant::now() + COORDINATOR_RETRY_DELAY >= deadline {
                return self.handle_response(&attempt, response);
            }
            // A new client looks the coordinator up again.
            self.close_offsets_client();
            tokio::time::sleep(COORDINATOR_RETRY_DELAY).await;
        }
    }

    /// Deletes the records before `position` and returns the new low watermark.
    pub async fn trim(&self, topic: &str, position: i64) -> Result<i64> {
        let attempt = self.topic_attempt(format!("trim topic {topic} before {position}"), topic, "DELETE");
        let mut before = TopicPartitionList::new();
        before
            .add_partition_offset(topic, PARTITION, Offset::Offset(position))
            .map_err(|error| attempt.error(Code::InvalidArgument, error.to_string()))?;
        let response = self.rdkafka().delete_records(&before, &self.options()).await;
        let trimmed = self.handle_rdkafka_response(&attempt, response)?;
        let elements = trimmed.elements();
        let element =
            elements.first().ok_or_else(|| attempt.error(Code::Fail, "the response has no result"))?;
        if let Err(error) = element.error() {
            let code = error.rdkafka_error_code().unwrap_or(Code::Fail);
            return Err(self.failed(&attempt, code, &code.to_string()));
        }
        Ok(element.offset().to_raw().unwrap_or(position))
    }

    /// Returns all consumer groups visible to these credentials, including empty ones.
    pub async fn groups(&self) -> Result<Vec<String>> {
        let attempt = self.attempt("list the consumer groups".into(), "");
        let response = native::groups(self.client(), self.timeout()).await;
        self.handle_response(&attempt, response)
    }

    /// Deletes an empty consumer group. Succeeds if the group does not exist.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let attempt =
            self.attempt(format!("delete group {group}"), "").needs("DELETE", &format!("group {group}"));
        let options = AdminOptions::new().request_timeout(Some(NATIVE_COORDINATOR_TIMEOUT));
        let Ok(response) = timeout(self.timeout(), self.rdkafka().delete_groups(&[group], &options)).await
        else {
            return Err(self.failed(&attempt, Code::OperationTimedOut, COORDINATOR_TIMED_OUT));
        };
        match self.handle_rdkafka_response(&attempt, response)?.into_iter().next() {
            Some(Ok(_)) | Some(Err((_, Code::GroupIdNotFound))) => Ok(()),
            Some(Err((_, Code::NonEmptyGroup))) => Err(Error::GroupInUse { group: group.to_owned() }),
            Some(Err((_, code))) => Err(self.failed(&attempt, code, &code.to_string())),
            None => Err(self.failed(&attempt, Code::Fail, "the response has no result")),
        }
    }
}
