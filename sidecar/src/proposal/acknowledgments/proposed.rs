//! Remembers the commands that this agent has proposed or announced, and what it has told reads about them. No I/O.

use std::collections::BTreeMap;

use decree_wire::position::Position;
use tokio::time::Instant;

/// An older command counts as another agent's, which only costs an announcement.
const MAX_COMMANDS: usize = 32_768;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It was appended at this time.
    Unacknowledged(Instant),
    /// Reads may pass it until it is announced.
    Promised,
    /// No read passes it.
    Acknowledged,
}

/// What an agent must do before it acknowledges a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    None,
    Announce,
    /// Another agent has proposed it, and may let reads pass it.
    AnnounceIfUnrecorded,
}

#[derive(Debug, Default)]
pub(super) struct Proposed(BTreeMap<Position, State>);

impl Proposed {
    pub(super) fn insert(&mut self, command: Position) {
        self.make_room();
        self.0.entry(command).or_insert_with(|| State::Unacknowledged(Instant::now()));
    }

    fn make_room(&mut self) {
        while self.0.len() >= MAX_COMMANDS {
            self.0.pop_first();
        }
    }

    pub(super) fn acknowledge(&mut self, command: Position) -> Duty {
        match self.0.get_mut(&command) {
            Some(State::Promised) => Duty::Announce,
            Some(state) => {
                *state = State::Acknowledged;
                Duty::None
            }
            None => Duty::AnnounceIfUnrecorded,
        }
    }

    pub(super) fn set_announced(&mut self, commands: &[Position]) {
        self.make_room();
        self.0.extend(commands.iter().map(|command| (*command, State::Acknowledged)));
    }

    pub(super) fn is_announced(&self, command: Position) -> bool {
        self.0.get(&command) == Some(&State::Acknowledged)
    }

    /// When the oldest command from `next` on was appended about which a read could still ask.
    pub(super) fn oldest_unacknowledged(&self, next: Position) -> Option<Instant> {
        self.0.range(next..).find_map(|(_, state)| match state {
            State::Unacknowledged(since) => Some(*since),
            State::Promised | State::Acknowledged => None,
        })
    }

    /// Answers a question about the commands from `next` to `asked`.
    pub(super) fn promise(&mut self, next: Position, asked: Position) -> Vec<Position> {
        let mut promised = Vec::new();
        for (command, state) in self.0.range_mut(next.min(asked)..asked) {
            if let State::Unacknowledged(_) = state {
                *state = State::Promised;
                promised.push(*command);
            }
        }
        promised
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_either_promised_or_acknowledged_without_a_note() {
        let mut proposed = Proposed::default();
        let [applied, acknowledged, running, later] = [1, 2, 3, 9].map(Position);
        for command in [applied, acknowledged, running, later] {
            proposed.insert(command);
        }
        assert_eq!(proposed.acknowledge(acknowledged), Duty::None);
        assert_eq!(proposed.promise(applied.next(), Position(5)), [running]);
        assert_eq!(proposed.promise(applied.next(), Position(5)), []);
        let duties =
            [applied, running, running, later, Position(4)].map(|command| proposed.acknowledge(command));
        assert_eq!(
            duties,
            [Duty::None, Duty::Announce, Duty::Announce, Duty::None, Duty::AnnounceIfUnrecorded]
        );
        proposed.set_announced(&[running, Position(4)]);
        assert_eq!([running, Position(4)].map(|command| proposed.acknowledge(command)), [Duty::None; 2]);
    }

    #[test]
    fn a_forgotten_promise_is_still_kept() {
        let mut proposed = Proposed::default();
        proposed.insert(Position(0));
        proposed.promise(Position(0), Position(1));
        for command in 1..=MAX_COMMANDS as u64 {
            proposed.insert(Position(command));
        }
        assert_eq!(proposed.0.len(), MAX_COMMANDS);
        assert_eq!(proposed.acknowledge(Position(0)), Duty::AnnounceIfUnrecorded);
    }
}
