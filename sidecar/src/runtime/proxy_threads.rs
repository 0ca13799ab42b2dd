//! Gives the proxy threads of its own where there are cores for them, so that reads do not queue behind Raft.

use std::num::NonZero;

use tokio::runtime::{Builder, Handle, Runtime};

/// Cores that are left to the main thread and the apply loop. With fewer, handing requests between threads costs
/// more than it gains.
const RESERVED_CORES: usize = 2;
const MAX_THREADS: usize = 4;

/// The proxy's runtime. `None` means that it shares the main thread.
#[derive(Debug)]
pub(super) struct ProxyThreads(Option<Runtime>);

impl ProxyThreads {
    /// Without a `count`, it follows from the container's CPU limit.
    pub(super) fn start(count: Option<u8>) -> std::io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let count = count.map_or(default_count(cores), usize::from);
        let build = || {
            Builder::new_multi_thread()
                .worker_threads(count)
                .max_blocking_threads(4)
                .thread_stack_size(1 << 20)
                .thread_name("proxy")
                .enable_all()
                .build()
        };
        (count > 0).then(build).transpose().map(Self)
    }

    pub(super) fn handle(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for ProxyThreads {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which a task must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn default_count(cores: usize) -> usize {
    cores.saturating_sub(RESERVED_CORES).min(MAX_THREADS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_thread_count_is_the_cores_minus_two_and_at_most_four() {
        assert_eq!([1, 2, 3, 6, 64].map(default_count), [0, 0, 1, 4, 4]);
    }
}
