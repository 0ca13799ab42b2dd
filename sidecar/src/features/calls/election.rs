//! Elects the agent that makes a call, and appends its response.
//!
//! The first claim in the log wins, and the winner repeats it for as long as it works. After a silence, the others
//! claim the call again. [`CommandRecords`] decides when that is a takeover, or breaks a stream. After a crash of all agents,
//! commands are delivered one at a time, so the first also challenges the silent callers of the later ones.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use decree_wire::position::Position;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::command::CommandCalls;
use super::lookahead::{Lookahead, PinnedRecords};
use super::outbox::{ENTRY_BYTES, ENTRY_CLAIMS, Outbox, RENEW_INTERVAL, Registration};
use super::precedence::Precedence;
use super::source::{Progress, UpstreamResponse, UpstreamStream};
use crate::protocol::call_request::lane::{self, Basis};
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::records::{Claim, CommandRecords};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::stream::StreamEnd;
use crate::protocol::note::{CallId, CallNote, CallUpdate, Content, LastPiece, ResponsePart};
use crate::util::ambient::random_id;
use crate::util::buffer::{BufferPool, SMALL_BYTES};

/// How long a caller may be silent before it is challenged, and again before it is replaced.
const SILENCE: Duration = Duration::from_secs(3);
/// Limit on the large parts that an agent appends at a time. Each is copied several times on its way into the log.
const MAX_LARGE_PARTS: usize = 4;

/// What the candidates of one agent share.
#[derive(Debug)]
pub(super) struct Elections {
    pub(super) agent: String,
    pub(super) precedence: Precedence,
    pub(super) outbox: Outbox,
    large_parts: Semaphore,
}

impl Elections {
    pub(super) fn new(agent: String) -> Self {
        let large_parts = Semaphore::new(MAX_LARGE_PARTS);
        Self { agent, precedence: Precedence::default(), outbox: Outbox::default(), large_parts }
    }
}

