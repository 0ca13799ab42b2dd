//! Hands outcomes to the outbox of downstream events and to the subscriptions, wherever the log's settings enable them.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::subscription::Subscription;

use crate::app::{Delivery, Outcome};
use crate::features::events::Events;
use crate::features::events::outbox::AppliedCommand;
use crate::features::events::records::Origin;
use crate::features::subscriptions::Subscriptions;
use crate::features::subscriptions::state::State;
use crate::protocol::note::{Content, DigestVote, Note};
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::ports::observer::{Observer, Reset};

impl Observer for Events {
    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        advance_subscriptions(self.subscriptions(), applied);
        let entry = &applied.entry;
        let level = entry.settings_after().log.level();
        self.invalid_attributes().observe(level, entry.command());
        let before = entry.settings.log.events;
        let after = entry.settings_after().log.events;
        if before.or(after).is_some() {
            self.outbox().record(entry.position(), after, applied_command(applied, level));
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

/// The command and its outcome, if the entry has events. `level` is the log's protocol level.
fn applied_command(applied: &Applied, level: u32) -> Option<AppliedCommand> {
    if applied.entry.totals.is_some() {
        return None;
    }
    let (Delivery { command, identity, place }, outcome) = applied.exchange()?;
    let mut result =
        AppliedCommand::new(place.position, place.log_time, level, identity.clone(), command, outcome);
    result.is_redelivery = is_redelivery(applied, outcome);
    Some(result)
}

/// An aborted response becomes the outcome only once it has been repeated, and is then the same in every replica.
fn is_redelivery(applied: &Applied, outcome: &Outcome) -> bool {
    applied.is_redelivery && !outcome.is_aborted()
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
    if !candidates.is_empty()
        && let Some(applied) = applied_command(applied, settings.log.level())
    {
        // An event keeps its source in an engine that starts from an export, as a command does.
        let engine = settings.engine.origin.as_ref().map_or(&entry.role.engine, |origin| &origin.engine);
        let origin = Origin { engine: engine.clone(), class: entry.role.class.clone() };
        state.add_events(&candidates, &origin, command, &applied);
    }
}

fn reset_subscriptions(subscriptions: &Subscriptions, reset: Reset<'_>) {
    let current = reset.current().map(|current| {
        (
            DigestVote { next: current.checkpoint.next(), digest: current.checkpoint.chain.prefix() },
            current.subscriptions.clone(),
        )
    });
    let (at, ledger) = current.unwrap_or_default();
    // A snapshot was stored only after the events up to it.
    let start = if let Reset::Resumed(_) = reset { at.next } else { Position(0) };
    let generation = reset.current().map_or(0, |current| current.settings.class.digest_generation);
    subscriptions.change(|state| {
        state.restart(at, start, &ledger);
        // Where that generation began is not known.
        state.observe_digest_generation(generation, Position(0));
    });
}
