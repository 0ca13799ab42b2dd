//! What a class's applications must contain at each position. It is derived from the log alone, without the sidecar's
//! code.

use std::collections::BTreeMap;

use decree_wire::position::Position;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// An application's state: each applied command's position, in order, with a hash of everything that it depends on.
pub(crate) type State = Vec<(Position, u64)>;

/// A version of an application's code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revision {
    /// Its name.
    pub(crate) number: usize,
    /// The format of its exported state.
    pub(crate) format: usize,
    /// Decides its responses, its state and its requests to the upstream. Several revisions may share them.
    pub(crate) rules: u64,
    /// It cannot load the state of another revision.
    pub(crate) is_broken: bool,
}

/// The attribute that holds a command's key.
pub(crate) const KEY_ATTRIBUTE: &str = "partitionkey";

/// The key of each command that has one. Empty in a class that ignores keys.
#[derive(Debug, Default)]
pub(crate) struct Keys(pub(crate) BTreeMap<Position, String>);

impl Keys {
    /// Whether the order of two commands matters.
    pub(crate) fn share_state(&self, one: Position, other: Position) -> bool {
        self.0.get(&one).zip(self.0.get(&other)).is_none_or(|(one, other)| one == other)
    }
}

/// Applies the command at `position`, and returns its hash. That covers all commands in `state` that share state with it.
pub(crate) fn apply(state: &mut State, position: Position, revision: Revision, keys: &Keys) -> u64 {
    // The hash of a command without a key covers all earlier ones.
    let from = state.iter().rposition(|(at, _)| !keys.0.contains_key(at)).unwrap_or(0);
    let inputs = state[from..].iter().filter(|(at, _)| keys.share_state(*at, position));
    let seed = inputs.fold(revision.rules, |seed, (_, hash)| seed ^ hash);
    let hash = xxh3_64_with_seed(&position.0.to_be_bytes(), seed);
    let index = state.partition_point(|(at, _)| *at < position);
    state.insert(index, (position, hash));
    hash
}

/// Applies the commands one at a time, in log order.
#[derive(Debug, Default)]
pub(crate) struct Model {
    /// The position and ID of every command that is not a duplicate.
    commands: Vec<(Position, String)>,
    pub(crate) keys: Keys,
    skipped: Vec<Position>,
    /// The first position of each revision after the initial one, in order.
    activations: Vec<(Position, Revision)>,
    state: State,
}

impl Model {
    /// Adds a command. The IDs from the position `floor` on are remembered.
    pub(crate) fn append(&mut self, position: Position, id: &str, floor: Position) {
        let mut remembered = self.commands.iter().rev().take_while(|(at, _)| *at >= floor);
        if !remembered.any(|(_, earlier)| earlier == id) {
            self.commands.push((position, id.into()));
            let revision = self.active();
            apply(&mut self.state, position, revision, &self.keys);
        }
    }

    pub(crate) fn receives(&self, position: Position) -> bool {
        self.commands.binary_search_by_key(&position, |(at, _)| *at).is_ok()
    }

    /// The skip of a command that the class does not receive changes nothing.
    pub(crate) fn skip(&mut self, position: Position) {
        if self.receives(position) {
            self.skipped.push(position);
            self.recompute();
        }
    }

    /// Gives every position from `first` on to `revision`.
    pub(crate) fn activate(&mut self, first: Position, revision: Revision) {
        self.activations.push((first, revision));
        self.recompute();
    }

    pub(crate) fn revision_at(&self, position: Position) -> Revision {
        let activation = self.activations.iter().rfind(|(first, _)| *first <= position);
        activation.map(|(_, revision)| *revision).unwrap_or_default()
    }

    pub(crate) fn active(&self) -> Revision {
        self.revision_at(self.active_from())
    }

    /// The first position of the active revision. A rebuild cannot start before it.
    pub(crate) fn active_from(&self) -> Position {
        self.activations.last().map_or(Position(0), |(first, _)| *first)
    }

    fn recompute(&mut self) {
        let mut state = State::new();
        for (position, _) in self.commands.iter().filter(|(at, _)| !self.skipped.contains(at)) {
            apply(&mut state, *position, self.revision_at(*position), &self.keys);
        }
        self.state = state;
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
