//! Tracks how far back the log reaches, and so which snapshots an export can start from.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::sleep;

use super::Snapshots;
use super::catalog::Catalog;
use super::manifest::Manifest;
use super::settings::Settings;
use super::timeline::{Earliest, Timeline};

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

    /// The current time as far as retention is concerned. A wrong clock must not end the period early.
    pub(crate) fn retention_time(&self) -> i64 {
        self.0.clock.reached()
    }

    /// The positions of the snapshots that retention keeps of one class. Its `trusted` ones are ordered oldest first.
    pub(crate) fn retained(
        &self,
        settings: &Settings,
        mut trusted: Vec<&Manifest>,
        timeline: &Timeline<'_>,
    ) -> Vec<Position> {
        let Some(retention) = settings.retention else { return Vec::new() };
        // A snapshot on a member's volume is useless once that member has purged the entries after it.
        let start = if settings.has_bucket() { Position(0) } else { self.log_start().unwrap_or_default() };
        trusted.retain(|manifest| manifest.first_read() >= start);
        let mut selected = retention.select(&trusted, timeline, self.retention_time());
        selected.retain(|position| position.next() >= start);
        selected
    }

    /// The time from which the class can be exported at every moment. `Some(None)` means the log's start, and `None`
    /// an unknown time.
    pub(super) fn restorable_from(&self, settings: &Settings, catalog: &Catalog) -> Option<Option<i64>> {
        let start = self.log_start()?;
        let is_imported = |manifest: &Manifest| manifest.id.position < settings.first_position;
        let is_usable = |manifest: &Manifest| {
            // An import brings its unsent events along, although they precede its start.
            let first =
                if is_imported(manifest) { manifest.id.position.next() } else { manifest.first_read() };
            catalog.is_sound(manifest) && first >= start
        };
        // An imported snapshot is the start of the history.
        let has_log_start = start == Position(0) && !catalog.of(&settings.class).any(is_imported);
        Some(match catalog.timeline(&settings.class).earliest(has_log_start, is_usable)? {
            Earliest::LogStart => None,
            Earliest::Snapshot(manifest) => Some(manifest.time),
        })
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::position::EngineName;

    use super::*;
    use crate::snapshot::catalog::tests::catalog;
    use crate::snapshot::retention::Retention;
    use crate::snapshot::timeline::tests::Class;

    #[test]
    fn the_logs_start_is_restorable_only_while_pruning_keeps_the_first_origin() {
        let snapshots = Snapshots::default();
        snapshots.set_log_start(Position(0));
        let engine = EngineName { namespace: "n".into(), name: "e".into() };
        for (retention, expected) in [(Some(Retention::from_millis(100_000)), None), (None, Some(30))] {
            let settings = Settings { class: "a".into(), retention, ..Settings::new(engine.clone()) };
            let mut catalog = catalog(&Class::default().first_start(10).snapshot(20).snapshot(30).snapshots);
            let retained = snapshots.retained(&settings, catalog.trusted(), &catalog.timeline("a"));
            let garbage = catalog.garbage("a", 1, &retained, false);
            catalog.snapshots.retain(|manifest| !garbage.contains(&manifest.name()));
            assert_eq!(snapshots.restorable_from(&settings, &catalog), Some(expected));
        }
    }
}
