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
pub(super) type TaskExit = (&'static str, Result<(), Box<dyn std::error::Error + Send + Sync>>);

/// How long shutdown waits for tasks to finish. The kubelet kills the process after 30 seconds.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the listeners stay open after shutdown begins. Nodes keep routing admission requests here until the
/// endpoint's removal reaches them, and a failed request rejects a labeled pod.
///
/// A time without requests does not show that the removal has arrived. Pods may be created rarely, or the API server
/// may be using a connection to another replica.
const DRAIN_DELAY: Duration = Duration::from_secs(20);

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
    mut tasks: JoinSet<TaskExit>,
    mut listeners: JoinSet<TaskExit>,
    tokens: ShutdownTokens,
) -> Result<(), Error> {
    let ShutdownTokens { stop, release, close } = tokens;
    let first = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        exit = tasks.join_next() => Err(exit_error(exit)),
        exit = listeners.join_next() => Err(exit_error(exit)),
    };
    stop.cancel();
    let stop_writers = async {
        while tasks.len() > 1 && tasks.join_next().await.is_some() {}
        release.cancel();
        while tasks.join_next().await.is_some() {}
    };
    let drain_listeners = async {
        if first.is_ok() {
            sleep(DRAIN_DELAY).await;
        }
        close.cancel();
        while listeners.join_next().await.is_some() {}
    };
    if timeout(SHUTDOWN_TIMEOUT, async { tokio::join!(stop_writers, drain_listeners) }).await.is_err() {
        // If a writer is still running, the Lease is not released, so that no other replica takes over early.
        tracing::warn!("some tasks did not stop within {SHUTDOWN_TIMEOUT:?}");
    }
    first
}

fn exit_error(exit: Option<Result<TaskExit, JoinError>>) -> Error {
    match exit {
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
    fn running(tokens: &ShutdownTokens) -> [JoinSet<TaskExit>; 2] {
        let task = |token: CancellationToken, delay| async move {
            token.cancelled().await;
            sleep(Duration::from_secs(delay)).await;
            ("task", Ok(()))
        };
        let [mut tasks, mut listeners] = [JoinSet::new(), JoinSet::new()];
        tasks.spawn(task(tokens.stop.clone(), 1));
        tasks.spawn(task(tokens.release.clone(), 0));
        listeners.spawn(task(tokens.close.clone(), 0));
        [tasks, listeners]
    }

    #[tokio::test(start_paused = true)]
    async fn the_lease_is_released_after_the_writers_stop_and_listeners_close_after_the_drain_delay() {
        let tokens = ShutdownTokens::new(CancellationToken::new());
        let [tasks, listeners] = running(&tokens);
        let supervisor = tokio::spawn(supervise(tasks, listeners, tokens.clone()));
        let started = Instant::now();
        tokens.stop.cancel();
        tokens.release.cancelled().await;
        assert_eq!(started.elapsed(), Duration::from_secs(1));
        assert!(!tokens.close.is_cancelled());
        supervisor.await.unwrap().unwrap();
        assert_eq!(started.elapsed(), DRAIN_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn listeners_stay_open_without_requests_and_close_within_the_grace_period() {
        let tokens = ShutdownTokens::new(CancellationToken::new());
        let [tasks, listeners] = running(&tokens);
        let supervisor = tokio::spawn(supervise(tasks, listeners, tokens.clone()));
        tokens.stop.cancel();
        sleep(Duration::from_secs(19)).await;
        assert!(!tokens.close.is_cancelled());
        timeout(Duration::from_secs(10), supervisor).await.unwrap().unwrap().unwrap();
        assert!(tokens.close.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn an_early_task_exit_shuts_down_without_the_drain_delay() {
        let tokens = ShutdownTokens::new(CancellationToken::new());
        let [mut tasks, listeners] = running(&tokens);
        tasks.spawn(async { ("early", Ok(())) });
        let started = Instant::now();
        let error = supervise(tasks, listeners, tokens).await.unwrap_err();
        assert!(matches!(error, Error::Ended("early")), "{error}");
        assert_eq!(started.elapsed(), Duration::from_secs(1));
    }
}
