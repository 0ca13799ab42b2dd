//! Where the log holds nothing but an export's frames, so that readers need not read those a second time.

use std::ops::RangeInclusive;

use decree_wire::position::Position;

/// Reading fewer frames than this is cheaper than opening another reader.
const MIN_SKIPPED: u64 = 16;
/// Any further runs are read like other entries.
const MAX_RUNS: usize = 1024;

/// Ranges of consecutive positions, in ascending order.
#[derive(Clone, Debug, Default)]
pub(super) struct FrameRuns(Vec<RangeInclusive<Position>>);

impl FrameRuns {
    pub(super) fn push(&mut self, frame: Position) {
        if let Some(run) = self.0.last_mut().filter(|run| run.end().next() == frame) {
            *run = *run.start()..=frame;
        } else if self.0.len() < MAX_RUNS {
            self.0.push(frame..=frame);
        }
    }

    /// The last frame of the run that includes `next`, if it is worth continuing there.
    pub(super) fn skip_from(&self, next: Position) -> Option<Position> {
        let run = self.0.get(self.0.partition_point(|run| *run.end() < next))?;
        (run.contains(&next) && run.end().0 - next.0 >= MIN_SKIPPED).then_some(*run.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_between_frames_is_never_skipped() {
        let mut runs = FrameRuns::default();
        for frame in (10..50).chain(51..100) {
            runs.push(Position(frame));
        }
        let skips = [9, 10, 40, 50, 51, 100].map(|next| runs.skip_from(Position(next)).map(|to| to.0));
        assert_eq!(skips, [None, Some(49), None, None, Some(99), None]);
    }
}
