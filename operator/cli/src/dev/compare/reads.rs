//! `--compare-reads`: repeats each read on all copies, while the front holds back new requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::settings::ClassSettings;
use http::Request;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, timeout};

use super::advice::Source;
use super::report::{Reports, Subject};
use super::sample::{self, Sample, Sampler};
use crate::client::sidecar::status::Status;
use crate::dev::agent::Agent;
use crate::dev::class::Statuses;
use crate::render::compare::difference::Place;
use crate::util::output::excerpt;

/// More than the front has connections, each of which adds one read at a time.
const QUEUE_CAPACITY: usize = 512;
/// The time limit for comparing one read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, the waiting requests pass before the next read is compared.
const MAX_HOLD: Duration = Duration::from_secs(2);
/// After a slow failure, reads are not compared for this long, so that a stuck copy does not slow every request.
const PAUSE: Duration = Duration::from_secs(10);
const TITLE_LENGTH: usize = 300;

/// The front's side of the comparison.
#[derive(Clone, Debug)]
pub(in crate::dev) struct Handle {
    reads: mpsc::Sender<Request<Bytes>>,
    gate: Arc<Mutex<()>>,
}

#[derive(Debug)]
pub(in crate::dev) struct Queue {
    reads: mpsc::Receiver<Request<Bytes>>,
    gate: Arc<Mutex<()>>,
}

pub(in crate::dev) fn queue() -> (Handle, Queue) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    let gate = Arc::default();
    (Handle { reads: sender, gate: Arc::clone(&gate) }, Queue { reads: receiver, gate })
}

impl Handle {
    /// Waits while reads are being compared: at most [`MAX_HOLD`] and [`READ_TIMEOUT`].
    pub(in crate::dev) async fn pass_gate(&self) {
        drop(self.gate.lock().await);
    }

    /// Queues a request that is known to be a read. It is dropped if the queue is full.
    pub(in crate::dev) fn compare(&self, read: Request<Bytes>) {
        let _ = self.reads.try_send(read);
    }
}

/// Runs until every [`Handle`] is dropped.
pub(super) async fn run(
    agents: &[Agent],
    class: &ClassSettings,
    Queue { mut reads, gate }: Queue,
    statuses: watch::Receiver<Statuses>,
    reports: &Reports,
) {
    // A read usually matches no rule, so the pointers of all rules apply.
    let ignored = class.extensions.digest_ignore.concat();
    let mut resume_at = Instant::now();
    while let Some(first) = reads.recv().await {
        let _closed = gate.lock().await;
        let closed_at = Instant::now();
        let mut next = Some(first);
        while let Some(read) = next
            && Instant::now() >= resume_at
        {
            let ready = sample::select(agents, &statuses.borrow(), Status::is_serving);
            let started = Instant::now();
            if let Err(error) = compare(&read, &ready, &ignored, reports).await {
                reports.note(format!("some reads are not compared: {error:#}"));
                if started.elapsed() > MAX_HOLD {
                    resume_at = Instant::now() + PAUSE;
                }
            }
            next = if closed_at.elapsed() < MAX_HOLD { reads.try_recv().ok() } else { None };
        }
    }
}

async fn compare(
    request: &Request<Bytes>,
    agents: &[&Agent],
    ignored: &[String],
    reports: &Reports,
) -> anyhow::Result<()> {
    let method = request.method();
    let uri = request.uri();
    let body = std::str::from_utf8(request.body()).unwrap_or("(binary)");
    let title = excerpt(format!("the read {method} {uri} {body}").trim_end(), TITLE_LENGTH);
    let subject = Subject::new(Source::Read, method.as_str(), uri.path(), &title);
    let is_wanted = |place: &Place| {
        !matches!(place, Place::Layout | Place::OtherHeader(_)) && reports.is_new(&subject, place)
    };
    let sampler = Sampler { request, address: |agent| agent.proxy, ignored, is_wanted: &is_wanted };
    let sample = timeout(READ_TIMEOUT, sampler.take(agents)).await;
    let Sample { finding, volatile } =
        sample.map_err(|_| anyhow::anyhow!("they take over {READ_TIMEOUT:?}"))??;
    let new: Vec<_> = volatile.iter().filter(|place| reports.remember(&subject, place)).collect();
    if let Some(place) = new.into_iter().find(|place| !place.is_header()) {
        let advice = if method.is_safe() { "" } else { " If this request changes state, it needs a rule." };
        let what = excerpt(&format!("{method} {}: {place}", uri.path()), TITLE_LENGTH);
        reports.note(format!("{what} changes from one read to the next, so it is not compared.{advice}"));
    }
    reports.report(&subject, finding);
    Ok(())
}
