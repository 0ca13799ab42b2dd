//! The order in which contestants take turns.
//!
//! A machine's speed drifts, so figures from different minutes cannot be compared. In a round, each build and the
//! baseline get one short turn. The ratio within a round is then nearly independent of the machine's speed.

use std::path::Path;

use anyhow::{Context, Result, ensure};

pub const MEMBERS: usize = 3;
/// The default number of rounds.
pub const ROUNDS: u32 = 5;
pub const PAYLOAD: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    Baseline,
    /// The index of a build. The one under test is first.
    Build(usize),
}

/// Yields every contestant once in each round. Every second round is reversed, so that a drift favours none.
///
/// A turn must finish all its work, including any backlog, before the next one starts.
pub fn alternate<T: Clone>(rounds: u32, mut contestants: Vec<T>) -> impl Iterator<Item = T> {
    (0..rounds).flat_map(move |_| {
        let round = contestants.clone();
        contestants.reverse();
        round
    })
}

/// Alternates builds that share a baseline. The baseline runs between the first two.
pub fn turns(rounds: u32, builds: usize) -> impl Iterator<Item = Turn> {
    let mut contestants = vec![Turn::Build(0), Turn::Baseline];
    contestants.extend((1..builds).map(Turn::Build));
    alternate(rounds, contestants)
}

/// Rejects a tmpfs data directory, where fdatasync is free and the results would be meaningless.
pub fn ensure_on_disk(directory: &Path) -> Result<()> {
    let found = rustix::fs::statfs(directory).with_context(|| format!("statfs {}", directory.display()))?;
    let in_memory = found.f_type == 0x0102_1994; // TMPFS_MAGIC of statfs(2)
    ensure!(
        !in_memory,
        "{} is a tmpfs, but this benchmark measures disk writes: set TMPDIR to a directory on a disk",
        directory.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Turn::{Baseline, Build};
    use super::*;

    #[test]
    fn every_second_round_is_reversed() {
        assert_eq!(String::from_iter(alternate(3, vec!['a', 'b', 'c'])), "abccbaabc");
    }

    #[test]
    fn the_baseline_runs_next_to_both_builds() {
        assert_eq!(Vec::from_iter(turns(2, 1)), [Build(0), Baseline, Baseline, Build(0)]);
        assert_eq!(Vec::from_iter(turns(2, 2)), [Build(0), Baseline, Build(1), Build(1), Baseline, Build(0)]);
    }
}
