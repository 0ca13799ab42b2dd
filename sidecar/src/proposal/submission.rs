//! One command's way from its client to its outcome. Each step has a module:
//!
//! | Step | What it does |
//! | --- | --- |
//! | [`duplicates`] | Answers a retry from the journal, or finds the entry that an earlier attempt has appended |
//! | [`cancellation`] | Cancels earlier commands, if the rule says so |
//! | [`admission`] | Checks the limits on new commands, and waits in the queue |
//! | [`enrichment`] | Adds values from upstreams |
//! | [`append`] | Appends the command to the log |
//! | [`outcome`] | Waits until the replica has applied it |

use std::convert::Infallible;

use bytes::Bytes;
use decree_wire::command::{Command, Identity};
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use tokio::time::Instant;

use super::cancel::DisconnectGuard;
use super::deadline::Deadline;
use super::enrich::{Enrich, Failure};
use super::error::Error;
use super::pending::PendingKey;
use super::queue::Ticket;
use super::retry::Retry;
use super::{MAX_PAYLOAD, ProposalResponse, Proposer, Proxied, Wait, generate_id, spans};
use crate::app::request_summary;
use crate::telemetry::metrics::ProposalResult;
use crate::telemetry::trace::Span;

mod admission;
mod append;
mod cancellation;
mod duplicates;
mod enrichment;
mod outcome;

/// What the steps of one proposal share.
struct Submission<'a> {
    proposer: &'a Proposer,
    proxied: &'a mut Proxied,
    span: Option<&'a Span>,
    wait: Wait,
    deadline: Deadline,
    /// A generated ID cannot be a duplicate.
    has_client_id: bool,
    /// Set while the command has a place or a slot in the queue.
    ticket: Option<Ticket>,
    /// Set from the append until there is a result, if the rule cancels a command whose client leaves.
    disconnect: Option<DisconnectGuard>,
}

/// How a command came to be in the log.
#[derive(Clone, Copy, Debug)]
enum Ordered {
    /// An earlier request appended it.
    Earlier(Position),
    /// This request did. `head` is the log's head before that, and `retried` whether it may have done so twice.
    Now { position: Position, head: Position, retried: bool },
}

impl Ordered {
    fn position(self) -> Position {
        let (Self::Earlier(position) | Self::Now { position, .. }) = self;
        position
    }

    /// Whether the entry at `original` may be from an append that this request has repeated.
    fn is_own_retry(self, original: Position) -> bool {
        matches!(self, Self::Now { head, retried: true, .. } if original >= head)
    }
}

impl Proposer {
    /// Proposes a command. Fills in the id and source if they are missing, and sets the head and version.
    ///
    /// # Errors
    /// See [`Error`]. After a timeout (504), it is safe to retry with the same id.
    pub async fn propose(&self, command: Command, wait: Wait) -> Result<ProposalResponse, Error> {
        let proxied = &mut Proxied::default();
        let result = self.propose_up_to::<Infallible>(MAX_PAYLOAD, command, wait, proxied, None).await;
        result.map_err(|Failure::Proposal(error)| error)
    }

    /// Like [`Self::propose`], with another limit on the payload's size.
    ///
    /// If the application streams its response, `on_stream` receives it before this returns. The timeout in `wait` then
    /// no longer applies. It also does not include the time that `enrich` takes.
    pub(crate) async fn propose_up_to<E: Send>(
        &self,
        limit: usize,
        mut command: Command,
        wait: Wait,
        proxied: &mut Proxied,
        enrich: Option<&mut dyn Enrich<Error = E>>,
    ) -> Result<ProposalResponse, Failure<E>> {
        let started = Instant::now();
        let mut span = spans::start(&self.tracing, &mut command);
        let retry = Retry::of(&command);
        let caller = proxied.caller.take();
        let mut submission = Submission {
            proposer: self,
            span: span.as_ref(),
            wait,
            deadline: Deadline::new(started + wait.limit(), proxied.has_default_wait),
            has_client_id: command.id.is_some(),
            ticket: None,
            disconnect: None,
            proxied,
        };
        let result = submission.run(limit, command, enrich).await;
        if let Some(guard) = submission.disconnect {
            guard.disarm();
        }
        let ticket = submission.ticket;
        let mut result = match result {
            Ok(response) => Ok(response),
            Err(Failure::Proposal(error)) => Err(error),
            Err(failure @ Failure::Enrichment(_)) => {
                if let Some(ticket) = ticket {
                    ticket.finish(None);
                }
                self.metrics.record_proposal(ProposalResult::Refused, started.elapsed());
                if let Some(span) = &mut span {
                    span.fail(&"the command could not be enriched");
                }
                return Err(failure);
            }
        };
        if let Some(ticket) = ticket {
            ticket.finish(result.as_ref().err());
        }
        if let Some(retry) = retry {
            result =
                self.resolve_retry(&retry, result).await.and_then(|response| require_owner(response, caller));
        }
        if let Ok(ProposalResponse { id, position, outcome: Some(_), .. }) = &result
            && let Err(error) = self.acknowledge(id, *position).await
        {
            result = Err(error);
        }
        let result = result.and_then(require_body);
        if let Ok(ProposalResponse { position, outcome: Some(_), .. }) = &result {
            self.replica.history().acknowledge(*position);
        }
        self.metrics.record_proposal(metric_result(&result), started.elapsed());
        if let Some(span) = span {
            spans::end(span, result.as_ref().map(|response| (response.id.as_str(), response.position)));
        }
        Ok(result?)
    }
}

