//! Takes the replica's outcomes for the subscriptions, and holds it back while too many are not in the log yet.

use std::ops::Range;

use decree_wire::control::Control;
use decree_wire::document::skips::Place;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::{DigestOf, Settings};
use decree_wire::subscription::Subscription;

use super::Subscriptions;
use super::state::State;
use crate::app::Delivery;
use crate::features::events::carried::{self, Carried, Queue};
use crate::features::events::outbox::{applied_command, is_redelivery};
use crate::features::events::records::Origin;
use crate::protocol::note::{Content, DigestVote, Note};
use crate::replica::ports::backpressure::Backpressure;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::{Applied, Error};
use crate::snapshot::error::Error as SnapshotError;
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::{PartReader, PartWriter};

impl Observer for Subscriptions {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        advance(self, applied);
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        let current = reset.current().map(|current| {
            (
                DigestVote { next: current.checkpoint.next(), digest: current.checkpoint.chain.prefix() },
                current.subscriptions.clone(),
            )
        });
        let (at, ledger) = current.unwrap_or_default();
        // A snapshot was stored only after the events up to it, or else carries them.
        let start = if let Reset::Resumed(_) = reset { at.next } else { Position(0) };
        let generation = reset.current().map_or(0, |current| current.settings.class.digest_generation);
        self.change(|state| {
            state.restart(at, start, &ledger);
            state.pending.restore(Carried::take(&mut state.carried, at.next));
            // Where that generation began is not known.
            state.observe_digest_generation(generation, Position(0));
        });
    }
}

impl Backpressure for Subscriptions {
    fn set_log(&self, class: &str, lineage: &Lineage) {
        self.change(|state| state.set_log(class, &lineage.incarnation));
    }

    fn refusal(&self) -> Option<&'static str> {
        self.state().has_backlog().then_some("too many events are waiting for a subscription")
    }

    fn is_full(&self) -> bool {
        self.state().pending.is_full()
    }

    fn wants_rebuild(&self) -> bool {
        self.state().wants_rebuild()
    }

    fn missing(&self) -> Option<Range<Position>> {
        let state = self.state();
        let missing = state.own().filter_map(|(name, active)| state.pending.missing(name, active.cursor));
        missing.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end))
    }

    fn save_pending(&self, out: &mut PartWriter) -> Result<(), SnapshotError> {
        let pending = self.state().pending.events();
        carried::write(Queue::Subscriptions, &pending, out)
    }

    fn load_pending(&self, position: Position, part: PartReader) -> Result<(), SnapshotError> {
        let carried = Carried::read(Queue::Subscriptions, position, part)?;
        self.change(|state| state.carried = Some(carried));
        Ok(())
    }

    fn delays_snapshot(&self, last: Position, _settings: &Settings) -> bool {
        !self.state().has_appended(last)
    }

    fn appended_by(&self) -> Option<Place> {
        self.state().last_read()
    }
}

fn advance(subscriptions: &Subscriptions, applied: &Applied) {
    let Applied { entry, note, chain, .. } = applied;
    if !entry.settings.has_subscriptions() && entry.subscriptions.is_none() {
        return;
    }
    subscriptions.change(|state| {
        state.advance(
            DigestVote { next: entry.position().next(), digest: chain.prefix() },
            entry.subscriptions.as_ref(),
        );
        if entry.resets_digest() {
            state.observe_digest_generation(entry.settings_after().class.digest_generation, entry.position());
        }
        match (entry.body(), note) {
            (Body::Command(command), _) if !command.is_subscription_record() => add_command(state, applied),
            (Body::Control(Control::Snapshot(_)), _)
            | (_, Some(Note { content: Content::Handover(_), .. })) => state.flush(),
            _ => {}
        }
    });
}

fn add_command(state: &mut State, applied: &Applied) {
    let entry = &applied.entry;
    let settings = &applied.entry.settings;
    state.add_command(entry.position());
    let Some((Delivery { command, .. }, outcome)) = applied.exchange() else { return };
    let may_select = |(name, subscription): &(&String, &Subscription)| {
        state.needs(name, entry.position())
            && subscription.selects_request(command)
            && (subscription.selects_status(outcome.status) || is_redelivery(applied, outcome))
    };
    let candidates: Vec<_> = settings.class.extensions.subscriptions.iter().filter(may_select).collect();
    let is_in_digest = applied.response.is_some();
    if !candidates.is_empty()
        && let Some(applied) = applied_command(applied, settings.log.level())
    {
        // An event keeps its source in an engine that starts from an export, as a command does.
        let engine = settings.engine.origin.as_ref().map_or(&entry.role.engine, |origin| &origin.engine);
        let origin = Origin { engine: engine.clone(), class: entry.role.class.clone() };
        state.add_events(&candidates, &origin, command, &applied);
        if !is_in_digest || settings.class.treatment(command).digest != DigestOf::Outcome {
            state.pending.last_uncompared = Some(entry.position());
        }
    }
}
