//! Sends the response to a replicated request while the application is still producing it.
//!
//! The body ends cleanly only after the outcome is recorded. In every other case it is aborted, and the client can
//! retry with the id in the response's headers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio_util::task::AbortOnDropHandle;

use crate::proposal::{ProposalResponse, StreamedResponse};
use crate::server::body::{self, BodyBudget};
use crate::server::problem::Problem;
use crate::server::response::{abort, respond};
use crate::util::buffer::SMALL_BYTES;

/// The end of the recorded body, which the client had not received when it was recorded.
struct Remainder {
    offset: usize,
    bytes: Bytes,
    /// The response reached a time limit.
    is_stopped: bool,
}

/// Builds the response. `proposal` completes when the outcome is recorded, or will not be.
pub(super) fn response(
    StreamedResponse { head, body: live }: StreamedResponse,
    proposal: impl Future<Output = Result<ProposalResponse, Problem>> + Send + 'static,
    budget: BodyBudget,
) -> Response {
    let sent = Arc::new(AtomicUsize::new(0));
    // A task of its own, so that a client that stops reading holds neither a pending proposal nor unbudgeted memory.
    let remainder = AbortOnDropHandle::new(tokio::spawn(remainder(proposal, Arc::clone(&sent), budget)));
    let start = stream::unfold((live.clone(), Arc::clone(&sent)), |(mut live, sent)| async move {
        let data = live.read(sent.load(Ordering::Relaxed)).await?;
        sent.fetch_add(data.len(), Ordering::Relaxed);
        Some((data, (live, sent)))
    });
    let end = async move {
        let remainder = if live.has_succeeded() { remainder.await.ok().flatten() } else { None };
        let unsent = remainder.and_then(|Remainder { offset, bytes, is_stopped }| {
            let skipped = sent.load(Ordering::Relaxed).checked_sub(offset).filter(|n| *n <= bytes.len())?;
            Some((bytes.slice(skipped..), is_stopped))
        });
        let (bytes, is_aborted) = unsent.unwrap_or((Bytes::new(), true));
        stream::iter(body::chunks(bytes))
            .map(Ok)
            .chain(stream::iter(is_aborted.then(abort)).then(|abort| abort))
    };
    respond(head).map(|_| Body::from_stream(start.map(Ok).chain(stream::once(end).flatten())))
}

/// Returns `None` if there is no outcome, or the budget for slow clients is exhausted.
async fn remainder(
    proposal: impl Future<Output = Result<ProposalResponse, Problem>>,
    sent: Arc<AtomicUsize>,
    budget: BodyBudget,
) -> Option<Remainder> {
    let outcome = proposal.await.ok()?.outcome?;
    let offset = sent.load(Ordering::Relaxed);
    let unsent = outcome.body.get(offset..)?;
    let bytes = if unsent.len() <= SMALL_BYTES {
        // A slice would keep the whole body, and count as little.
        Bytes::copy_from_slice(unsent)
    } else {
        budget.reserve_bytes(outcome.body.clone())?.slice(offset..)
    };
    Some(Remainder { offset, bytes, is_stopped: outcome.is_stopped_stream() })
}
