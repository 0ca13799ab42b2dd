//! What decides which agent appends the next note about the history.

use std::time::Duration;

/// How long an agent waits if it is behind, and may not have seen another's note yet, or if it is in a minority.
pub(crate) const LAST_RESORT_DELAY: Duration = Duration::from_secs(10);

/// What the writer knows besides the history.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Schedule {
    /// Random and constant for each agent, so that they do not take over together.
    pub(crate) jitter: Duration,
    /// The replica is behind the log's end.
    pub(crate) is_last_resort: bool,
    pub(crate) is_outvoted: bool,
    pub(crate) is_draining: bool,
}
