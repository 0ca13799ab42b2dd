//! Waits until the replica has applied an ordered command, and passes a streamed response on meanwhile.

use decree_wire::position::Position;
use tokio::time::{Instant, sleep, timeout};

use super::{Ordered, Submission};
use crate::app::http::live::LiveResponse;
use crate::proposal::deadline::{DEFAULT_WAIT, Deadline};
use crate::proposal::error::Error;
use crate::proposal::queue::Ticket;
use crate::proposal::{OnStream, ProposalResponse, Proposer, StreamedResponse, Wait, write_gate};
use crate::replica::{self, Resolution};

impl Submission<'_> {
    /// Waits for as much as the client has asked for.
    pub(super) async fn respond(&mut self, id: String, ordered: Ordered) -> Result<ProposalResponse, Error> {
        let (position, duplicate) = match ordered {
            Ordered::Earlier(position) => (position, true),
            Ordered::Now { position, .. } => (position, false),
        };
        if let Wait::Ordered(_) = self.wait {
            return Ok(ProposalResponse { id, position, outcome: None, duplicate });
        }
        let committed = Instant::now();
        self.proxied.is_retry = duplicate;
        let on_stream = self.proxied.on_stream.take().filter(|_| !duplicate);
        let ticket = self.ticket.as_mut();
        let response =
            self.proposer.wait_until_applied(id, position, self.deadline, on_stream, ticket).await?;
        self.proposer.linger.observe(committed.elapsed());
        // A client that sent the command once must not see `duplicate` because of an internal retry. Retries made
        // here are tracked. The log's client retries silently, which can be inferred only for a generated id, since
        // no other client can use that id.
        let is_own_retry =
            matches!(ordered, Ordered::Now { head, retried: true, .. } if response.position >= head);
        let is_internal_retry = !self.has_client_id || is_own_retry;
        Ok(ProposalResponse { duplicate: duplicate || response.duplicate && !is_internal_retry, ..response })
    }
}

impl Proposer {
    pub(super) async fn wait_until_applied(
        &self,
        id: String,
        position: Position,
        deadline: Deadline,
        on_stream: OnStream,
        ticket: Option<&mut Ticket>,
    ) -> Result<ProposalResponse, Error> {
        let resolution = tokio::select! {
            biased;
            resolution = self.replica.resolved(position) => resolution,
            () = self.wait_until_timeout(&id, position, deadline, on_stream, ticket) => {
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
        id: &str,
        position: Position,
        deadline: Deadline,
        on_stream: OnStream,
        ticket: Option<&mut Ticket>,
    ) {
        let passed = self.deadline_passed(deadline, position);
        let Some(client) = on_stream else { return passed.await };
        let LiveResponse { head, mut body, max_duration, .. } = tokio::select! {
            biased;
            live = self.live_responses.wait_for(position, id) => live,
            () = passed => return,
        };
        let head = ProposalResponse { id: id.to_owned(), position, outcome: Some(head), duplicate: false };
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
