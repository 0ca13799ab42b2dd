//! Looks up an entry in the deduplication window, and decides what to do with it.

use std::collections::HashMap;

use decree_wire::command::{Fingerprint, Identity};
use decree_wire::entry::Entry;
use decree_wire::position::Position;
use decree_wire::record;
use decree_wire::settings::Settings;

use super::ApplyLoop;
use crate::replica::journal::{Error, IdentityKey};
use crate::replica::schema::Checkpoint;
use crate::replica::step::{self, Action, Context};

/// What to do with an entry.
#[derive(Debug)]
pub(super) struct Decision {
    pub(super) action: Action,
    /// Set if the entry is a command.
    pub(super) identity: Option<(Identity, IdentityKey, Fingerprint)>,
    /// The entry's log time, made monotonic.
    pub(super) log_time: i64,
}

/// The effect of entries that are decided but not recorded yet. With it, a decision is the same as if they were.
#[derive(Debug, Default)]
pub(super) struct Lookahead {
    floor: Position,
    log_time: i64,
    identities: HashMap<IdentityKey, (Position, Fingerprint)>,
}

impl Lookahead {
    pub(super) fn add(&mut self, position: Position, decision: &Decision, settings: &Settings) {
        self.floor = Position(position.0.saturating_sub(settings.dedup.window));
        self.log_time = decision.log_time;
        if let (Action::Deliver, Some((_, key, fingerprint))) = (&decision.action, &decision.identity) {
            self.identities.insert(*key, (position, *fingerprint));
        }
    }
}

impl ApplyLoop {
    /// Also normalizes the entry for the log's level and version, which may be done repeatedly.
    pub(super) fn decide(
        &self,
        (checkpoint, settings): &(Checkpoint, Settings),
        ahead: &Lookahead,
        entry: &mut Entry,
    ) -> Result<Decision, Error> {
        record::restrict_to_level(&mut entry.body, settings.level());
        step::cap_version(entry, settings);
        let floor = checkpoint.floor.max(ahead.floor);
        let context = Context { floor, ..self.context(checkpoint, settings, entry.position) };
        let identity = step::identity(entry, context).map(|(identity, fingerprint)| {
            let key = IdentityKey::of(&identity);
            (identity, key, fingerprint)
        });
        let found = match &identity {
            Some((_, key, _)) => match ahead.identities.get(key) {
                Some(found) => Some(*found),
                None => self.board.store.identity(key)?,
            },
            None => None,
        };
        // Ignore rows below the floor, and rows that a replay has not reached yet.
        let found = found.filter(|(at, _)| *at >= floor && *at < entry.position);
        let action =
            step::step(entry, identity.as_ref().map(|(.., fingerprint)| *fingerprint), found, context);
        let log_time = checkpoint.log_time.max(ahead.log_time).max(entry.log_time);
        Ok(Decision { action, identity, log_time })
    }
}
