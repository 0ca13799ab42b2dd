//! Hands outcomes to the outbox of downstream events, wherever the log's settings enable them.

use decree_wire::position::Position;

use crate::app::Delivery;
use crate::events::Events;
use crate::events::outbox::AppliedCommand;
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};

mod subscriptions;

impl Observer for Events {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        subscriptions::applied(self.subscriptions(), applied);
        let entry = &applied.entry;
        let level = entry.settings_after().log.level();
        self.invalid_attributes().observe(level, entry.command());
        let (before, after) = (entry.settings.log.events, entry.settings_after().log.events);
        if before.or(after).is_some() {
            let exchange = applied.exchange().filter(|_| entry.totals.is_none());
            let command = exchange.map(|(Delivery { command, identity, place }, outcome)| {
                AppliedCommand::new(
                    (place.position, place.log_time),
                    level,
                    identity.clone(),
                    command,
                    outcome,
                )
            });
            self.outbox().record(entry.position(), after, command);
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        subscriptions::reset(self.subscriptions(), reset);
        if let Some(current) = reset.current() {
            self.invalid_attributes().observe(current.settings.log.level(), None);
        }
        let next = reset.current().map_or(Position(0), |current| current.checkpoint.next());
        let mut outbox = self.outbox();
        outbox.restart(next, reset.current().and_then(|current| current.settings.log.events));
        if let Reset::Restored(_) = reset {
            // The snapshot was stored only after the events up to it.
            outbox.advance(next);
        }
    }
}
