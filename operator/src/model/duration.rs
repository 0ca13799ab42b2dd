//! Converts the durations of a spec.

use std::time::Duration;

/// A negative duration becomes 0, which validation rejects.
pub(crate) fn milliseconds(duration: kube::core::Duration) -> u64 {
    match duration.is_negative() {
        true => 0,
        false => u64::try_from(Duration::from(duration).as_millis()).unwrap_or(u64::MAX),
    }
}
