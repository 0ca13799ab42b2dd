//! One state check, from the pause in which the state is copied to its result.

use std::sync::Arc;

use decree_wire::comparison::StateHash;
use decree_wire::position::Position;

use crate::app::http::state::is_missing_route;
use crate::protocol::vote::Vote;
use crate::snapshot::files::FileState;
use crate::snapshot::files::outline::Outline;

/// Why the application's state is about to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// For a check that can be repeated later, and so waits for nothing.
    Idle,
    /// For a check before the next command, which would wait for the handlers too.
    Interval,
    /// The same after an aborted response. The next command also waits for the result.
    Abort,
    /// For a comparison of a replay with the recorded state. The result is no vote.
    Replay,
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
        matches!(self, Self::Idle | Self::Interval | Self::Replay | Self::Round)
    }
}

/// Hashes a copy of the state, with the settings at the copy's position. It blocks.
pub(super) type Hashing = Box<dyn FnOnce() -> Result<Hashed, String> + Send>;

#[derive(Clone, Debug)]
pub(super) struct Hashed {
    pub(super) state: FileState,
    /// It is a new state that only adds to [`Earlier::first`].
    pub(super) only_adds: bool,
}

impl From<FileState> for Hashed {
    fn from(state: FileState) -> Self {
        Self { state, only_adds: false }
    }
}

/// An instance's results since its last command.
#[derive(Clone, Debug)]
pub(super) struct Earlier {
    pub(super) first: FileState,
    pub(super) last: String,
}

impl Earlier {
    pub(super) fn new(hash: String, outline: Arc<Outline>) -> Self {
        Self { last: hash.clone(), first: FileState { hash, outline, uncompared: Vec::new() } }
    }
}

/// How a result relates to the [`Earlier`] ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    /// There are none.
    First,
    Unchanged,
    /// It is the first one again.
    Returned,
    Changed {
        first: String,
        only_adds: bool,
    },
}

/// A check that no longer needs the application. It depends on nothing that later entries can change.
pub(crate) struct Check {
    pub(super) position: Position,
    pub(super) path: String,
    pub(super) hashing: Result<Hashing, String>,
    pub(super) earlier: Option<Earlier>,
    /// The last successful check had the same path.
    pub(super) had_route: bool,
}

/// The result of a [`Check`].
#[derive(Clone, Debug)]
pub(crate) struct Checked {
    pub(super) path: String,
    pub(crate) found: Result<StateHash, String>,
    pub(super) uncompared: Vec<String>,
    pub(super) outline: Arc<Outline>,
    pub(super) transition: Transition,
    /// A 404 after an earlier success does not count, because the application may have lost its state.
    lacks_route: bool,
}

impl Check {
    /// A check that could not read the state.
    pub(super) fn failed(position: Position, path: String, why: String) -> Self {
        Self { position, path, hashing: Err(why), earlier: None, had_route: true }
    }

    pub(super) fn run(self) -> Checked {
        let Self { position, path, hashing, earlier, had_route } = self;
        match hashing.and_then(|hashing| hashing()) {
            Ok(Hashed { state: FileState { hash, uncompared, outline }, only_adds }) => Checked {
                transition: match earlier {
                    None => Transition::First,
                    Some(earlier) if earlier.last == hash => Transition::Unchanged,
                    Some(earlier) if earlier.first.hash == hash => Transition::Returned,
                    Some(earlier) => Transition::Changed { first: earlier.first.hash, only_adds },
                },
                outline,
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
        Self {
            path,
            found: Err(why),
            uncompared: Vec::new(),
            outline: Arc::default(),
            transition: Transition::Unchanged,
            lacks_route: false,
        }
    }

    /// Whether this check has found that data was altered without a command.
    pub(crate) fn has_altered_state(&self) -> bool {
        matches!(self.transition, Transition::Changed { only_adds: false, .. })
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
