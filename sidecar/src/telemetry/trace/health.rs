//! Tracks whether the collector accepts spans.

use std::sync::Arc;

use parking_lot::Mutex;

/// The result of the latest export. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ExportHealth(Arc<Mutex<Option<String>>>);

impl ExportHealth {
    /// Stores the result, and logs only the start of an outage.
    pub(super) fn record(&self, error: Option<String>) {
        let mut last = self.0.lock();
        if let (None, Some(error)) = (&*last, &error) {
            tracing::warn!(error, "cannot export spans; dropping them until the collector accepts them");
        }
        *last = error;
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