impl Submission<'_> {
    async fn run<E: Send>(
        &mut self,
        limit: usize,
        mut command: Command,
        enrich: Option<&mut dyn Enrich<Error = E>>,
    ) -> Result<ProposalResponse, Failure<E>> {
        let _permit = self.enter(limit, &command).await?;
        let identity = self.identify(&mut command).await?;
        if let Some(response) = self.find_outcome(&command, &identity).await? {
            return Ok(response);
        }
        self.proposer.require_following(self.deadline.instant()).await?;

        let cancels = self.proxied.cancellation.cancels;
        if cancels {
            Box::pin(self.cancel_on_arrival(&command)).await;
        }

        // Only new entries are admitted, so a client can always fetch the outcome of a retried command.
        let key = self.proposer.pending.key(&identity, &command);
        let mut earlier = self.find_entry(key, &identity, &command);
        if earlier.is_none() && self.admit(&command, enrich.is_some())? {
            Box::pin(self.wait_for_turn()).await?;
            // Another attempt may have been ordered meanwhile.
            if let Some(response) = self.look_up(&command, &identity).await? {
                return Ok(response);
            }
            earlier = self.find_entry(key, &identity, &command);
        }
        let may_join = self.has_client_id && self.proxied.on_stream.is_some();
        let sent = (cancels || may_join).then(|| command.clone());
        let ordered = match earlier {
            Some(position) => {
                if let Some(ticket) = self.ticket.take() {
                    ticket.finish(None);
                }
                if self.proxied.cancellation.cancel_on_disconnect_ms.is_some() {
                    // The duplicate tells the agent of the earlier attempt that the client is back.
                    Box::pin(self.order::<E>(command, &identity, key, None)).await?;
                }
                Ordered::Earlier(position)
            }
            None => self.order(command, &identity, key, enrich).await?,
        };
        if let Some(stop) = sent.as_ref().filter(|_| cancels) {
            Box::pin(self.cancel_before(stop, ordered.position())).await?;
        }
        Ok(self.respond(&identity, ordered, sent.as_ref().filter(|_| may_join)).await?)
    }

    /// Fills in a missing ID and source.
    async fn identify(&mut self, command: &mut Command) -> Result<Identity, Error> {
        let proposer = self.proposer;
        if !proposer.replica.log().has_settings() {
            // The default source is part of the identity, and an import may replace it.
            proposer.require_following(self.deadline.instant()).await?;
        }
        let id = command.id.get_or_insert_with(generate_id).clone();
        let source = command.source.get_or_insert_with(|| proposer.default_source()).clone();
        Ok(Identity { source, id })
    }

    /// Enriches and appends a new command. The write gate stays open for it throughout.
    async fn order<E: Send>(
        &mut self,
        mut command: Command,
        identity: &Identity,
        key: PendingKey,
        enrich: Option<&mut dyn Enrich<Error = E>>,
    ) -> Result<Ordered, Failure<E>> {
        let proposer = self.proposer;
        let head = proposer.head();
        command.head = Some(head);
        command.version = Some(proposer.proposal_version());
        let _write = proposer.begin_write()?;
        if let Some(enrich) = enrich {
            Box::pin(self.enrich(&mut command, enrich)).await?;
        }
        self.disconnect = self.watch_client(&command, identity);
        let (position, retried) = self.append(command, identity, key).await?;
        if let Some(guard) = &mut self.disconnect {
            guard.set_entry(position);
        }
        Ok(Ordered::Now { position, head, retried })
    }
}

/// Withholds the outcome of another caller's command. The application does not see a retry, so it cannot check its client.
fn require_owner(response: ProposalResponse, caller: Option<Bytes>) -> Result<ProposalResponse, Error> {
    let owner = response.outcome.as_ref().and_then(request_summary::recorded_caller);
    if owner.is_some_and(|owner| Some(owner) != caller.as_ref()) {
        return Err(Error::OtherCaller { id: response.id, of: response.position });
    }
    Ok(response)
}

/// Turns an outcome whose body was too large to retain into [`Error::Gone`]. The same goes for the retry of an aborted
/// response, because clients retry for as long as they get those.
fn require_body(response: ProposalResponse) -> Result<ProposalResponse, Error> {
    match &response.outcome {
        Some(outcome) if outcome.omitted.is_some() || response.duplicate && outcome.is_aborted() => {
            Err(Error::Gone { id: response.id, of: response.position })
        }
        Some(_) | None => Ok(response),
    }
}

fn metric_result(result: &Result<ProposalResponse, Error>) -> ProposalResult {
    match result {
        Ok(ProposalResponse { duplicate: true, .. }) => ProposalResult::Duplicate,
        Ok(ProposalResponse { outcome: Some(_), .. }) => ProposalResult::Applied,
        Ok(ProposalResponse { outcome: None, .. }) => ProposalResult::Ordered,
        Err(Error::NotOrdered { .. } | Error::NotApplied { .. }) => ProposalResult::Unknown,
        Err(Error::Busy { .. } | Error::OverQuota { .. }) => ProposalResult::OverQuota,
        Err(Error::NotFollowing(trouble)) if trouble.reason == reason::READ_ONLY => ProposalResult::Refused,
        Err(Error::Draining | Error::NotFollowing(_) | Error::Log { .. } | Error::Replica(_)) => {
            ProposalResult::Unavailable
        }
        Err(
            Error::TooLarge(_)
            | Error::Reused { .. }
            | Error::OtherCaller { .. }
            | Error::Gone { .. }
            | Error::Void { .. }
            | Error::Skipped { .. },
        ) => ProposalResult::Refused,
    }
}
