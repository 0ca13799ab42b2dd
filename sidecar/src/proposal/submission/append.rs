//! Appends a command to the log, and retries while the result is unknown.

use std::sync::atomic::Ordering;
use std::time::Duration;

use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;
use tokio::time::{Instant, sleep, timeout_at};

use super::Submission;
use crate::log::{self, NewEntry};
use crate::proposal::error::Error;
use crate::proposal::pending::PendingKey;
use crate::proposal::queue::Stage;
use crate::proposal::{MAX_PAYLOAD, Proposer, spans};

/// Delay before retrying an append whose result is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a command waits for space in the log's queue, which a few large ones can fill.
const SPACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a command above the default size limit, which waits behind others of its size.
const LARGE_SPACE_TIMEOUT: Duration = Duration::from_secs(20);

impl Submission<'_> {
    /// Returns the command's position, and whether the append was retried.
    pub(super) async fn append(
        &mut self,
        mut command: Command,
        identity: &Identity,
        key: PendingKey,
    ) -> Result<(Position, bool), Error> {
        if let Some(class) = &self.proposer.class {
            command.set_proposing_class(class.clone());
        }
        let span = self.span.and_then(|span| spans::start_append(span, &mut command));
        if let Some(ticket) = &mut self.ticket {
            ticket.advance(Stage::Appending);
        }
        let appended = self.proposer.append_until(command, identity, key, self.deadline.instant()).await;
        if let Some(span) = span {
            spans::end_append(span, appended.as_ref().map(|(position, _)| *position));
        }
        if let (Some(ticket), Ok((position, _))) = (&mut self.ticket, &appended) {
            ticket.advance(Stage::Ordered(*position));
        }
        appended
    }
}

impl Proposer {
    /// The backend may fail before it acknowledges an append. Retrying is safe because entries with the same
    /// identity are deduplicated, so this retries until the deadline without involving the client.
    async fn append_until(
        &self,
        command: Command,
        identity: &Identity,
        key: PendingKey,
        deadline: Instant,
    ) -> Result<(Position, bool), Error> {
        let not_ordered = |why: String| Error::NotOrdered { id: identity.id.clone(), why };
        let space_timeout =
            if command.payload.len() > MAX_PAYLOAD { LARGE_SPACE_TIMEOUT } else { SPACE_TIMEOUT };
        let entry = NewEntry::Command(command);
        let reached = self.next();
        // Set if an earlier attempt may have been committed.
        let mut unknown_result = None;
        let space_deadline = deadline.min(Instant::now() + space_timeout);
        loop {
            match timeout_at(deadline, self.log.append(&entry)).await {
                // Kafka producers address topics by name, so a recreated topic returns positions that were
                // already processed.
                Ok(Ok(position)) if position < reached => {
                    return Err(not_ordered(format!(
                        "the log was replaced: it assigned position {position}, but this agent has already \
                         reached {reached}"
                    )));
                }
                Ok(Ok(position)) => {
                    self.pending.insert(key, position, self.next());
                    self.own_commands.record(position);
                    if let Some(acknowledgments) = &self.acknowledgments {
                        acknowledgments.record_proposal(position);
                    }
                    self.appended_end.store(position.0 + 1, Ordering::Relaxed);
                    return Ok((position, unknown_result.is_some()));
                }
                Ok(Err(log::Error::Unknown(why))) => {
                    if !self.wait_before_retry(deadline).await {
                        return Err(not_ordered(why));
                    }
                    unknown_result = Some(why);
                }
                Ok(Err(log::Error::Full)) if unknown_result.is_none() => {
                    if !self.wait_before_retry(space_deadline).await {
                        return Err(append_error(identity, log::Error::Full));
                    }
                }
                // This attempt failed, but an earlier one may still have been committed.
                Ok(Err(error)) if unknown_result.is_some() => return Err(not_ordered(error.to_string())),
                Ok(Err(error)) => return Err(append_error(identity, error)),
                Err(_) => {
                    return Err(not_ordered(unknown_result.unwrap_or_else(|| "the append timed out".into())));
                }
            }
        }
    }

    /// Waits for the retry delay. Returns `false` if the deadline passes or shutdown cancels the wait.
    async fn wait_before_retry(&self, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            () = self.cancel_waits.cancelled() => false,
            paused = timeout_at(deadline, sleep(RETRY_DELAY)) => paused.is_ok(),
        }
    }
}

/// Maps the error of an append that the log definitely rejected.
fn append_error(identity: &Identity, error: log::Error) -> Error {
    match error {
        log::Error::TooLarge(why) => Error::TooLarge(why),
        log::Error::Full => Error::Busy { what: "the log's queue is full" },
        source => Error::Log { id: identity.id.clone(), source },
    }
}
