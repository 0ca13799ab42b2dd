//! Waits until the replica has applied an ordered command, and passes a streamed response on meanwhile.

use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::{Ordered, Submission};
use crate::app::http::live::LiveResponse;
use crate::proposal::deadline::{DEFAULT_WAIT, Deadline};
use crate::proposal::error::Error;
use crate::proposal::queue::Ticket;
use crate::proposal::{ProposalResponse, Proposer, StreamedResponse, Wait, write_gate};
use crate::replica::{self, Resolution};

/// A client that can receive a streamed response.
pub(super) struct Stream {
    client: oneshot::Sender<StreamedResponse>,
    is_duplicate: bool,
}

impl Stream {
    /// For the request that has proposed the command.
    pub(super) fn first(client: oneshot::Sender<StreamedResponse>) -> Self {
        Self { client, is_duplicate: false }
    }
}

impl Submission<'_> {
    /// Waits for as much as the client has asked for. `retry` is the command, if it may join the response to an earlier attempt.
    pub(super) async fn respond(
        &mut self,
        identity: &Identity,
        ordered: Ordered,
        retry: Option<&Command>,
    ) -> Result<ProposalResponse, Error> {
        let mut position = ordered.position();
        let mut duplicate = matches!(ordered, Ordered::Earlier(_));
        if let Wait::Ordered(_) = self.wait {
            return Ok(ProposalResponse { id: identity.id.clone(), position, outcome: None, duplicate });
        }
        let committed = Instant::now();
        let proposer = self.proposer;
        self.proxied.is_retry = duplicate;
        let mut result = None;
        if let Some(command) = retry {
            tokio::select! {
                biased;
                ended = proposer.wait_until_applied(identity, position, self.deadline, None, None) => result = Some(ended),
                original = proposer.live_responses.wait_for_original(identity, command) => {
                    duplicate |= original < position && !ordered.is_own_retry(original);
                    position = original;
                }
            }
        }
        let response = match result {
            Some(result) => result?,
            None => {
                let stream =
                    self.proxied.on_stream.take().map(|client| Stream { client, is_duplicate: duplicate });
                proposer
                    .wait_until_applied(identity, position, self.deadline, stream, self.ticket.as_mut())
                    .await?
            }
        };
        proposer.linger.observe(committed.elapsed());
        // A client that sent the command once must not see `duplicate` because of an internal retry. Retries made
        // here are tracked. The log's client retries silently, which can be inferred only for a generated id, since
        // no other client can use that id.
        let is_internal_retry = !self.has_client_id || ordered.is_own_retry(response.position);
        Ok(ProposalResponse { duplicate: duplicate || response.duplicate && !is_internal_retry, ..response })
    }
}

impl Proposer {
    pub(super) async fn wait_until_applied(
        &self,
        identity: &Identity,
        position: Position,
        deadline: Deadline,
        stream: Option<Stream>,
        ticket: Option<&mut Ticket>,
    ) -> Result<ProposalResponse, Error> {
        let id = identity.id.clone();
        let resolution = tokio::select! {
            biased;
            resolution = self.replica.resolved(position) => resolution,
            () = self.wait_until_timeout(identity, position, deadline, stream, ticket) => {
                return Err(Error::NotApplied { id, position, why: self.waiting_for() });
            }
            () = self.cancel_waits.cancelled() => {
                let why = "this agent is shutting down; use another agent".into();
                return Err(Error::NotApplied { id, position, why });
            }
        };
        let resolution = match resolution {
            Ok(resolution) => resolution,
            // The outcome is unreadable, but the client can still be given the position.
            Err(error) => return Err(Error::NotApplied { id, position, why: error.to_string() }),
        };
        match resolution {
            Resolution::Applied { outcome } => {
                Ok(ProposalResponse { id, position, outcome: Some(outcome), duplicate: false })
            }
            Resolution::Duplicate { of, outcome: Some(outcome) } => {
                Ok(ProposalResponse { id, position: of, outcome: Some(outcome), duplicate: true })
            }
            Resolution::Duplicate { of, outcome: None } => Err(Error::Gone { id, of }),
            Resolution::Forgotten => Err(Error::Gone { id, of: position }),
            Resolution::Reused { of } => Err(Error::Reused { id, of }),
            Resolution::Void(why) if why == replica::READ_ONLY => {
                Err(Error::NotFollowing(write_gate::read_only()))
            }
            Resolution::Void(why) => Err(Error::Void { id, position, why }),
            Resolution::Skipped { of } => Err(Error::Skipped { id, of }),
            Resolution::Passed => {
                // There is no command at the returned position, so the append went to a different log than
                // the replica reads.
                Err(Error::NotOrdered { id, why: format!("there is no command at position {position}") })
            }
            Resolution::Halted(trouble) => Err(Error::NotApplied { id, position, why: trouble.message }),
            Resolution::TooManyWaiters => Err(Error::NotApplied {
                id,
                position,
                why: "too many requests are waiting for an outcome".into(),
            }),
        }
    }

    /// Completes when the client should stop waiting for the outcome. That is at `deadline`, unless a streamed response
    /// begins before it. The client then waits for as long as that delivery attempt can produce the outcome.
    async fn wait_until_timeout(
        &self,
        identity: &Identity,
        position: Position,
        deadline: Deadline,
        stream: Option<Stream>,
        ticket: Option<&mut Ticket>,
    ) {
        let passed = self.deadline_passed(deadline, position);
        let Some(Stream { client, is_duplicate }) = stream else { return passed.await };
        let LiveResponse { head, mut body, max_duration, .. } = tokio::select! {
            biased;
            live = self.live_responses.wait_for(position, identity) => live,
            () = passed => return,
        };
        let head = ProposalResponse {
            id: identity.id.clone(),
            position,
            outcome: Some(head),
            duplicate: is_duplicate,
        };
        // Fails if the client has left.
        let _ = client.send(StreamedResponse { head, body: body.clone() });
        if let Some(ticket) = ticket {
            ticket.begin_response();
        }
        if timeout(max_duration + DEFAULT_WAIT, body.succeeds()).await == Ok(true) {
            sleep(DEFAULT_WAIT).await; // for the outcome to be recorded
        }
    }

    pub(super) async fn deadline_passed(&self, deadline: Deadline, position: Position) {
        deadline
            .passed_in_log(position, &self.renewals, || self.replica.pace().is_delivering_up_to(position))
            .await;
    }

    fn waiting_for(&self) -> String {
        let progress = self.progress.borrow();
        match &progress.trouble {
            Some(trouble) => trouble.message.clone(),
            None => format!("the next position to apply is {}", progress.next),
        }
    }
}
