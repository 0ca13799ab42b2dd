//! Sets up a sidecar process: the allocator, logging and the async runtime.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;

/// Default log filter. openraft would otherwise log every failed RPC to a dead member, ten times a second.
const DEFAULT_LOG_FILTER: &str = "info,openraft=error";

/// Time to wait at exit for threads blocked in librdkafka or storage before abandoning them.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Tunes the allocator and starts logging JSON lines to standard output. Call it once, first.
pub fn prepare() {
    decree_kafka::prepare_heap();
    decree_kafka::release_large_blocks();
    let filter = tracing_subscriber::EnvFilter::try_from_env("DECREE_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(DEFAULT_LOG_FILTER));
    let filter = decree_pulsar::LOG_DIRECTIVE
        .parse()
        .into_iter()
        .fold(filter, tracing_subscriber::EnvFilter::add_directive);
    tracing_subscriber::fmt().json().flatten_event(true).with_env_filter(filter).init();
}

/// Logs the error, if there is one.
pub fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "exiting with an error");
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` on a new runtime.
///
/// # Errors
/// The error of `work`, with `context` as its context.
pub fn block_on<E: std::error::Error + Send + Sync + 'static>(
    work: impl Future<Output = Result<(), E>>,
    context: &'static str,
) -> anyhow::Result<()> {
    // The listeners and Raft share one thread, because waking another thread costs more than most of their
    // work. The apply loop and disk I/O have their own threads. Stack pages use memory only once they are
    // touched.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(8)
        .thread_stack_size(1 << 20)
        .thread_name("decree")
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let result = runtime.block_on(work).context(context);
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    result
}
