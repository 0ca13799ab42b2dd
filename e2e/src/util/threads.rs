//! Stops and joins the scoped threads that run beside a test.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;

use anyhow::{Result, anyhow};

/// Waits for a thread, and turns its panic into an error.
pub fn join<T>(thread: ScopedJoinHandle<'_, T>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a background thread panicked"))
}

/// Runs `work` and then sets `stop`, even after a panic. Otherwise the scope would wait for its threads forever.
pub fn stop_after<T>(stop: &AtomicBool, work: impl FnOnce() -> T) -> T {
    let _guard = StopOnDrop(stop);
    work()
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_sets_the_stop_flag_and_becomes_an_error() {
        let stop = AtomicBool::new(false);
        let result: Result<()> =
            std::thread::scope(|scope| join(scope.spawn(|| stop_after(&stop, || panic!("expected")))));
        assert!(result.is_err());
        assert!(stop.load(Ordering::SeqCst));
    }
}
