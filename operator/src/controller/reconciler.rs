//! The loop that both reconcilers run: bounded rounds with a timeout each, metrics and the requeue.

use std::time::{Duration, Instant};

use kube::runtime::controller::Action;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;

use crate::kubernetes::lease::Leadership;
use crate::telemetry::metrics::ResultLabel;

/// Timeout for one round, so that a hung call delays only this object and only for this long.
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_secs(60);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A failure that aborts the reconcile of the named object. All other failures are reported as conditions.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("failed to fetch the state of {0}")]
    Fetch(String, #[source] Cause),
    /// The status or the finalizer could not be written.
    #[error("failed to write the status of {0}")]
    Status(String, #[source] Cause),
    #[error("reconcile of {0} timed out after {ROUND_TIMEOUT:?}")]
    Late(String),
}

impl Error {
    /// The CamelCase reason used in metrics and in the `Ready` condition.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Fetch(..) => "FetchFailed",
            Self::Status(..) => "StatusFailed",
            Self::Late(_) => "TimedOut",
        }
    }
}

/// What to do after a round.
pub(super) enum Next {
    /// The object is gone, or needs no work until it changes.
    AwaitChange,
    /// Run another round to observe the changes just made.
    Repeat,
    /// No further progress is possible until the delay has passed. Holds the first problem's reason.
    Requeue { delay: Duration, problem: Option<&'static str> },
}

/// What differs between the reconcilers' loops.
pub(super) struct Reconciler<'a> {
    pub(super) leadership: &'a Leadership,
    pub(super) durations: &'a Histogram,
    pub(super) results: &'a Family<ResultLabel, Counter>,
    /// Requeue delay when the rounds are used up and work remains.
    pub(super) yield_delay: Duration,
}

impl Reconciler<'_> {
    /// Runs one reconcile and records its metrics. Abandons it if another operator replica takes over.
    pub(super) async fn run(
        self,
        reconcile: impl Future<Output = Result<Next, Error>>,
    ) -> Result<Action, Error> {
        let started = Instant::now();
        let result = tokio::select! {
            biased;
            () = self.leadership.lost() => return Ok(Action::await_change()),
            result = reconcile => result,
        };
        self.durations.observe(started.elapsed().as_secs_f64());
        let label = match &result {
            Ok(Next::Requeue { problem: Some(reason), .. }) => reason,
            Ok(_) => "ok",
            Err(error) => error.reason(),
        };
        self.results.get_or_create(&ResultLabel { result: label }).inc();
        Ok(match result? {
            Next::AwaitChange => Action::await_change(),
            Next::Repeat => Action::requeue(self.yield_delay),
            Next::Requeue { delay, .. } => Action::requeue(delay),
        })
    }
}

/// Runs up to `max` rounds, until one does not ask to be repeated.
pub(super) async fn rounds<E, F: Future<Output = Result<Next, E>>>(
    max: usize,
    round: impl Fn() -> F,
    timed_out: impl Fn() -> E,
) -> Result<Next, E> {
    for _ in 0..max {
        let next =
            tokio::time::timeout(ROUND_TIMEOUT, Box::pin(round())).await.map_err(|_| timed_out())??;
        if !matches!(next, Next::Repeat) {
            return Ok(next);
        }
    }
    Ok(Next::Repeat)
}

/// The error's source chain, outermost first.
pub(super) fn causes(error: &impl std::error::Error) -> Vec<String> {
    std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string).collect()
}
