//! Lets a client read the response to its command while the sidecar is still receiving it.
//!
//! A reader copies from the buffer that becomes the outcome. The delivery never waits for a reader, and a reader holds
//! no memory of its own. When the delivery ends, the buffer moves into the outcome, and readers continue from there.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::command::{Command, Fingerprint, Identity};
use decree_wire::position::Position;
use tokio::sync::watch;

use super::response::Collector;
use crate::app::classify::{DeliveryMode, Disposition, classify};
use crate::app::{Delivery, Omitted, Outcome, request_summary};
use crate::protocol::calls::stream::Unit;
use crate::util::buffer::{BufferPool, BufferedBytes};

/// Unless it has events or lines, a response that ends within this time is returned whole. Many servers omit the length of every response.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(50);
/// The most that a reader copies at once.
const CHUNK_BYTES: usize = 32 << 10;

/// Announces the responses that are being received, at most one for each command in flight. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LiveResponses(watch::Sender<BTreeMap<Identity, LiveResponse>>);

/// A response that becomes its command's outcome, unless the delivery fails.
#[derive(Clone, Debug)]
pub(crate) struct LiveResponse {
    position: Position,
    fingerprint: Fingerprint,
    /// The hash of the credentials that the command stores.
    credentials: Option<Bytes>,
    /// The status and headers.
    pub(crate) head: Outcome,
    pub(crate) body: LiveBody,
    /// The stream limits end the response within this time.
    pub(crate) max_duration: Duration,
}

/// Reads the body of one delivery attempt.
#[derive(Clone, Debug)]
pub(crate) struct LiveBody(watch::Receiver<State>);

/// Collects the body of one delivery attempt. Dropping it before [`Self::finish`] fails the readers.
#[derive(Debug)]
pub(super) struct BodyWriter(watch::Sender<State>);

#[derive(Debug)]
enum State {
    Receiving(Collector),
    Received,
    /// The application aborted the body. Its last bytes are kept, because they often say why.
    Aborted {
        offset: usize,
        tail: Bytes,
    },
    Lost,
}

impl LiveResponses {
    /// Announces a response after [`ANNOUNCE_DELAY`], unless its status may be retried. Never completes.
    pub(super) async fn announce<T>(
        &self,
        delivery: &Delivery<'_>,
        head: &Outcome,
        body: &BodyWriter,
        max_duration: Duration,
    ) -> T {
        // A 401 is retried while `deliverHeaders` are being rotated.
        let disposition = classify(DeliveryMode::Replicate, Ok(head.status), Duration::ZERO);
        if disposition == Disposition::Outcome && head.status != 401 {
            let content_type = head.headers.iter().find(|(name, _)| name == "content-type");
            if content_type
                .and_then(|(_, value)| Unit::of_content_type(str::from_utf8(value).ok()?))
                .is_none()
            {
                tokio::time::sleep(ANNOUNCE_DELAY).await;
            }
            let live = LiveResponse {
                position: delivery.place.position,
                fingerprint: delivery.command.fingerprint(),
                credentials: request_summary::credentials_hash(delivery.command),
                head: head.clone(),
                body: LiveBody(body.0.subscribe()),
                max_duration,
            };
            self.0.send_modify(|announced| {
                announced.retain(|_, earlier| earlier.is_receiving());
                announced.insert(delivery.identity.clone(), live);
            });
        }
        pending().await
    }

    /// Waits until the response to the command at `position` is being received. Most responses are never announced.
    pub(crate) async fn wait_for(&self, position: Position, identity: &Identity) -> LiveResponse {
        self.wait_until(identity, |live| live.position == position).await
    }

    /// The position of the command whose response is being received, if the client of `command` may read that.
    pub(crate) fn find(&self, identity: &Identity, command: &Command) -> Option<Position> {
        let live = self.0.borrow().get(identity).filter(|live| live.is_receiving()).cloned()?;
        live.is_for(command).then_some(live.position)
    }

    /// Waits until [`Self::find`] has a result.
    pub(crate) async fn wait_for_original(&self, identity: &Identity, command: &Command) -> Position {
        let live = self.wait_until(identity, |_| true).await;
        if live.is_for(command) { live.position } else { pending().await }
    }

