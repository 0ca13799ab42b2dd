//! The listener's end of a stream. Each message has the limits of a request on its size, memory and time.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use futures::future::{MaybeDone, maybe_done};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::backend::raft::peers::framing::{Frame, FrameReader};
use crate::backend::raft::peers::{MAX_BODY_BYTES, REQUEST_TIMEOUT, error_chain};

/// Maximum number of messages of one stream that are being handled. Flow control holds back the others.
const MAX_PENDING: usize = 64;

/// A request extension, which the listener adds if it has not read the body.
#[derive(Clone, Debug)]
pub(super) struct StreamLimits {
    /// The memory budget of all agents' requests.
    pub(super) memory: Arc<Semaphore>,
    pub(super) stop: CancellationToken,
}

struct Message {
    bytes: Bytes,
    deadline: Instant,
    _memory: OwnedSemaphorePermit,
}

/// Returns a body with the response to each message of `request`, in order. Returns `None` if the listener has not
/// accepted the request as a stream.
///
/// Messages are handled concurrently, but each call of `handle` runs until it first has to wait before the next one
/// starts. The stream fails if `handle` does, and ends when the listener closes.
pub(crate) fn respond<F>(mut request: Request, handle: impl Fn(Bytes) -> F + Send + 'static) -> Option<Body>
where
    F: Future<Output = Result<Frame, String>> + Send + 'static,
{
    let StreamLimits { memory, stop } = request.extensions_mut().remove()?;
    let chunks = request.into_body().into_data_stream().map_err(|error| error_chain(&error));
    let messages = stream::unfold((FrameReader::new(chunks), memory), |(mut reader, memory)| async move {
        let message = read(&mut reader, &memory).await;
        let message = message.inspect_err(|why| tracing::debug!(why, "closing a peer's stream")).ok()?;
        Some((message, (reader, memory)))
    });
    let responses = messages.take_until(stop.cancelled_owned()).map(move |message| {
        let Message { bytes, deadline, _memory: memory } = message;
        let response = timeout_at(deadline, handle(bytes));
        async move {
            let _memory = memory;
            let response = response.await.map_err(|_| "the message timed out".to_owned())?;
            response.map(|frame| frame.0)
        }
    });
    Some(Body::from_stream(in_order(responses.boxed())))
}

async fn read(
    reader: &mut FrameReader<impl Stream<Item = Result<Bytes, String>> + Unpin>,
    memory: &Arc<Semaphore>,
) -> Result<Message, String> {
    let length = reader.length(MAX_BODY_BYTES).await?;
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let message = async {
        let reserved = memory.clone().acquire_many_owned(u32::try_from(length).unwrap_or(u32::MAX)).await;
        let reserved = reserved.map_err(|error| error.to_string())?;
        Ok(Message { bytes: reader.message(length).await?, deadline, _memory: reserved })
    };
    timeout_at(deadline, message).await.map_err(|_| "the message did not arrive in time".to_owned())?
}

/// Like [`StreamExt::buffered`], which does not promise to start the futures in order.
fn in_order<F: Future<Output: Unpin>>(
    futures: impl Stream<Item = F> + Unpin,
) -> impl Stream<Item = F::Output> {
    let mut futures = futures.fuse();
    let mut pending: VecDeque<MaybeDone<Pin<Box<_>>>> = VecDeque::new();
    stream::poll_fn(move |context| {
        while pending.len() < MAX_PENDING
            && let Poll::Ready(Some(future)) = futures.poll_next_unpin(context)
        {
            // tokio would otherwise interrupt a future that has nothing to wait for.
            let mut future = maybe_done(Box::pin(unconstrained(future)));
            let _ = future.poll_unpin(context);
            pending.push_back(future);
        }
        let Some(first) = pending.front_mut() else {
            return if futures.is_done() { Poll::Ready(None) } else { Poll::Pending };
        };
        ready!(first.poll_unpin(context));
        let output = Pin::new(first).take_output();
        pending.pop_front();
        Poll::Ready(output)
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::sync::mpsc;
    use tokio::time::{sleep, timeout};

    use super::*;

    /// A stream with the given chunks, whose caller then stays connected.
    fn request(chunks: Vec<Bytes>, memory: &Arc<Semaphore>, stop: &CancellationToken) -> Request {
        let chunks = stream::iter(chunks).chain(stream::pending()).map(Ok::<_, Infallible>);
        let mut request = Request::new(Body::from_stream(chunks));
        request.extensions_mut().insert(StreamLimits { memory: memory.clone(), stop: stop.clone() });
        request
    }

    fn numbers(count: u8) -> Vec<Bytes> {
        (0..count).map(|number| Frame::encode(&number).unwrap().0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn messages_start_and_are_answered_in_order_although_later_ones_finish_first() {
        let (sender, mut started) = mpsc::channel(256);
        let request = request(numbers(200), &Arc::new(Semaphore::new(1000)), &CancellationToken::new());
        let body = respond(request, move |message| {
            let sender = sender.clone();
            async move {
                sender.send(message[0]).await.unwrap();
                sleep(Duration::from_millis(200 - u64::from(message[0]))).await;
                Ok(Frame::encode(&message[0]).unwrap())
            }
        });
        let responses = body.unwrap().into_data_stream().take(200);
        assert_eq!(responses.try_collect::<Vec<_>>().await.unwrap(), numbers(200));
        for number in 0..200 {
            assert_eq!(started.try_recv(), Ok(number));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pending_messages_are_limited_in_number_memory_and_time() {
        for (budget, expected) in [(1000, MAX_PENDING), (5, 5)] {
            let memory = Arc::new(Semaphore::new(budget));
            let started = Arc::new(Mutex::new(0));
            let count = started.clone();
            let body = respond(request(numbers(100), &memory, &CancellationToken::new()), move |_| {
                *count.lock() += 1;
                std::future::pending()
            });
            let mut responses = body.unwrap().into_data_stream();
            assert!(timeout(REQUEST_TIMEOUT / 2, responses.next()).await.is_err());
            assert_eq!(*started.lock(), expected);
            assert!(responses.next().await.unwrap().is_err());
            drop(responses);
            assert_eq!(memory.available_permits(), budget);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_ends_at_an_oversized_or_unfinished_message_and_when_the_listener_closes() {
        let memory = Arc::new(Semaphore::new(1000));
        for chunks in
            [vec![Bytes::from_static(&[255; 4])], vec![Bytes::from_static(&[0, 0, 0, 2, 1])], vec![]]
        {
            let stop = CancellationToken::new();
            let is_idle = chunks.is_empty();
            let body = respond(request(chunks, &memory, &stop), |_| std::future::pending());
            let mut responses = body.unwrap().into_data_stream();
            if is_idle {
                assert!(timeout(2 * REQUEST_TIMEOUT, responses.next()).await.is_err());
                stop.cancel();
            }
            assert!(responses.next().await.is_none());
            assert_eq!(memory.available_permits(), 1000);
        }
    }
}
