//! Decides when each `AppendEntries` request to one follower is sent.
//!
//! On an ordered stream, entries are sent while earlier ones are in flight, as often as the [`Pacer`] allows and within
//! a window. A follower that stops reading therefore costs the leader at most that window. One that lags
//! also waits for a turn in the [`CatchUpBudget`] before each batch is read.
//!
//! Until a stream is open, the follower gets separate requests, which could be reordered. Entries are then sent beside at
//! most one empty request.

use std::collections::VecDeque;
use std::future::pending;

use futures::{Stream, StreamExt, stream};
use openraft::EntryPayload;
use tokio::time::Instant;

use super::catch_up::{self, CatchUpBudget, Turn};
use super::channel::Channel;
use super::piggyback::Piggyback;
use super::rpc::{AppendResponse, Error};
use crate::backend::raft::types::{AppendRequest, AppendResult, LogId};
use crate::util::pacer::{self, Pacer};

#[cfg(test)]
mod tests;

/// The window in requests. Each one with entries may be followed by a commit index update.
const MAX_REQUESTS: usize = 2 * pacer::MAX_IN_FLIGHT;
/// The window in bytes of records. The last request may exceed it.
const MAX_BYTES: usize = 2 << 20;

/// A request in flight.
struct Sent {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    at: Instant,
    turn: Option<Turn>,
}

impl Sent {
    fn has_entries(&self) -> bool {
        self.last != self.prev
    }
}

struct Pipeline<'c, S> {
    requests: S,
    /// Whether `requests` is exhausted.
    ended: bool,
    channel: Channel<'c>,
    in_flight: VecDeque<Sent>,
    /// When the oldest request in flight became the oldest.
    waiting_since: Instant,
    pacer: Pacer,
    piggyback: Piggyback,
    catch_up: CatchUpBudget,
    /// The size of the latest batch, if committed entries follow it. The next batch then needs a turn.
    lagging_batch: Option<usize>,
    /// The turn for the next batch.
    turn: Option<Turn>,
}

/// Sends the requests and yields the responses in request order, ending after the first one that is not a
/// full success. One response may cover several requests.
pub(super) fn responses<'c>(
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 'c,
    channel: Channel<'c>,
    catch_up: CatchUpBudget,
) -> impl Stream<Item = Result<AppendResult, Error>> + Send + 'c {
    let pipeline = Box::new(Pipeline {
        requests,
        ended: false,
        channel,
        in_flight: VecDeque::new(),
        waiting_since: Instant::now(),
        pacer: Pacer::default(),
        piggyback: Piggyback::default(),
        catch_up,
        lagging_batch: None,
        turn: None,
    });
    stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        Some(match pipeline.next().await.transpose()? {
            Ok((result, is_complete)) => (Ok(result), is_complete.then_some(pipeline)),
            Err(error) => (Err(error), None),
        })
    })
}

impl<S: Stream<Item = AppendRequest> + Unpin> Pipeline<'_, S> {
    /// Returns the next result, and whether the follower has accepted the whole request.
    async fn next(&mut self) -> Result<Option<(AppendResult, bool)>, Error> {
        loop {
            let is_idle = self.in_flight.is_empty();
            let has_room = is_idle || self.has_room();
            let may_update = is_idle || has_room && self.channel.is_ordered();
            if may_update && let Some(update) = self.piggyback.take_if_due(self.ended) {
                self.send(update).await?;
                continue;
            }
            if is_idle && self.ended {
                return Ok(None);
            }
            let with_entries = self.in_flight.iter().filter(|sent| sent.has_entries()).count();
            let expiry = self.turns().filter_map(|turn| turn.as_ref().map(Turn::expires)).min();
            // Entries gather in the log until the request is taken.
            let next_request = async {
                if self.ended || !has_room {
                    pending::<()>().await;
                }
                self.pacer.ready(with_entries).await;
                if let Some(bytes) = self.lagging_batch {
                    self.turn = self.catch_up.turn(bytes).await;
                    self.lagging_batch = None;
                }
                self.requests.next().await
            };
            tokio::select! {
                biased;
                response = self.channel.response(self.waiting_since), if !is_idle => return self.finish(response?),
                request = next_request => match request {
                    Some(request) if request.entries.is_empty() => self.piggyback.hold(request),
                    Some(request) => {
                        let is_update_in_flight = self.in_flight.back().is_some_and(|sent| !sent.has_entries());
                        self.piggyback.entries_arrived(is_update_in_flight);
                        self.send(request).await?;
                    }
                    None => self.ended = true,
                },
                () = self.piggyback.expired(), if may_update => {}
                () = catch_up::expired(expiry) => {
                    for turn in self.turns() {
                        turn.take_if(|turn| Some(turn.expires()) <= expiry);
                    }
                }
            }
        }
    }

    fn turns(&mut self) -> impl Iterator<Item = &mut Option<Turn>> {
        self.in_flight.iter_mut().map(|sent| &mut sent.turn).chain([&mut self.turn])
    }

    /// Whether another request may join those in flight.
    fn has_room(&self) -> bool {
        if self.channel.should_drain() {
            return false;
        }
        if !self.channel.is_ordered() {
            return self.in_flight.len() == 1 && !self.in_flight[0].has_entries();
        }
        let bytes: usize = self.in_flight.iter().map(|sent| sent.bytes).sum();
        self.in_flight.len() < MAX_REQUESTS && bytes < MAX_BYTES
    }

    async fn send(&mut self, request: AppendRequest) -> Result<(), Error> {
        if self.in_flight.is_empty() {
            if self.channel.should_drain() {
                // A turn could not expire while a stream is being opened.
                self.turn = None;
            }
            self.channel.prepare().await;
        }
        let prev = request.prev_log_id;
        let last = request.last_log_id();
        let bytes = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.record.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let bytes = bytes.sum();
        let mut turn = None;
        if !request.entries.is_empty() {
            turn = self.turn.take();
            self.lagging_batch = (last < request.leader_commit).then_some(bytes);
        }
        let at = if request.entries.is_empty() { Instant::now() } else { self.pacer.start() };
        if self.in_flight.is_empty() {
            self.waiting_since = at;
        }
        self.in_flight.push_back(Sent { prev, last, bytes, at, turn });
        self.channel.send(request)
    }

    fn finish(&mut self, response: AppendResponse) -> Result<Option<(AppendResult, bool)>, Error> {
        let Some(sent) = self.in_flight.pop_front() else { return Ok(None) };
        self.waiting_since = Instant::now();
        self.pacer.finish(self.waiting_since - sent.at);
        // A stream opens after a success, so the follower has acknowledged `prev`, and openraft would conclude that it has
        // lost its log. But the append may have overtaken another. The next session finds out, with a separate request.
        if self.channel.is_ordered() && response == AppendResponse::Conflict {
            return Err(Error::NoAnswer("an append conflicted on the stream".into()));
        }
        let result = response.into_result(sent.prev, sent.last)?;
        let is_complete = result.as_ref().is_ok_and(|matching| *matching == sent.last);
        Ok(Some((result, is_complete)))
    }
}