    async fn wait_until(
        &self,
        identity: &Identity,
        is_wanted: impl Fn(&LiveResponse) -> bool,
    ) -> LiveResponse {
        let is_wanted = |live: &&LiveResponse| is_wanted(live) && live.is_receiving();
        let mut announced = self.0.subscribe();
        loop {
            if let Some(live) = announced.borrow_and_update().get(identity).filter(is_wanted) {
                return live.clone();
            }
            // Cannot fail, because `self` is a sender.
            let _ = announced.changed().await;
        }
    }
}

impl LiveResponse {
    fn is_receiving(&self) -> bool {
        matches!(*self.body.0.borrow(), State::Receiving(_))
    }

    /// Whether this responds to a command with the content, the credentials and the caller of `command`.
    pub(crate) fn is_for(&self, command: &Command) -> bool {
        self.fingerprint == command.fingerprint()
            && self.credentials == request_summary::credentials_hash(command)
            && request_summary::recorded_caller(&self.head)
                .is_none_or(|owner| Some(owner) == request_summary::caller(command))
    }
}

impl LiveBody {
    /// Waits for the bytes at `offset`. Returns `None` once the delivery has ended, or the body is too large to keep.
    pub(crate) async fn read(&mut self, offset: usize) -> Option<Bytes> {
        let state = self.0.wait_for(|state| state.buffer().is_none_or(|buffer| buffer.len() > offset)).await;
        let state = state.ok()?;
        if let State::Aborted { offset: start, tail } = &*state {
            return offset
                .checked_sub(*start)
                .filter(|read| *read < tail.len())
                .map(|read| tail.slice(read..));
        }
        let unread = state.buffer()?.get(offset..)?;
        Some(Bytes::copy_from_slice(&unread[..unread.len().min(CHUNK_BYTES)]))
    }

    /// Waits for the end of the delivery. Returns whether this attempt produced the outcome.
    pub(crate) async fn succeeds(&mut self) -> bool {
        let _ = self.0.wait_for(|state| !matches!(state, State::Receiving(_))).await;
        self.has_succeeded()
    }

    /// Whether this attempt has produced the outcome.
    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(*self.0.borrow(), State::Received)
    }
}

impl State {
    fn buffer(&self) -> Option<&[u8]> {
        match self {
            Self::Receiving(collector) => collector.buffer(),
            Self::Received | Self::Aborted { .. } | Self::Lost => None,
        }
    }
}

impl BodyWriter {
    pub(super) fn new(buffers: &BufferPool) -> Self {
        Self(watch::Sender::new(State::Receiving(Collector::new(buffers))))
    }

    pub(super) fn push(&self, data: &[u8]) {
        self.0.send_modify(|state| {
            if let State::Receiving(collector) = state {
                collector.push(data);
            }
        });
    }

    /// Returns the body, or its length and hash if it is too large to keep.
    pub(super) fn finish(self) -> (BufferedBytes, Option<Omitted>) {
        match self.0.send_replace(State::Received) {
            State::Receiving(collector) => collector.finish(),
            State::Received | State::Aborted { .. } | State::Lost => Default::default(),
        }
    }

    /// Fails the readers, and returns the body so far. It is empty if it is too large to keep.
    pub(super) fn abort(self) -> BufferedBytes {
        let aborted = {
            let state = self.0.borrow();
            let body = state.buffer().unwrap_or_default();
            let offset = body.len().saturating_sub(CHUNK_BYTES);
            State::Aborted { offset, tail: Bytes::copy_from_slice(&body[offset..]) }
        };
        match self.0.send_replace(aborted) {
            State::Receiving(collector) => collector.finish().0,
            State::Received | State::Aborted { .. } | State::Lost => BufferedBytes::default(),
        }
    }
}

