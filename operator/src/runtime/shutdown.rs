//! Task supervision and ordered shutdown: stop the controllers, release the Lease, and close the listeners
//! after a drain delay.

use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The reason the operator exited. Every task must run until shutdown. If one exits early, so does the
/// process, and the kubelet restarts it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No Kubernetes client could be built, for example without a kubeconfig or service account.
    #[error("cannot configure the Kubernetes client")]
    Cluster(#[from] kube::Error),
    /// A task failed.
    #[error("task {task} failed")]
    Task {
        /// The task's name.
        task: &'static str,
        /// The task's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A task exited before shutdown.
    #[error("task {0} exited unexpectedly")]
    Ended(&'static str),
}

/// A task's name and result.
pub(super) type Ended = (&'static str, Result<(), Box<dyn std::error::Error + Send + Sync>>);

/// How long shutdown waits for tasks to finish.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the listeners stay open after shutdown begins. Nodes keep routing admission requests here until
/// the endpoint's removal reaches them, and an unanswered request rejects a labeled pod.
const DRAIN_DELAY: Duration = Duration::from_secs(5);

/// The cancellation tokens for each shutdown phase.
#[derive(Clone, Debug)]
pub(super) struct ShutdownTokens {
    /// Stops the tasks that reconcile and write.
    pub(super) stop: CancellationToken,
    /// Releases the Lease. Cancelled only after all writers have stopped, so that two operators never write
    /// at once.
    pub(super) release: CancellationToken,
    /// Closes the listeners.
    pub(super) close: CancellationToken,
}

impl ShutdownTokens {
    /// Shutdown begins when `stop` is cancelled.
    pub(super) fn new(stop: CancellationToken) -> Self {
        Self { stop, release: CancellationToken::new(), close: CancellationToken::new() }
    }
}

/// Waits for shutdown or for any task to exit, then stops the rest in order. `tasks` holds the writers and
/// the Lease task.
///
/// # Errors
/// Fails if a task exits before shutdown.
pub(super) async fn supervise(
    mut tasks: JoinSet<Ended>,
    mut listeners: JoinSet<Ended>,
    ends: ShutdownTokens,
) -> Result<(), Error> {
    let ShutdownTokens { stop, release, close } = ends;
    let first = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        ended = tasks.join_next() => Err(exit_error(ended)),
        ended = listeners.join_next() => Err(exit_error(ended)),
    };
    stop.cancel();
    let written = async {
        while tasks.len() > 1 && tasks.join_next().await.is_some() {}
        release.cancel();
        while tasks.join_next().await.is_some() {}
    };
    let answered = async {
        if first.is_ok() {
            sleep(DRAIN_DELAY).await;
        }
        close.cancel();
        while listeners.join_next().await.is_some() {}
    };
    if timeout(SHUTDOWN_TIMEOUT, async { tokio::join!(written, answered) }).await.is_err() {
        // If a writer is still running, the Lease is not released, so that no other replica takes over early.
        tracing::warn!("some tasks did not stop within {SHUTDOWN_TIMEOUT:?}");
    }
    first
}

fn exit_error(ended: Option<Result<Ended, JoinError>>) -> Error {
    match ended {
        Some(Ok((task, Ok(())))) => Error::Ended(task),
        Some(Ok((task, Err(source)))) => Error::Task { task, source },
        Some(Err(error)) => Error::Task { task: "unknown", source: error.into() },
        None => Error::Ended("all"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Two tasks and a listener that exit when cancelled. The writer takes one second to do so.
    fn running(ends: &ShutdownTokens) -> [JoinSet<Ended>; 2] {
        let told = |token: CancellationToken, later| async move {
            token.cancelled().await;
            sleep(Duration::from_secs(later)).await;
            ("told", Ok(()))
        };
        let [mut tasks, mut listeners] = [JoinSet::new(), JoinSet::new()];
        tasks.spawn(told(ends.stop.clone(), 1));
        tasks.spawn(told(ends.release.clone(), 0));
        listeners.spawn(told(ends.close.clone(), 0));
        [tasks, listeners]
    }

    #[tokio::test(start_paused = true)]
    async fn the_lease_goes_at_once_and_the_doors_stay_open_until_nobody_comes() {
        let ends = ShutdownTokens::new(CancellationToken::new());
        let [tasks, listeners] = running(&ends);
        let ended = tokio::spawn(supervise(tasks, listeners, ends.clone()));
        let begun = Instant::now();
        ends.stop.cancel();
        ends.release.cancelled().await;
        assert_eq!(begun.elapsed(), Duration::from_secs(1));
        assert!(!ends.close.is_cancelled());
        ended.await.unwrap().unwrap();
        assert_eq!(begun.elapsed(), DRAIN_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_ends_early_ends_all_without_a_farewell() {
        let ends = ShutdownTokens::new(CancellationToken::new());
        let [mut tasks, listeners] = running(&ends);
        tasks.spawn(async { ("early", Ok(())) });
        let begun = Instant::now();
        let error = supervise(tasks, listeners, ends).await.unwrap_err();
        assert!(matches!(error, Error::Ended("early")), "{error}");
        assert_eq!(begun.elapsed(), Duration::from_secs(1));
    }
}
