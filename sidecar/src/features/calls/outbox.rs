//! Puts the renewals and the stream pieces of all the calls that this agent makes into shared entries.
//!
//! A stream's first piece and its end are sent at once. So are the pieces between them, unless a batch is on its way or
//! was sent a moment ago. The number of entries thus has a bound, however many tokens arrive. A piece also renews its call.
//!
//! The outbox has no task of its own. One of the calls appends for all, and another continues when that one ends. A batch
//! that is interrupted by this is sent again, which is harmless because each piece has its offset.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::lookahead::Lookahead;
use crate::protocol::calls::stream::StreamHead;
use crate::protocol::note::{CallUpdate, Content, LastPiece, StreamPiece};

pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest interval between two batches, unless one has a first or last piece, or is full.
const BATCH_INTERVAL: Duration = Duration::from_millis(4);
/// Fits in a control entry after Base64 encoding.
pub(super) const ENTRY_BYTES: usize = 180 << 10;
/// What an update counts toward that limit, besides its head and data.
const UPDATE_BYTES: usize = 320;
/// The claims that fit in an entry.
pub(super) const ENTRY_CLAIMS: usize = ENTRY_BYTES / UPDATE_BYTES;
/// The most that is queued of one stream. The rest stays in the stream's own buffer.
const UNSENT_BYTES: usize = ENTRY_BYTES / 2;

#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// By the ID of each call's candidate.
    calls: watch::Sender<BTreeMap<String, OwnCall>>,
    /// When the last batch of pieces was sent. Locked by the call that appends for all.
    last_batch: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct OwnCall {
    renewal: CallUpdate,
    renewed: Instant,
    may_stream: bool,
    /// The length of the body that is in the log.
    offset: usize,
    unsent: Option<Unsent>,
}

/// The part of a stream that is not yet known to be in the log.
#[derive(Debug, Default)]
struct Unsent {
    head: Option<Vec<u8>>,
    data: Vec<u8>,
    last: Option<LastPiece>,
}

impl Unsent {
    fn is_urgent(&self) -> bool {
        self.head.is_some() || self.last.is_some() || self.data.len() >= UNSENT_BYTES
    }
}

/// A call in the outbox. Dropping it ends the renewals.
#[derive(Debug)]
pub(super) struct Registration<'a> {
    outbox: &'a Outbox,
    caller: String,
}

impl Outbox {
    /// Adds a call whose claim has just won.
    pub(super) fn register(&self, renewal: CallUpdate, may_stream: bool) -> Registration<'_> {
        let caller = renewal.caller.clone();
        let call = OwnCall { renewal, renewed: Instant::now(), may_stream, offset: 0, unsent: None };
        self.calls.send_modify(|calls| drop(calls.insert(caller.clone(), call)));
        Registration { outbox: self, caller }
    }

    /// Whether this agent makes a call whose response is a stream, or may become one.
    pub(super) fn has_streams(&self) -> bool {
        self.calls.borrow().values().any(|call| call.may_stream)
    }

    /// Every registered call must run this.
    pub(super) async fn run(&self, lookahead: &Lookahead, agent: &str) -> Infallible {
        let mut last_batch = self.last_batch.lock().await;
        tokio::select! {
            biased;
            never = self.send_pieces(lookahead, agent, &mut last_batch) => never,
            never = self.send_renewals(lookahead, agent) => never,
        }
    }

    async fn send_pieces(
        &self,
        lookahead: &Lookahead,
        agent: &str,
        last: &mut Option<Instant>,
    ) -> Infallible {
        loop {
            self.wait_for_unsent(|_| true).await;
            if let Some(last) = *last {
                let _ = timeout_at(last + BATCH_INTERVAL, self.wait_for_unsent(Unsent::is_urgent)).await;
            }
            let (batch, lengths) = plan_pieces(&self.calls.borrow());
            if batch.is_empty() {
                continue;
            }
            let sent = Instant::now();
            *last = Some(sent);
            lookahead.append(agent, Content::CallBatch(batch.clone())).await;
            self.calls.send_modify(|calls| {
                for (update, length) in batch.iter().zip(lengths) {
                    if let Some(call) = calls.get_mut(&update.caller) {
                        call.confirm(update, length, sent);
                    }
                }
            });
        }
    }

    /// Renews all calls together, once any of them has had no entry for a second.
    async fn send_renewals(&self, lookahead: &Lookahead, agent: &str) -> Infallible {
        loop {
            let oldest = self.calls.borrow().values().map(|call| call.renewed).min();
            let age = oldest.map_or(Duration::ZERO, |renewed| renewed.elapsed());
            if age < RENEW_INTERVAL {
                sleep(RENEW_INTERVAL - age).await;
                continue;
            }
            let batch = plan_renewals(&self.calls.borrow());
            let sent = Instant::now();
            // An append to a leader that is gone can hang for longer than the claim lasts.
            let _ = timeout(RENEW_INTERVAL, lookahead.append(agent, Content::CallBatch(batch.clone()))).await;
            self.calls.send_modify(|calls| {
                for update in &batch {
                    if let Some(call) = calls.get_mut(&update.caller) {
                        call.renewed = call.renewed.max(sent);
                    }
                }
            });
        }
    }

    async fn wait_for_unsent(&self, is_wanted: fn(&Unsent) -> bool) {
        self.wait_for(|calls| calls.values().filter_map(|call| call.unsent.as_ref()).any(is_wanted)).await;
    }

    async fn wait_for(&self, condition: impl FnMut(&BTreeMap<String, OwnCall>) -> bool) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.calls.subscribe().wait_for(condition).await.is_ok();
    }
}