impl Drop for BodyWriter {
    fn drop(&mut self) {
        if matches!(*self.0.borrow(), State::Receiving(_)) {
            self.0.send_replace(State::Lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::delivery::Place;
    use decree_wire::position::Incarnation;
    use tokio::time::timeout;

    use super::*;
    use crate::app::http::response::BODY_LIMIT;

    fn identity(id: &str) -> Identity {
        Identity { source: "s".into(), id: id.into() }
    }

    /// What the proposer of command `id` at `position` gets while command `a` at position 7 has this response.
    async fn announced(status: u16, writer: &BodyWriter, position: u64, id: &str) -> Option<LiveResponse> {
        let responses = LiveResponses::default();
        let limit = Duration::from_secs(1);
        let delivery = Delivery {
            command: &Command::default(),
            identity: &Identity { source: "s".into(), id: "a".into() },
            place: Place { incarnation: &Incarnation("i".into()), position: Position(7), log_time: 0 },
        };
        let head = Outcome { status, headers: vec![], body: "".into(), omitted: None };
        let wanted = identity(id);
        tokio::select! {
            live = timeout(limit, responses.wait_for(Position(position), &wanted)) => live.ok(),
            never = responses.announce(&delivery, &head, writer, limit) => never,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_proposer_gets_a_response_and_only_one_that_is_not_retried() {
        let writer = BodyWriter::new(&BufferPool::default());
        for (status, expected) in
            [(200, true), (500, true), (401, false), (408, false), (429, false), (503, false)]
        {
            assert_eq!(announced(status, &writer, 7, "a").await.is_some(), expected, "{status}");
        }
        assert!(announced(200, &writer, 8, "a").await.is_none());
        assert!(announced(200, &writer, 7, "b").await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_starts_at_the_first_byte_and_learns_how_the_delivery_ended() {
        for is_finished in [true, false] {
            let writer = BodyWriter::new(&BufferPool::default());
            writer.push(b"ab");
            let mut body = announced(200, &writer, 7, "a").await.unwrap().body;
            assert_eq!(body.read(0).await.unwrap(), "ab");
            writer.push(b"c");
            assert_eq!(body.read(2).await.unwrap(), "c");
            match is_finished {
                true => assert_eq!(writer.finish(), ("abc".into(), None)),
                false => drop(writer),
            }
            assert_eq!((body.read(3).await, body.succeeds().await), (None, is_finished));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn responses_stay_announced_side_by_side_until_they_end() {
        let responses = LiveResponses::default();
        let limit = Duration::from_secs(1);
        let announce = async |position: Position| {
            let delivery = Delivery {
                command: &Command::default(),
                identity: &identity(&position.to_string()),
                place: Place { incarnation: &Incarnation("i".into()), position, log_time: 0 },
            };
            let head = Outcome { status: 200, headers: vec![], body: "".into(), omitted: None };
            let writer = BodyWriter::new(&BufferPool::default());
            writer.push(position.0.to_string().as_bytes());
            timeout(limit, responses.announce::<()>(&delivery, &head, &writer, limit)).await.unwrap_err();
            writer
        };
        let _first = announce(Position(1)).await;
        drop(announce(Position(2)).await);
        let _third = announce(Position(3)).await;
        for position in [1, 3] {
            let wanted = identity(&position.to_string());
            let mut live = timeout(limit, responses.wait_for(Position(position), &wanted)).await.unwrap();
            assert_eq!(live.body.read(0).await.unwrap(), position.to_string());
        }
        assert_eq!(responses.0.borrow().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn reading_ends_when_the_body_is_too_large_to_keep() {
        let writer = BodyWriter::new(&BufferPool::default());
        let mut body = announced(200, &writer, 7, "a").await.unwrap().body;
        writer.push(&vec![0; BODY_LIMIT]);
        assert_eq!(body.read(0).await.unwrap().len(), CHUNK_BYTES);
        writer.push(b"x");
        assert_eq!((body.read(CHUNK_BYTES).await, body.has_succeeded()), (None, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_gets_the_last_bytes_of_an_aborted_body() {
        let writer = BodyWriter::new(&BufferPool::default());
        let mut body = announced(200, &writer, 7, "a").await.unwrap().body;
        writer.push(&vec![0; CHUNK_BYTES]);
        writer.push(b"error");
        assert_eq!(writer.abort().len(), CHUNK_BYTES + 5);
        assert_eq!(body.read(CHUNK_BYTES).await.unwrap(), "error");
        assert_eq!((body.read(CHUNK_BYTES + 5).await, body.succeeds().await), (None, false));
    }
}
