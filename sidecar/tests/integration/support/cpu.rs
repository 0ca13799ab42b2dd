//! Runs the tests that saturate the CPU one at a time. Together they would make the sidecars of other tests miss
//! their timeouts on a small machine.

use std::fs::File;
use std::time::Duration;

use crate::wait::Deadline;

/// Covers all of these tests in a row on a slow machine.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Waits until no other such test runs, in this process or another. Keep the locked file until the test ends.
pub(crate) fn reserve() -> File {
    let binary = File::open(std::env::current_exe().unwrap()).unwrap();
    let deadline = Deadline::after(TIMEOUT).with_interval(Duration::from_millis(200));
    while binary.try_lock().is_err() {
        deadline.blocking_tick("the other load tests end");
    }
    binary
}
