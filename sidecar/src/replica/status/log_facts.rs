//! What the log says at the replica's position.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replica::core::decision::ActiveSettings;
use crate::replica::core::log_index::LogIndex;
use crate::replica::core::schedules::ActiveSchedules;
use crate::replica::core::totals::AppliedTotals;
use crate::scale::Scale;

#[derive(Debug, Default)]
pub(crate) struct LogFacts {
    pub(crate) settings: Option<Arc<ActiveSettings>>,
    /// The highest protocol level seen. A replay does not lower it.
    pub(crate) level: Option<u32>,
    pub(crate) scale: Scale,
    pub(crate) totals: Arc<AppliedTotals>,
    pub(crate) schedules: watch::Sender<Arc<ActiveSchedules>>,
    /// When the replica last passed the note of a lagging agent of its class.
    pub(crate) lag_note_passed: Option<Instant>,
    /// It has its own lock, so that a search does not hold up the status.
    pub(crate) index: Arc<Mutex<LogIndex>>,
}

impl LogFacts {
    pub(crate) fn set_settings(&mut self, settings: &Arc<ActiveSettings>) {
        self.level = self.level.max(Some(settings.log.level()));
        self.scale
            .set_concurrency(settings.class.extensions.concurrency.as_ref().map_or(0, |keys| keys.limit));
        self.settings = Some(Arc::clone(settings));
    }
}
