//! Reads one subscription's events from the log and sends them to its endpoint, while this agent is the class's sender.

use std::convert::Infallible;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::record::{Event, Record, Sent, Step};
use super::state::State;
use super::{Host, Response, Subscriptions};
use crate::log::{self, Log};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between records of the progress.
const RECORD_INTERVAL: Duration = Duration::from_millis(200);
/// Sending waits while progress of this age is not in the log, which limits what a failover repeats.
const MAX_UNRECORDED: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);
/// How long an event may fail before that is reported.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// The statuses that blame the event. Any other may end, as when an expired key is replaced.
const REFUSALS: [u16; 3] = [400, 413, 422];

pub(super) struct Sender<'a> {
    pub(super) subscriptions: &'a Subscriptions,
    pub(super) log: &'a dyn Log,
    pub(super) host: &'a dyn Host,
    pub(super) agent: &'a str,
    pub(super) name: &'a str,
}

/// The progress that the log lacks, and since when it lacks any.
type Unrecorded = watch::Sender<Option<(Sent, Instant)>>;

impl Sender<'_> {
    /// Runs until dropped.
    pub(super) async fn run(&self) {
        loop {
            self.subscriptions.wait(POLL_INTERVAL, |state| state.quorum.is_sender()).await;
            let unrecorded = Unrecorded::default();
            tokio::select! {
                biased;
                () = self.subscriptions.wait(POLL_INTERVAL, |state| !state.quorum.is_sender()) => {}
                () = self.record_progress(&unrecorded) => {}
                () = self.keep_sending(&unrecorded) => {}
            }
        }
    }

    async fn keep_sending(&self, unrecorded: &Unrecorded) {
        let (unsent_from, mut count) = (|state: &State| state.ledger.get(self.name)?.unsent_from, 0);
        loop {
            self.subscriptions.wait(POLL_INTERVAL, |state| unsent_from(state).is_some()).await;
            let Some(from) = unsent_from(&self.subscriptions.state()) else { continue };
            let Err(error) = self.send_from(from, &mut count, unrecorded).await;
            // An unavailable log is reported elsewhere.
            if !error.retryable() && unsent_from(&self.subscriptions.state()) == Some(from) {
                self.report(Some(format!("its events cannot be read: {error}")));
            }
            sleep(READ_TIMEOUT).await;
        }
    }

    /// `from` is a record that counts, and `count` the number of events that this agent knows to be sent.
    async fn send_from(
        &self,
        from: Position,
        count: &mut u64,
        unrecorded: &Unrecorded,
    ) -> Result<Infallible, log::Error> {
        let (mut reader, mut end) = (self.log.read(from).await?, None);
        loop {
            for stored in reader.next(READ_TIMEOUT).await?.entries {
                let record =
                    Record::read(&stored.entry.body).filter(|record| record.subscription == self.name);
                let Some(Record { step: Step::Append(append), .. }) = record else { continue };
                if end.is_some_and(|end| !append.continues(end)) {
                    continue;
                }
                end = Some(append.end());
                for (number, event) in (append.sequence + 1..).zip(&append.events) {
                    if number > *count {
                        self.send(
                            event,
                            Sent { count: number, entry: stored.entry.position, refusal: None },
                            unrecorded,
                        )
                        .await;
                        *count = number;
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns once the endpoint has accepted or refused the event, from this agent or an earlier sender.
    async fn send(&self, event: &Event, sent: Sent, unrecorded: &Unrecorded) {
        let (started, mut backoff) = (Instant::now(), FIRST_BACKOFF);
        let is_unsent = || {
            self.subscriptions.state().ledger.get(self.name).is_some_and(|active| active.sent < sent.count)
        };
        while is_unsent() {
            if self.host.is_paused(self.name)
                || unrecorded.borrow().is_some_and(|(_, since)| since.elapsed() > MAX_UNRECORDED)
            {
                self.report(None);
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let (why, retry_after) = match self.host.post(self.name, event).await {
                Ok(Response { status: 200..300, .. }) => {
                    unrecorded.send_modify(|own| {
                        *own = Some((sent, own.map_or_else(Instant::now, |(_, since)| since)))
                    });
                    break;
                }
                Ok(Response { status, .. }) if REFUSALS.contains(&status) => {
                    tracing::warn!(subscription = self.name, cause = %event.at.cause, status, "the endpoint refused an event");
                    self.record(Sent { refusal: Some((event.at.cause, status)), ..sent }).await;
                    break;
                }
                Ok(Response { status, retry_after }) => {
                    (format!("the endpoint responds with {status}"), retry_after)
                }
                Err(why) => (why, None),
            };
            let delay = retry_after.unwrap_or_default().clamp(backoff, MAX_RETRY_AFTER);
            self.report((started.elapsed() + delay >= STALLED_AFTER).then_some(why));
            sleep(delay).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
        self.report(None);
    }

    async fn record_progress(&self, unrecorded: &Unrecorded) {
        let mut changes = unrecorded.subscribe();
        loop {
            let Ok(Some((sent, _))) = changes.wait_for(Option::is_some).await.map(|own| *own) else { return };
            let started = Instant::now();
            self.record(sent).await;
            unrecorded.send_modify(|own| {
                *own = own.filter(|(last, _)| *last != sent).map(|(last, _)| (last, started))
            });
            sleep(RECORD_INTERVAL).await;
        }
    }

    async fn record(&self, sent: Sent) {
        let entry =
            Record { subscription: self.name.into(), agent: self.agent.into(), step: Step::Sent(sent) }
                .entry();
        while self.log.append(&entry).await.is_err() {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn report(&self, problem: Option<String>) {
        self.subscriptions.0.send_if_modified(|state| {
            let before = state.send_problems.remove(self.name);
            if let Some(problem) = problem.as_ref().filter(|_| before.is_none()) {
                tracing::warn!(subscription = self.name, problem, "cannot send events");
            }
            state.send_problems.extend(problem.map(|problem| (self.name.to_owned(), problem)));
            false
        });
    }
}
