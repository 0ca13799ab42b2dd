//! Recognizes a retry: by its outcome in the journal, or by an entry that this agent has appended for it.

use decree_wire::command::{Command, Fingerprint, Identity};
use decree_wire::position::Position;
use tokio::time::{Instant, timeout, timeout_at};

use super::Submission;
use super::outcome::Stream;
use crate::proposal::error::Error;
use crate::proposal::pending::PendingKey;
use crate::proposal::retry::{self, Retry};
use crate::proposal::{LOOKUP_TIMEOUT, ProposalResponse, Proposer};
use crate::replica::KnownCommand;

impl Submission<'_> {
    /// The response to an earlier attempt. If a retired agent has committed that, waits for it first.
    pub(super) async fn find_outcome(
        &mut self,
        command: &Command,
        identity: &Identity,
    ) -> Result<Option<ProposalResponse>, Error> {
        let committed = self.proxied.committed;
        if let Some(position) = committed
            && self.has_client_id
        {
            Box::pin(self.wait_for_original(command, identity, position)).await?;
            // A stream or a recorded call may have outlasted the deadline.
            self.deadline.extend_to(Instant::now() + LOOKUP_TIMEOUT);
        }
        let response = self.look_up(command, identity).await?;
        Ok(response
            .map(|response| ProposalResponse { duplicate: committed != Some(response.position), ..response }))
    }

    /// Looks for an earlier command with this identity in the journal. On a timeout, deduplication is left to
    /// the apply loop.
    pub(super) async fn look_up(
        &mut self,
        command: &Command,
        identity: &Identity,
    ) -> Result<Option<ProposalResponse>, Error> {
        if !self.has_client_id {
            return Ok(None);
        }
        let limit = self.deadline.instant().min(Instant::now() + LOOKUP_TIMEOUT);
        let known = timeout_at(limit, self.proposer.replica.known(identity)).await.unwrap_or(Ok(None))?;
        known.map(|known| resolve_duplicate(command.fingerprint(), identity.id.clone(), known)).transpose()
    }

    /// The entry of an identical command that this agent has committed but not yet applied, or whose response it is
    /// receiving. A retry needs no second one.
    pub(super) fn find_entry(
        &self,
        key: PendingKey,
        identity: &Identity,
        command: &Command,
    ) -> Option<Position> {
        if !self.has_client_id {
            return None;
        }
        let Proposer { pending, live_responses, .. } = self.proposer;
        live_responses.find(identity, command).or_else(|| pending.find_identical(key, self.proposer.next()))
    }

    /// Waits for the entry at `position`, so that `command` is not enriched and appended again. The position is not
    /// trusted: the caller looks the outcome up by ID, and a response is streamed only to an identical request.
    async fn wait_for_original(
        &mut self,
        command: &Command,
        identity: &Identity,
        position: Position,
    ) -> Result<(), Error> {
        let proposer = self.proposer;
        let deadline = self.deadline;
        let mut on_stream = self.proxied.on_stream.take();
        let streams = tokio::select! {
            biased;
            _ = proposer.replica.resolved(position) => false,
            () = proposer.cancel_waits.cancelled() => false,
            () = proposer.deadline_passed(deadline, position) => false,
            live = proposer.live_responses.wait_for(position, identity) => live.is_for(command),
        };
        if !streams {
            on_stream = None;
        }
        match proposer
            .wait_until_applied(identity, position, deadline, on_stream.map(Stream::first), None)
            .await
        {
            Err(error @ Error::NotApplied { .. }) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

impl Proposer {
    /// Adjusts the result of a command that may be a retry: an upload may have a new boundary, and the client may have
    /// other credentials.
    pub(super) async fn resolve_retry(
        &self,
        retry: &Retry,
        result: Result<ProposalResponse, Error>,
    ) -> Result<ProposalResponse, Error> {
        let mut response = match (result, &retry.upload) {
            (Err(Error::Reused { id, of }), Some(upload)) => self.resolve_upload(upload, id, of).await?,
            (result, _) => result?,
        };
        if let Some(outcome) = &mut response.outcome {
            retry.withhold_foreign_cookies(outcome);
        }
        Ok(response)
    }

    /// Returns the outcome of the command at `of`, if `upload` differs from it only in its multipart boundary. No
    /// replica delivers such a retry, because all of them see a reused id.
    async fn resolve_upload(
        &self,
        upload: &Command,
        id: String,
        of: Position,
    ) -> Result<ProposalResponse, Error> {
        let identity =
            Identity { source: upload.source.clone().unwrap_or_else(|| self.default_source()), id };
        let Ok(known) = timeout(LOOKUP_TIMEOUT, self.replica.known(&identity)).await else {
            return Err(Error::Busy { what: "the journal is slow" });
        };
        let comparable = known?.and_then(|known| {
            Some((retry::fingerprint_with_original_boundary(upload, known.outcome.as_ref()?)?, known))
        });
        match comparable {
            Some((fingerprint, known)) => resolve_duplicate(fingerprint, identity.id, known),
            None => Err(Error::Reused { id: identity.id, of }),
        }
    }
}

fn resolve_duplicate(
    fingerprint: Fingerprint,
    id: String,
    known: KnownCommand,
) -> Result<ProposalResponse, Error> {
    let of = known.position;
    if known.fingerprint != fingerprint {
        return Err(Error::Reused { id, of });
    }
    match known.outcome {
        _ if known.skipped => Err(Error::Skipped { id, of }),
        Some(outcome) => Ok(ProposalResponse { id, position: of, outcome: Some(outcome), duplicate: true }),
        None => Err(Error::Gone { id, of }),
    }
}