/// One agent's attempt to make one call.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    lookahead: &'a Lookahead,
    elections: &'a Elections,
    command: &'a CommandCalls,
    records: PinnedRecords,
    claim: CallNote,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        lookahead: &'a Lookahead,
        elections: &'a Elections,
        command: &'a CommandCalls,
        id: &CallId,
    ) -> Self {
        // Not the pod's name, because a restarted sidecar must not mistake an earlier claim for its own.
        let caller = random_id().simple().to_string();
        let claim = CallNote::claim(command.position, id.clone(), caller);
        Self { lookahead, elections, command, records: lookahead.pin(command.position), claim }
    }

    /// Returns once the log shows that this candidate holds the claim. Something else must be reading the log.
    pub(super) async fn win(&self, request: Option<&RequestSummary>) {
        let CallNote { position, id, caller, .. } = &self.claim;
        // A replay finds the response before the log's end, and appends nothing.
        let _ = timeout(SILENCE, self.lookahead.reached_end(*position)).await;
        loop {
            let claim = self.observe_claim();
            if claim.as_ref().is_some_and(|claim| claim.caller == *caller) {
                // In a canceled command, the claim itself gives the call its response.
                if self.records.get(|records| Some(records.has_response(id))) == Some(true) {
                    pending::<()>().await;
                }
                return;
            }
            let renewed = claim.as_ref().map(|claim| claim.renewed);
            let changed = |records: &CommandRecords| {
                (records.claim(id).map(|claim| claim.renewed) != renewed).then_some(())
            };
            tokio::select! {
                biased;
                () = self.records.wait_for(changed) => {}
                never = self.contend(claim.as_ref(), request) => match never {},
            }
        }
    }

    /// Keeps the claim until the response from `call` is in the log, or another agent's stream has begun.
    pub(super) async fn record(&self, call: impl Future<Output: Into<UpstreamResponse>>, may_stream: bool) {
        let Elections { agent, outbox, .. } = self.elections;
        let is_batched = self.command.batches_notes || may_stream;
        let registration = is_batched.then(|| outbox.register(self.update(None), may_stream));
        let appending = async {
            let response: UpstreamResponse = call.await.into();
            match (response, &registration) {
                (UpstreamResponse::Stream(stream), Some(registration)) => {
                    self.append_stream(stream, registration).await;
                }
                (response, _) => self.append_whole(response.collect().await).await,
            }
        };
        let renewing = async {
            if is_batched {
                return outbox.run(self.lookahead, agent).await;
            }
            sleep(RENEW_INTERVAL).await;
            self.keep_claiming(&self.claim, RENEW_INTERVAL).await
        };
        tokio::select! {
            biased;
            () = self.wait_for_rival() => {}
            () = appending => {}
            never = renewing => match never {},
        }
    }

    /// After [`Self::record`], challenges an agent whose stream came first, in case it falls silent.
    pub(super) async fn follow_rival(&self) -> Infallible {
        self.wait_for_rival().await;
        self.win(None).await;
        pending().await
    }

    /// Waits until the call has a stream from another candidate. One that was replaced may only have been slow.
    async fn wait_for_rival(&self) {
        let CallNote { id, caller, .. } = &self.claim;
        let find = |records: &CommandRecords| (records.stream(id)?.caller != *caller).then_some(());
        self.records.wait_for(find).await;
    }

    /// The call's claim, which also shows who made the last call.
    fn observe_claim(&self) -> Option<Claim> {
        let claim = self.records.get(|records| records.claim(&self.claim.id).cloned())?;
        self.elections.precedence.observe_winner(claim.since, claim.caller == self.claim.caller);
        Some(claim)
    }

    /// Appends `response` without a claim, unless another agent's comes first. Something else must be reading the log.
    pub(super) async fn propose(&self, response: RecordedResponse) -> Infallible {
        let CommandCalls { position, is_proposed_by_class, .. } = *self.command;
        let _ = timeout(SILENCE, self.lookahead.reached_end(position)).await;
        self.elections.precedence.wait_for_turn(position, is_proposed_by_class).await;
        self.append_whole(response).await;
        pending().await
    }

    async fn contend(&self, claim: Option<&Claim>, request: Option<&RequestSummary>) -> Infallible {
        let precedence = &self.elections.precedence;
        let mut silent_since = None;
        match claim {
            None => return self.claim_first(request).await,
            // Its challenger has waited already.
            Some(Claim { challenged: Some(_), .. }) => {}
            Some(_) => {
                silent_since = Some(self.lookahead.with_ledger(|ledger| ledger.next));
                sleep(SILENCE).await;
            }
        }
        precedence.defer_if_stopping().await;
        let challenging = async {
            if let Some(since) = silent_since {
                // A late challenge could take over a call that this candidate will not make.
                let _ = timeout(RENEW_INTERVAL, self.challenge_later_calls(since)).await;
            }
        };
        tokio::join!(biased; self.keep_claiming(&self.claim, SILENCE), challenging).0
    }

    /// Claims a call that no agent has claimed.
    async fn claim_first(&self, request: Option<&RequestSummary>) -> Infallible {
        let precedence = &self.elections.precedence;
        let mut note = CallNote { request: request.cloned().map(Box::new), ..self.claim.clone() };
        loop {
            if let Some(lane) = lane::of(&note.id.hash) {
                note.basis = Some(self.wait_for_basis(lane).await);
            }
            let is_outdated = |records: &CommandRecords| {
                let (lane, basis) = lane::of(&note.id.hash).zip(note.basis.as_ref())?;
                (!records.lanes.is_current(lane, basis)).then_some(())
            };
            let claiming = async {
                precedence.wait_for_turn(self.command.position, self.command.is_proposed_by_class).await;
                precedence.defer_if_stopping().await;
                self.keep_claiming(&note, SILENCE).await
            };
            tokio::select! {
                biased;
                () = self.records.wait_for(is_outdated) => {}
                never = claiming => match never {},
            }
        }
    }

    /// Waits until this replica's application has made every call that is claimed in `lane`.
    async fn wait_for_basis(&self, lane: &str) -> Basis {
        let made = |records: &CommandRecords| {
            let mut claimed = records.claimed().filter(|id| lane::of(&id.hash) == Some(lane));
            claimed.all(|id| self.command.has_made(id)).then(|| records.lanes.len(lane))
        };
        loop {
            let has_called = self.command.has_called.notified();
            if let Some(made) = self.records.get(made) {
                return Basis { delivery: self.command.delivery().to_owned(), made };
            }
            has_called.await;
        }
    }

    async fn challenge_later_calls(&self, since: Position) {
        if !self.command.batches_notes {
            return;
        }
        let CallNote { position, caller, .. } = &self.claim;
        let challenges = self.lookahead.with_ledger(|ledger| ledger.challenges(*position, since, caller));
        for batch in challenges.chunks(ENTRY_CLAIMS) {
            self.lookahead.append(&self.elections.agent, Content::CallBatch(batch.to_vec())).await;
        }
    }

    async fn keep_claiming(&self, claim: &CallNote, interval: Duration) -> Infallible {
        loop {
            // An append to a leader that is gone can hang for longer than the claim lasts.
            let _ = tokio::join!(timeout(interval, self.append(claim.clone())), sleep(interval));
        }
    }

    async fn append_stream(&self, mut stream: UpstreamStream, registration: &Registration<'_>) {
        let mut head = Some(stream.head.clone());
        let mut queued = 0;
        if stream.head.is_quiet() {
            registration.push(head.take().as_ref(), &[], None);
        }
        let response = loop {
            tokio::select! {
                biased;
                () = registration.wait_for_room(), if queued < stream.units().len() => {
                    queued += registration.push(head.take().as_ref(), &stream.units()[queued..], None);
                }
                progress = stream.read() => if let Progress::End(response) = progress {
                    break response;
                },
            }
        };
        let Some(streamed) = response.stream else { return self.append_whole(response).await };
        let stored = encode(response.clone(), &self.lookahead.buffers).await.len();
        let last = LastPiece { complete: streamed.end == StreamEnd::Complete, stored };
        loop {
            queued += registration.push(head.take().as_ref(), &response.body[queued..], Some(last));
            if queued == response.body.len() {
                return registration.flushed().await;
            }
            registration.wait_for_room().await;
        }
    }

    async fn append_whole(&self, response: RecordedResponse) {
        let Elections { agent, large_parts, .. } = self.elections;
        let encoded = encode(response, &self.lookahead.buffers).await;
        let count = encoded.len().div_ceil(ENTRY_BYTES) as u32;
        for (index, data) in (0..).zip(encoded.chunks(ENTRY_BYTES)) {
            let _permit = if data.len() > SMALL_BYTES { large_parts.acquire().await.ok() } else { None };
            let part = Some(ResponsePart { index, count, data: BASE64_STANDARD.encode(data) });
            if self.command.batches_notes {
                self.lookahead.append(agent, Content::CallBatch(vec![self.update(part)])).await;
            } else {
                self.append(CallNote { part, ..self.claim.clone() }).await;
            }
        }
    }

    fn update(&self, part: Option<ResponsePart>) -> CallUpdate {
        let CallNote { position, id, caller, .. } = self.claim.clone();
        CallUpdate {
            position,
            id,
            caller,
            handler: self.command.span == CallSpan::Handler,
            piece: None,
            part,
        }
    }

    async fn append(&self, note: CallNote) {
        let content = match self.command.span {
            CallSpan::Handler => Content::HandlerCall(note),
            CallSpan::Response if self.command.has_key => Content::KeyedCall(note),
            CallSpan::Response => Content::Call(note),
        };
        self.lookahead.append(&self.elections.agent, content).await;
    }
}

async fn encode(response: RecordedResponse, buffers: &BufferPool) -> Bytes {
    let pool = buffers.clone();
    buffers.process(response.body.len(), move || response.encode(&pool)).await
}

impl Drop for Candidate<'_> {
    fn drop(&mut self) {
        // The claim and the response can be read together.
        self.observe_claim();
    }
}
