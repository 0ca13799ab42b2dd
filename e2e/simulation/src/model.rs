//! What every application must contain at each position. It is derived from the log alone, without the sidecar's code.

use decree_wire::position::Position;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// An application's state: each applied command's position, with a hash of everything up to it.
pub(crate) type State = Vec<(Position, u64)>;

/// Applies the command at `position`, and returns the new hash.
pub(crate) fn apply(state: &mut State, position: Position) -> u64 {
    let hash = xxh3_64_with_seed(&position.0.to_be_bytes(), state.last().map_or(0, |(_, hash)| *hash));
    state.push((position, hash));
    hash
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    /// The position and ID of every command that is not a duplicate.
    commands: Vec<(Position, String)>,
    skipped: Vec<Position>,
    state: State,
}

impl Model {
    /// Adds a command. An ID is remembered for `window` positions before the previous entry.
    pub(crate) fn append(&mut self, position: Position, id: &str, window: u64) {
        let mut remembered = self.commands.iter().rev().take_while(|(at, _)| at.0 + window + 1 >= position.0);
        if !remembered.any(|(_, earlier)| earlier == id) {
            self.commands.push((position, id.into()));
            apply(&mut self.state, position);
        }
    }

    pub(crate) fn skip(&mut self, position: Position) {
        self.skipped.push(position);
        self.state.clear();
        for (position, _) in self.commands.iter().filter(|(at, _)| !self.skipped.contains(at)) {
            apply(&mut self.state, *position);
        }
    }

    pub(crate) fn skipped(&self) -> &[Position] {
        &self.skipped
    }

    /// The state at the end of the log.
    pub(crate) fn state(&self) -> &[(Position, u64)] {
        &self.state
    }

    /// The state before the entry at `next`.
    pub(crate) fn before(&self, next: Position) -> &[(Position, u64)] {
        &self.state[..self.state.partition_point(|(position, _)| *position < next)]
    }

    /// The hash after the command at `position`, if it is applied.
    pub(crate) fn hash_at(&self, position: Position) -> Option<u64> {
        self.before(position.next()).last().filter(|(at, _)| *at == position).map(|(_, hash)| *hash)
    }
}
