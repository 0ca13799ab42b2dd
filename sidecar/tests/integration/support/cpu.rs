//! Runs the tests that saturate the CPU one at a time. Together they would make the sidecars of other tests miss
//! their timeouts on a small machine.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// Covers all of these tests in a row on a slow machine.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Waits until no other such test runs. Keep the guard until the test ends.
pub(crate) fn reserve() -> MutexGuard<'static, ()> {
    static CPU: Mutex<()> = Mutex::new(());
    CPU.try_lock_for(TIMEOUT).expect("the other load tests end")
}
