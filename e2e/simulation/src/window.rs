//! Where the deduplication window starts. The entries of recorded calls lengthen it, a sixteenth of the window at a time.

use decree_wire::position::Position;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The positions of those entries, in groups that leave the window together.
    groups: Vec<Vec<u64>>,
}

impl Window {
    /// Takes a note, whose entry may be about recorded calls or acknowledgments.
    pub(crate) fn observe_note(&mut self, Position(position): Position, note: &str, length: u64) {
        if !["call", "keyedCall", "handlerCall", "callBatch", "readWaits", "unacknowledged", "acknowledging"]
            .iter()
            .any(|kind| note.contains(&format!(",\"{kind}\":")))
        {
            return;
        }
        match self.groups.last_mut() {
            Some(group) if position - group[0] - group.len() as u64 <= length / 16 => group.push(position),
            _ => self.groups.push(vec![position]),
        }
    }

    /// The first position that the command at `position` is compared with.
    pub(crate) fn start(&self, Position(position): Position, length: u64) -> Position {
        let mut start = position.saturating_sub(length + 1);
        for group in self.groups.iter().rev() {
            if group.last() < Some(&start) {
                break;
            }
            start = start.saturating_sub(group.len() as u64);
        }
        Position(start)
    }
}