/// As many renewals as fit in an entry, the oldest first.
fn plan_renewals(calls: &BTreeMap<String, OwnCall>) -> Vec<CallUpdate> {
    let mut calls: Vec<_> = calls.values().collect();
    calls.sort_by_key(|call| call.renewed);
    calls.iter().take(ENTRY_CLAIMS).map(|call| call.renewal.clone()).collect()
}

/// The pieces that fit in an entry, and the length of each one's data. Short ones come first, so that a download does
/// not delay a conversation.
fn plan_pieces(calls: &BTreeMap<String, OwnCall>) -> (Vec<CallUpdate>, Vec<usize>) {
    let mut waiting: Vec<_> = calls.values().filter_map(|call| Some((call, call.unsent.as_ref()?))).collect();
    waiting.sort_by_key(|(_, unsent)| unsent.data.len());
    let mut room = ENTRY_BYTES;
    let mut planned = Vec::new();
    for (call, Unsent { head, data, last }) in waiting {
        let overhead = UPDATE_BYTES + head.as_ref().map_or(0, Vec::len);
        if overhead >= room {
            break;
        }
        let length = data.len().min(room - overhead);
        room -= overhead + length;
        let piece = StreamPiece {
            head: head.as_ref().map(|head| BASE64_STANDARD.encode(head)),
            offset: call.offset,
            data: BASE64_STANDARD.encode(&data[..length]),
            last: if length == data.len() { *last } else { None },
        };
        planned.push((CallUpdate { piece: Some(piece), ..call.renewal.clone() }, length));
    }
    planned.into_iter().unzip()
}

impl OwnCall {
    /// Takes note that the log has `update`, with `length` bytes of data.
    fn confirm(&mut self, update: &CallUpdate, length: usize, sent: Instant) {
        self.renewed = self.renewed.max(sent);
        self.offset += length;
        let Some(unsent) = &mut self.unsent else { return };
        unsent.head = None;
        unsent.data.drain(..length);
        let was_last = update.piece.as_ref().is_some_and(|piece| piece.last.is_some());
        if was_last || unsent.data.is_empty() && unsent.last.is_none() {
            self.unsent = None;
        }
    }
}

impl Registration<'_> {
    /// Waits until more can be queued. Cancel safe.
    pub(super) async fn wait_for_room(&self) {
        let is_full =
            |call: &OwnCall| call.unsent.as_ref().is_some_and(|unsent| unsent.data.len() >= UNSENT_BYTES);
        self.outbox.wait_for(|calls| !calls.get(&self.caller).is_some_and(is_full)).await;
    }

    /// Queues as much of `data` as there is room for, and returns how much. Only the first piece has a `head`. `last`
    /// takes effect only with all of `data`.
    pub(super) fn push(&self, head: Option<&StreamHead>, data: &[u8], last: Option<LastPiece>) -> usize {
        let mut length = data.len();
        self.outbox.calls.send_modify(|calls| {
            let Some(call) = calls.get_mut(&self.caller) else { return };
            let unsent = call.unsent.get_or_insert_default();
            if let Some(head) = head {
                unsent.head = Some(head.encode());
            }
            length = length.min(UNSENT_BYTES - unsent.data.len());
            unsent.data.extend_from_slice(&data[..length]);
            unsent.last = if length == data.len() { last } else { None };
        });
        length
    }

    /// Waits until the log has all that was queued.
    pub(super) async fn flushed(&self) {
        self.outbox.wait_for(|calls| calls.get(&self.caller).is_none_or(|call| call.unsent.is_none())).await;
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.outbox.calls.send_modify(|calls| drop(calls.remove(&self.caller)));
    }
}
