//! Lets concurrent callers share a request whose result must not be older than their call.

use std::future::pending;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};

use super::pacer::Pacer;

/// Sends each waiter in `queue` the result of a request that started after the waiter was queued. A waiter never joins a
/// request that is in flight. While `may_overlap` is true, a [`Pacer`] decides whether it waits for that one to finish.
///
/// Returns when the queue is closed.
pub(crate) async fn serve<T: Clone, F: Future<Output = T>>(
    mut queue: mpsc::Receiver<oneshot::Sender<T>>,
    may_overlap: impl Fn() -> bool,
    request: impl Fn() -> F,
) {
    let capacity = queue.max_capacity();
    let mut pacer = Pacer::default();
    let mut in_flight = FuturesUnordered::new();
    loop {
        let mut waiters = Vec::new();
        let count = in_flight.len();
        let next_batch = async {
            if count > 0 && !may_overlap() {
                pending::<()>().await;
            }
            pacer.ready(count).await;
            queue.recv_many(&mut waiters, capacity).await
        };
        tokio::select! {
            biased;
            Some(duration) = in_flight.next() => pacer.finish(duration),
            received = next_batch => if received == 0 { return },
        }
        waiters.retain(|waiter| !waiter.is_closed());
        if waiters.is_empty() {
            continue;
        }
        let started = pacer.start();
        let response = request();
        in_flight.push(async move {
            let result = response.await;
            for waiter in waiters {
                // The caller may have stopped waiting.
                let _ = waiter.send(result.clone());
            }
            started.elapsed()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(160);

    /// Calls once every millisecond. Returns the longest call and the number of requests.
    async fn call_steadily(may_overlap: bool) -> (Duration, usize) {
        let (sender, queue) = mpsc::channel(1024);
        let request = async || {
            let started = Instant::now();
            sleep(ROUND_TRIP).await;
            started
        };
        tokio::spawn(serve(queue, move || may_overlap, request));
        let call = async |delay| {
            sleep(Duration::from_millis(delay)).await;
            let called = Instant::now();
            let (waiter, result) = oneshot::channel();
            sender.try_send(waiter).unwrap();
            let started = result.await.unwrap();
            assert!(started >= called, "the caller joined a request that was in flight");
            (called.elapsed(), started)
        };
        call(0).await;
        let (durations, requests): (Vec<_>, BTreeSet<_>) =
            join_all((0..480).map(call)).await.into_iter().unzip();
        (durations.into_iter().max().unwrap(), requests.len())
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_a_fraction_of_a_round_trip_and_shares_a_new_request() {
        let (longest, requests) = call_steadily(true).await;
        assert!(longest <= ROUND_TRIP + ROUND_TRIP / 16, "{longest:?}");
        assert_eq!(requests, 49);
    }

    #[tokio::test(start_paused = true)]
    async fn without_overlap_a_caller_waits_for_the_request_in_flight() {
        let (longest, requests) = call_steadily(false).await;
        assert!(longest > ROUND_TRIP + ROUND_TRIP / 2, "{longest:?}");
        assert_eq!(requests, 4);
    }
}
