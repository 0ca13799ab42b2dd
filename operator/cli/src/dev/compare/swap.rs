//! Finds the commands that may share state, in the order file of the copy that reorders different keys.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use decree_wire::document::backtest::CommandOutcome;
use serde::Serialize;

use crate::render::compare::response::hide_credentials;
use crate::util::output::excerpt;

pub(crate) const WRONG_KEY: &str = "The key is probably wrong: commands with different keys must share no state, such \
    as a counter or an auto-increment ID. Give such commands the same key, or none.";
/// Commands that are further apart in the log are not examined.
const MAX_DISTANCE: u64 = 16_384;
const REQUEST_LENGTH: usize = 300;

/// Two commands with different keys. The later one in the log was applied first.
#[derive(Debug, Serialize)]
pub(crate) struct Swap {
    earlier: Swapped,
    later: Swapped,
}

#[derive(Debug, Serialize)]
struct Swapped {
    position: u64,
    request: String,
}

impl Swap {
    /// The swap in an order file that best explains a difference at `position`.
    pub(crate) fn find(file: &Path, position: u64) -> Option<Self> {
        let near = read(file).filter(|command| command.position.0.abs_diff(position) <= MAX_DISTANCE);
        Self::of_command(&near.collect::<Vec<_>>(), position).or_else(|| Self::latest(read(file), position))
    }

    /// Whether the command at `position` is one of the two.
    pub(crate) fn includes(&self, position: u64) -> bool {
        self.earlier.position == position || self.later.position == position
    }

    /// Prefers a partner with a similar path, which probably ran the same code, and then the nearest.
    fn of_command(delivered: &[CommandOutcome], position: u64) -> Option<Self> {
        let index = delivered.iter().position(|command| command.position.0 == position)?;
        let command = &delivered[index];
        let overtaking = delivered[..index].iter().filter(|other| other.position > command.position);
        let overtaken = delivered[index..].iter().filter(|other| other.position < command.position);
        let partner = overtaking.chain(overtaken).min_by_key(|other| {
            let [left, right] =
                [&command.request, &other.request].map(|request| request.split('/').collect::<Vec<_>>());
            let differing =
                (0..left.len().max(right.len())).filter(|at| left.get(*at) != right.get(*at)).count();
            (differing, other.position.0.abs_diff(position))
        })?;
        Some(if command.position < partner.position {
            Self::new(command, partner)
        } else {
            Self::new(partner, command)
        })
    }

    /// The last swap up to `position`. Its effect on the state may show only later.
    fn latest(delivered: impl Iterator<Item = CommandOutcome>, position: u64) -> Option<Self> {
        let mut delivered = delivered.filter(|command| command.position.0 <= position).peekable();
        let mut found = None;
        while let Some(first) = delivered.next() {
            if let Some(second) = delivered.peek().filter(|second| second.position < first.position) {
                found = Some((second.clone(), first));
            }
        }
        found.map(|(earlier, later)| Self::new(&earlier, &later))
    }

    fn new(earlier: &CommandOutcome, later: &CommandOutcome) -> Self {
        let [earlier, later] =
            [earlier, later].map(|CommandOutcome { position, request, payload, .. }| {
                let request = hide_credentials(format!("{request} {payload}").trim_end());
                Swapped { position: position.0, request: excerpt(&request, REQUEST_LENGTH) }
            });
        Self { earlier, later }
    }
}

/// Continues a sentence whose subject is the copy.
impl fmt::Display for Swap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("applied these commands in reverse order, because their keys differ:")?;
        for command in [&self.earlier, &self.later] {
            write!(f, "\n  position {}: {}", command.position, command.request)?;
        }
        Ok(())
    }
}

/// Ends at a line that the sidecar is still writing.
fn read(file: &Path) -> impl Iterator<Item = CommandOutcome> {
    let lines = File::open(file).into_iter().flat_map(|file| BufReader::new(file).lines());
    lines.map_while(|line| serde_json::from_str(&line.ok()?).ok())
}

/// The number of commands in an order file that a later one overtook.
pub(crate) fn count_overtaken(file: &Path) -> u64 {
    let mut furthest = 0;
    let mut count = 0;
    for command in read(file) {
        count += u64::from(command.position.0 < furthest);
        furthest = command.position.0.max(furthest);
    }
    count
}

#[cfg(test)]
mod tests {
    use decree_wire::position::Position;

    use super::*;

    #[test]
    fn a_difference_is_explained_by_a_similar_swapped_command_or_else_by_the_last_swap() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines =
            [(1, "/z/new"), (4, "/c/new?token=private"), (3, "/b/say/1"), (2, "/a/new"), (5, "/a/new")].map(
                |(at, path)| {
                    let command = CommandOutcome {
                        position: Position(at),
                        request: path.into(),
                        ..CommandOutcome::default()
                    };
                    serde_json::to_string(&command).unwrap()
                },
            );
        std::fs::write(file.path(), lines.join("\n") + "\n{").unwrap();
        let pair = |at| Swap::find(file.path(), at).map(|swap| (swap.earlier.position, swap.later.position));
        assert_eq!([1, 2, 4, 5].map(pair), [None, Some((2, 4)), Some((2, 4)), Some((2, 3))]);
        assert!(!Swap::find(file.path(), 2).unwrap().to_string().contains("private"));
        assert_eq!(
            [2, 4, 5].map(|at| Swap::find(file.path(), at).unwrap().includes(at)),
            [true, true, false]
        );
        assert_eq!(count_overtaken(file.path()), 2);
    }
}
