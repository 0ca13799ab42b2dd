//! Tunes the C allocator and returns freed memory to the kernel after load spikes.

use std::time::Duration;

use crate::native::{disable_fastbins, map_large_blocks, trim, use_single_arena};

/// Interval between heap trims. A trim takes about 1 ms, or 15 ms after a load spike.
const TRIM_INTERVAL: Duration = Duration::from_secs(10);

/// Tunes the allocator for request handling by disabling glibc's fastbins. Affects all threads.
pub fn prepare_heap() {
    disable_fastbins();
}

/// Makes all threads share one malloc arena. This saves about 10% of memory and suits processes with little
/// concurrent allocation. Call it before starting other threads.
pub fn share_heap() {
    use_single_arena();
}

/// Returns each large block to the kernel as soon as it is freed. That costs some time for large buffers, but keeps the
/// resident memory close to what is in use.
pub fn release_large_blocks() {
    map_large_blocks();
}

/// Periodically returns free memory to the kernel until `stop` completes. Requires a Tokio runtime.
pub async fn trim_heap_periodically(stop: impl Future<Output = ()>) {
    tokio::pin!(stop);
    loop {
        tokio::select! {
            biased;
            () = &mut stop => return,
            () = tokio::time::sleep(TRIM_INTERVAL) => {}
        }
        // Trimming would stall a worker thread. The task fails only during shutdown.
        let _ = tokio::task::spawn_blocking(trim).await;
    }
}
