//! Tracks how far back the log reaches, and so which snapshots an export can start from.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::sleep;

use super::Snapshots;
use super::catalog::Catalog;
use super::manifest::Manifest;
use super::settings::Settings;

/// Interval between checks of where a topic starts.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Snapshots {
    /// Records the first position that the log or its archive still has, or 0 if nothing was trimmed.
    pub(crate) fn set_log_start(&self, start: Position) {
        *self.0.log_start.lock() = Some(start);
    }

    pub(super) fn log_start(&self) -> Option<Position> {
        *self.0.log_start.lock()
    }

    /// Follows the start of a topic. A Raft member reports its own.
    pub(super) async fn track_log_start(&self) {
        loop {
            self.enabled().await;
            if self.settings().is_some_and(|settings| !settings.stores_log)
                && let Ok(log) = self.log()
                && let Ok(start) = log.earliest().await
            {
                self.set_log_start(start);
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The positions of the snapshots that retention keeps, among one class's `trusted` ones, oldest first.
    pub(crate) fn retained(&self, settings: &Settings, mut trusted: Vec<&Manifest>) -> Vec<Position> {
        // A snapshot on a member's volume is useless once that member has purged the entries after it.
        let start = if settings.has_bucket() { Position(0) } else { self.log_start().unwrap_or_default() };
        trusted.retain(|manifest| manifest.first_read() >= start);
        settings.retention.map(|retention| retention.select(&trusted)).unwrap_or_default()
    }

    /// The earliest time at which the class can be exported. `Some(None)` stands for the log's start, and `None` for
    /// an unknown time.
    pub(super) fn restorable_from(&self, settings: &Settings, catalog: &Catalog) -> Option<Option<i64>> {
        let start = self.log_start()?;
        let oldest = catalog.trusted_of(&settings.class).find(|manifest| manifest.first_read() >= start);
        match start {
            // An imported snapshot is the start of the history.
            Position(0) => Some(
                oldest
                    .filter(|manifest| manifest.id.position < settings.first_position)
                    .map(|manifest| manifest.time),
            ),
            _ => oldest.map(|manifest| Some(manifest.time)),
        }
    }
}
