//! Hands outcomes to the outbox of downstream events and to the subscriptions, wherever the log's settings enable them.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;

use crate::app::Delivery;
use crate::events::Events;
use crate::events::outbox::AppliedCommand;
use crate::events::records::Origin;
use crate::events::subscriptions::Subscriptions;
use crate::events::subscriptions::state::State;
use crate::log::note::{Content, DigestVote, Note};
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};

impl Observer for Events {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        advance_subscriptions(self.subscriptions(), applied);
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
        reset_subscriptions(self.subscriptions(), reset);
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

fn advance_subscriptions(subscriptions: &Subscriptions, applied: &Applied) {
    let Applied { entry, note, chain, .. } = applied;
    if !entry.settings.has_subscriptions() && entry.subscriptions.is_none() {
        return;
    }
    subscriptions.change(|state| {
        state.advance(
            DigestVote { next: entry.position().next(), digest: chain.prefix() },
            entry.subscriptions.as_ref(),
        );
        match (entry.body(), note) {
            (Body::Command(command), _) if !command.is_subscription_record() => add_command(state, applied),
            (Body::Control(Control::Snapshot(_)), _)
            | (_, Some(Note { content: Content::Handover(_), .. })) => state.flush(),
            _ => {}
        }
    });
}

fn add_command(state: &mut State, applied: &Applied) {
    let (entry, settings) = (&applied.entry, &applied.entry.settings);
    state.add_command(entry.position());
    let exchange = applied.exchange().filter(|_| entry.totals.is_none());
    let Some((Delivery { command, identity, place }, outcome)) = exchange else { return };
    let selecting: Vec<_> = (settings.class.extensions.subscriptions.iter())
        .filter(|(name, own)| state.needs(name, place.position) && own.selects(command, outcome.status))
        .collect();
    if !selecting.is_empty() {
        // An event keeps its source in an engine that starts from an export, as a command does.
        let engine = settings.engine.origin.as_ref().map_or(&entry.role.engine, |origin| &origin.engine);
        let origin = Origin { engine: engine.clone(), class: entry.role.class.clone() };
        let applied = AppliedCommand::new(
            (place.position, place.log_time),
            settings.log.level(),
            identity.clone(),
            command,
            outcome,
        );
        state.add_events(&selecting, &origin, command, &applied);
    }
}

fn reset_subscriptions(subscriptions: &Subscriptions, reset: Reset<'_>) {
    let current = reset.current().map(|own| {
        (
            DigestVote { next: own.checkpoint.next(), digest: own.checkpoint.chain.prefix() },
            own.subscriptions.clone(),
        )
    });
    let (at, ledger) = current.unwrap_or_default();
    // A snapshot was stored only after the events up to it.
    let start = if let Reset::Resumed(_) = reset { at.next } else { Position(0) };
    subscriptions.change(|state| state.restart(at, start, &ledger));
}
