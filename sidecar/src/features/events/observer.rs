//! Takes the replica's outcomes into the outbox, and holds it back while too many are not in Kafka yet.

use std::ops::Range;

use decree_wire::position::Position;
use decree_wire::settings::Settings;

use super::Events;
use super::carried::{self, Carried, Queue};
use super::outbox::applied_command;
use crate::replica::ports::backpressure::Backpressure;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::{Applied, Error};
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::{PartReader, PartWriter};

impl Observer for Events {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        let entry = &applied.entry;
        let level = entry.settings_after().log.level();
        let before = entry.settings.log.events;
        let after = entry.settings_after().log.events;
        if before.or(after).is_some() {
            self.outbox().record(entry.position(), after, applied_command(applied, level));
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        let next = reset.current().map_or(Position(0), |current| current.checkpoint.next());
        let mut outbox = self.outbox();
        outbox.restart(next, reset.current().and_then(|current| current.settings.log.events));
        let carried = Carried::take(&mut outbox.carried, next);
        if let Reset::Restored(_) = reset {
            outbox.restore(carried);
        }
    }
}

impl Backpressure for Events {
    fn set_log(&self, _class: &str, lineage: &Lineage) {
        self.outbox().set_lineage(lineage.clone());
    }

    fn refusal(&self) -> Option<&'static str> {
        self.outbox().has_backlog().then_some("too many events are waiting for Kafka")
    }

    fn is_full(&self) -> bool {
        self.outbox().is_full()
    }

    fn wants_rebuild(&self) -> bool {
        self.outbox().wants_rebuild()
    }

    fn missing(&self) -> Option<Range<Position>> {
        self.outbox().missing()
    }

    fn save_pending(&self, out: &mut PartWriter) -> Result<(), SnapshotError> {
        let pending = self.outbox().pending();
        carried::write(Queue::Kafka, &pending, out)
    }

    fn load_pending(&self, position: Position, part: PartReader) -> Result<(), SnapshotError> {
        let carried = Carried::read(Queue::Kafka, position, part)?;
        self.outbox().carried = Some(carried);
        Ok(())
    }

    fn delays_snapshot(&self, last: Position, settings: &Settings) -> bool {
        settings.events.is_some() && !self.outbox().has_emitted(last)
    }
}
