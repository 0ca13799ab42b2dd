//! Publishes the settings, totals and schedules at the replica's position to the rest of the sidecar.

use std::sync::Arc;

use tokio::time::Instant;

use crate::protocol::note::{Content, Note};
use crate::replica::core::applied::Applied;
use crate::replica::core::log_index::{LogIndex, Sample};
use crate::replica::journal::Error;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::status::LogFacts;
use crate::replica::status::publisher::Writer;

#[derive(Debug)]
pub(super) struct LogStatePublisher(pub(super) Writer<LogFacts>);

impl Observer for LogStatePublisher {
    fn applied(&mut self, Applied { entry, note, .. }: &Applied, _is_live: bool) -> Result<(), Error> {
        let mut facts = self.0.lock();
        facts.index.lock().observe(entry);
        if let Some(totals) = &entry.totals {
            facts.totals = Arc::clone(totals);
        }
        if let Some(schedules) = &entry.schedules {
            facts.schedules.send_replace(Arc::clone(schedules));
        }
        if let Some(settings) = &entry.new_settings {
            facts.set_settings(settings);
        }
        // This agent's own notes count too. Its reply withdraws them.
        if let Some(Note { content: Content::KeepsUp(false), .. }) = note {
            facts.lag_note_passed = Some(Instant::now());
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        let mut facts = self.0.lock();
        let current = reset.current();
        let start = current.map(|current| Sample::new(current.checkpoint.next(), current.log_state()));
        *facts.index.lock() = start.map(LogIndex::starting_at).unwrap_or_default();
        facts.totals = current.map(|current| Arc::clone(&current.totals)).unwrap_or_default();
        facts
            .schedules
            .send_replace(current.map(|current| Arc::clone(&current.schedules)).unwrap_or_default());
        if let Some(current) = current {
            facts.set_settings(&current.settings);
        }
    }
}
