//! Elects the agent that makes a call, and appends its response.
//!
//! The first claim in the log wins, and the winner repeats it for as long as it works. After a silence, the others
//! claim the call again. [`CommandRecords`] decides when that is a takeover.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::time::{sleep, timeout};

use super::command::CommandCalls;
use super::lookahead::Lookahead;
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::records::CommandRecords;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{CallId, CallNote, Content, ResponsePart};
use crate::util::ambient::random_id;

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long a caller may be silent before it is challenged, and again before it is replaced.
const SILENCE: Duration = Duration::from_secs(3);
/// Fits in a control entry after Base64 encoding.
const PART_BYTES: usize = 180 << 10;

/// One agent's attempt to make one call.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    lookahead: &'a Lookahead,
    agent: &'a str,
    claim: CallNote,
    has_key: bool,
    span: CallSpan,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(lookahead: &'a Lookahead, agent: &'a str, command: &CommandCalls, id: &CallId) -> Self {
        // Not the pod's name, because a restarted sidecar must not mistake an earlier claim for its own.
        let caller = random_id().simple().to_string();
        let claim = CallNote { position: command.position, id: id.clone(), caller, part: None };
        Self { lookahead, agent, claim, has_key: command.has_key, span: command.span }
    }

    /// Returns once the log shows that this candidate holds the claim. Something else must be reading the log.
    pub(super) async fn win(&self) {
        let CallNote { position, id, caller, .. } = &self.claim;
        let pinned = self.lookahead.pin(*position);
        // A replay finds the response before the log's end, and appends nothing.
        let _ = timeout(SILENCE, self.lookahead.reached_end(*position)).await;
        loop {
            let claim = pinned.get(|records| records.claim(id).cloned());
            if claim.as_ref().is_some_and(|claim| claim.caller == *caller) {
                return;
            }
            let renewed = claim.map(|claim| claim.renewed);
            let delay = if renewed.is_some() { SILENCE } else { Duration::ZERO };
            let changed = |records: &CommandRecords| {
                (records.claim(id).map(|claim| claim.renewed) != renewed).then_some(())
            };
            tokio::select! {
                biased;
                () = pinned.wait_for(changed) => {}
                () = self.keep_claiming(delay, SILENCE) => {}
            }
        }
    }

    /// Keeps the claim until the response from `call` is in the log.
    pub(super) async fn record(&self, call: impl Future<Output = RecordedResponse>) {
        let appending = async {
            let encoded = call.await.encode();
            let count = encoded.len().div_ceil(PART_BYTES) as u32;
            for (index, data) in (0..).zip(encoded.chunks(PART_BYTES)) {
                self.append(Some(ResponsePart { index, count, data: BASE64_STANDARD.encode(data) })).await;
            }
        };
        tokio::select! {
            biased;
            () = appending => {}
            () = self.keep_claiming(RENEW_INTERVAL, RENEW_INTERVAL) => {}
        }
    }

    /// Never returns.
    async fn keep_claiming(&self, delay: Duration, interval: Duration) {
        // Even an empty sleep lasts until the timer's next tick.
        if !delay.is_zero() {
            sleep(delay).await;
        }
        loop {
            // An append to a leader that is gone can hang for longer than the claim lasts.
            let _ = tokio::join!(timeout(interval, self.append(None)), sleep(interval));
        }
    }

    async fn append(&self, part: Option<ResponsePart>) {
        let note = CallNote { part, ..self.claim.clone() };
        let content = match self.span {
            CallSpan::Handler => Content::HandlerCall(note),
            CallSpan::Response if self.has_key => Content::KeyedCall(note),
            CallSpan::Response => Content::Call(note),
        };
        self.lookahead.append(self.agent, content).await;
    }
}
