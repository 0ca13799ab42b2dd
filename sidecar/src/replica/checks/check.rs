//! One state check, from the pause in which the state is copied to its result.

use decree_wire::comparison::StateHash;
use decree_wire::position::Position;

use crate::app::http::state::is_missing_route;
use crate::protocol::vote::Vote;
use crate::snapshot::files::FileState;

/// Why the application's state is about to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// For a check that can be repeated later, and so waits for nothing.
    Idle,
    /// For a check before the next command, which would wait for the handlers too.
    Interval,
    /// The same after an aborted response. The next command also waits for the result.
    Abort,
    /// For a vote in a snapshot round.
    Round,
    /// For a handover or a restore, which waits for the result.
    Snapshot,
}

impl Occasion {
    /// Whether the check trusts neither modification times nor an earlier probe of the handlers.
    pub(super) fn is_for_snapshot(self) -> bool {
        matches!(self, Self::Round | Self::Snapshot)
    }

    /// Whether commands may resume before the result is known.
    pub(super) fn may_finish_late(self) -> bool {
        matches!(self, Self::Idle | Self::Interval | Self::Round)
    }
}

/// Hashes a copy of the state, with the settings at the copy's position. It blocks.
pub(super) type Hashing = Box<dyn FnOnce() -> Result<FileState, String> + Send>;

/// A check that no longer needs the application. It depends on nothing that later entries can change.
pub(crate) struct Check {
    pub(super) position: Position,
    pub(super) path: String,
    pub(super) hashing: Result<Hashing, String>,
    /// The instance's previous hash, if it has received no command since.
    pub(super) expected: Option<String>,
    /// The last successful check had the same path.
    pub(super) had_route: bool,
}

/// The result of a [`Check`].
#[derive(Clone, Debug)]
pub(crate) struct Checked {
    pub(super) path: String,
    pub(crate) found: Result<StateHash, String>,
    pub(super) uncompared: Vec<String>,
    /// The previous hash, if the state has changed without a command.
    pub(crate) changed_from: Option<String>,
    /// A 404 after an earlier success does not count, because the application may have lost its state.
    lacks_route: bool,
}

impl Check {
    /// A check that could not read the state.
    pub(super) fn failed(position: Position, path: String, why: String) -> Self {
        Self { position, path, hashing: Err(why), expected: None, had_route: true }
    }

    pub(super) fn run(self) -> Checked {
        let Self { position, path, hashing, expected, had_route } = self;
        match hashing.and_then(|hashing| hashing()) {
            Ok(FileState { hash, uncompared }) => Checked {
                changed_from: expected.filter(|expected| *expected != hash),
                found: Ok(StateHash { position, path: path.clone(), hash }),
                path,
                uncompared,
                lacks_route: false,
            },
            Err(why) => {
                Checked { lacks_route: !had_route && is_missing_route(&why), ..Checked::failed(path, why) }
            }
        }
    }
}

impl Checked {
    pub(super) fn failed(path: String, why: String) -> Self {
        Self { path, found: Err(why), uncompared: Vec::new(), changed_from: None, lacks_route: false }
    }
}

/// The vote of `agent`, whose replica had `digest` at the check's position. `checked` is `None` without a state check.
pub(crate) fn vote(digest: String, agent: &str, checked: Option<&Checked>) -> Vote {
    let Some(Checked { path, found, lacks_route, .. }) = checked else { return Vote(digest) };
    match found {
        Ok(state) => Vote::with_state(&digest, path, &state.hash),
        Err(_) if *lacks_route => Vote::without_route(&digest, path),
        Err(why) => Vote::with_failed_check(&digest, path, agent, why),
    }
}
