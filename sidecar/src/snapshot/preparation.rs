//! How far this agent is with the [snapshot ahead of a handover](super::ahead).

use decree_wire::position::Position;

use super::kept::HeldPins;

/// A smaller state is handed over quickly in any case, and its files are then compared in the pause.
pub(super) const LARGE_BYTES: u64 = 16 << 20;

#[derive(Debug)]
pub(super) struct Preparation {
    /// The least position of the snapshot.
    pub(super) from: Position,
    /// This agent's failed snapshots before it.
    pub(super) failures: u64,
    pub(super) step: Step,
    pub(super) pins: HeldPins,
}

impl Preparation {
    pub(super) fn give_up(&mut self) {
        self.step = Step::Waiting;
        self.pins = HeldPins::default();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// This agent has won no round.
    Waiting,
    Taking(Position),
    Stored(Position),
}
