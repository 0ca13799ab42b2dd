//! Publishes the settings, totals and schedules at the replica's position to the rest of the sidecar.

use std::sync::Arc;

use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};
use crate::replica::state::ReplicaState;

#[derive(Debug)]
pub(super) struct LogStatePublisher(pub(super) Arc<ReplicaState>);

impl Observer for LogStatePublisher {
    fn applied(&mut self, Applied { entry, .. }: &Applied) -> Result<(), Error> {
        entry.totals.iter().for_each(|totals| self.0.set_totals(Arc::clone(totals)));
        entry.schedules.iter().for_each(|schedules| _ = self.0.schedules.send_replace(Arc::clone(schedules)));
        entry.new_settings.iter().for_each(|settings| self.0.publish_settings(settings));
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        self.0.set_totals(reset.current().map(|current| Arc::clone(&current.totals)).unwrap_or_default());
        self.0
            .schedules
            .send_replace(reset.current().map(|current| Arc::clone(&current.schedules)).unwrap_or_default());
        reset.current().iter().for_each(|current| self.0.publish_settings(&current.settings));
    }
}
