//! Tests how large bodies wait for space, on paused time.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::StreamExt;
use futures::future::join_all;
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, sleep};

use super::*;

const LIMIT: BodyLimit = BodyLimit { bytes: 16 << 20, advice: "" };
const FAST: Duration = Duration::from_millis(20);

struct Announced(Body, usize);

impl hyper::body::Body for Announced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.1 as u64)
    }
}

/// A body in 100 numbered pieces, each of which takes `interval`. `sent` counts the bytes that are read.
fn counted(bytes: usize, interval: Duration, sent: Arc<AtomicUsize>) -> Body {
    Body::from_stream(stream::iter(0..100).then(move |piece| {
        let sent = sent.clone();
        async move {
            sleep(interval).await;
            sent.fetch_add(bytes / 100, Ordering::Relaxed);
            Ok::<_, Infallible>(Bytes::from(vec![piece; bytes / 100]))
        }
    }))
}

fn upload(bytes: usize, interval: Duration) -> Body {
    Body::new(Announced(counted(bytes, interval, Arc::default()), bytes))
}

#[tokio::test(start_paused = true)]
async fn an_upload_needs_a_minimum_rate_and_any_other_body_a_total_time() {
    let budget = BodyBudget::default();
    let slow = |bytes| upload(bytes, Duration::from_secs(2));
    assert_eq!(budget.read_upload(LIMIT, slow(5_000_000)).await.unwrap().bytes.len(), 5_000_000);
    let late = budget.read_upload(LIMIT, slow(2_000_000)).await.unwrap_err();
    assert_eq!(late.status(), StatusCode::REQUEST_TIMEOUT);
    let late = budget.read_up_to(LIMIT, slow(5_000_000)).await.unwrap_err();
    assert_eq!(late.status(), StatusCode::REQUEST_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_fast_start_does_not_let_an_upload_hold_its_space_for_long() {
    let start = stream::iter([Ok::<_, Infallible>(Bytes::from(vec![0; 15 << 20]))]);
    let started = Instant::now();
    let late =
        BodyBudget::default().read_upload(LIMIT, Body::from_stream(start.chain(stream::pending()))).await;
    assert_eq!(late.unwrap_err().status(), StatusCode::REQUEST_TIMEOUT);
    assert_eq!(started.elapsed(), BODY_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn concurrent_large_bodies_all_finish_within_the_budget() {
    const CLIENTS: usize = 12;
    for (is_announced, is_upload) in [(true, true), (false, true), (true, false), (false, false)] {
        let budget = BodyBudget::default();
        let held = Arc::new(AtomicUsize::new(0));
        let client = async |number: usize| {
            let bytes = [2_000_000, 8_000_000, 16_000_000][number % 3];
            let body = counted(bytes, FAST / 4, held.clone());
            let body = if is_announced { Body::new(Announced(body, bytes)) } else { body };
            let read = match is_upload {
                true => budget.read_upload(LIMIT, body).await,
                false => budget.read_patiently(LIMIT, body).await,
            };
            let read = read.unwrap();
            assert!(read.bytes.len() == bytes && read.bytes.is_sorted() && !read.uses_reserve);
            sleep(Duration::from_secs(1)).await;
            // A body that waits holds one piece beyond its share.
            assert!(held.fetch_sub(bytes, Ordering::Relaxed) <= 2 * LIMIT.bytes + CLIENTS * 160_000);
        };
        join_all((0..CLIENTS).map(client)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_uploads_hold_only_what_they_have_sent() {
    let budget = BodyBudget::default();
    let slow =
        join_all((0..8).map(|_| budget.read_upload(LIMIT, upload(16_000_000, Duration::from_secs(5)))));
    let fast = async {
        sleep(Duration::from_secs(20)).await;
        budget.read_upload(LIMIT, upload(16_000_000, FAST)).await
    };
    tokio::select! {
        _ = slow => panic!("the slow uploads ended first"),
        read = fast => assert_eq!(read.unwrap().bytes.len(), 16_000_000),
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_space_is_bounded_and_not_counted_against_the_sender_and_excludes_no_smaller_body() {
    let budget = BodyBudget::default();
    let read = |bytes| budget.read_upload(LIMIT, Body::from(vec![b'x'; bytes]));
    let held = [read(LIMIT.bytes).await.unwrap(), read(LIMIT.bytes).await.unwrap()];
    let started = Instant::now();
    for bytes in [200, MAX_PAYLOAD] {
        assert!(!read(bytes).await.unwrap().uses_reserve);
    }
    assert!(budget.read_up_to(LIMIT, Body::from(vec![b'x'; 2 << 20])).await.is_err());
    assert!(budget.reserve(vec![b'x'; 2 << 20].into(), LIMIT.bytes).is_err());
    assert_eq!(started.elapsed(), Duration::ZERO);
    assert_eq!(read(2 << 20).await.unwrap_err().status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(started.elapsed(), SPACE_TIMEOUT);

    let release = async {
        sleep(SPACE_TIMEOUT - Duration::from_secs(1)).await;
        drop(held);
    };
    let (read, ()) = tokio::join!(budget.read_patiently(LIMIT, upload(2_000_000, 10 * FAST)), release);
    assert_eq!(read.unwrap().bytes.len(), 2_000_000);
}
