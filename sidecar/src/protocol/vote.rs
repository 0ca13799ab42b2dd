//! What an agent says about its replica at one position.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// Ends each message about a class in which no majority agrees.
pub(crate) const NO_MAJORITY_REMEDY: &str = "to keep one pod's state, run `decree resync`";

/// In place of the state's hash: the check failed. The pod's name follows, and then the error unless the sidecar is older.
const FAILED: &str = "failed-";
/// In place of the state's hash: the application has no route for the check.
const NO_ROUTE: &str = "no-route";
const MAX_ERROR_CHARS: usize = 200;

/// The digest, optionally followed by `/`, a hash of the state check's path, `/` and the state's hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vote(pub(crate) String);

/// What an agent adds to a vote with a state. Notes carry this, so the fields are a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckContext {
    /// The state has been the same since this entry, as far as commands are concerned.
    pub(crate) since: Position,
    pub(crate) standing: Standing,
    /// A short hash of the schemas of the volume's databases, or 0.
    pub(crate) schema: u32,
}

/// What an agent knows against its own state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Standing {
    #[default]
    Sound,
    /// Only that another agent has differed.
    Disputed,
    /// It has changed without a command.
    Changed,
    /// Its replay did not reproduce a recorded state.
    NotReproduced,
}

impl Standing {
    /// Whether the agent's own checks have found a fault.
    pub(crate) fn has_warning(self) -> bool {
        matches!(self, Self::Changed | Self::NotReproduced)
    }
}

impl Vote {
    pub(crate) fn with_state(digest: &str, path: &str, state: &str) -> Self {
        Self::with_result(digest, path, decree_wire::file_state::total(state))
    }

    fn with_result(digest: &str, path: &str, result: &str) -> Self {
        Self(format!("{digest}/{:x}/{result}", xxhash_rust::xxh3::xxh3_64(path.as_bytes())))
    }

    /// Agrees with no other agent's state, but counts toward the size of the class.
    pub(crate) fn with_failed_check(digest: &str, path: &str, agent: &str, why: &str) -> Self {
        Self::with_result(digest, path, &format!("{FAILED}{agent}: {why:.MAX_ERROR_CHARS$}"))
    }

    /// Agrees with the other agents that have this digest and lack the route.
    pub(crate) fn without_route(digest: &str, path: &str) -> Self {
        Self::with_result(digest, path, NO_ROUTE)
    }

    /// A vote with only the first four bytes of the digest.
    pub(crate) fn of_prefix(digest: u32) -> Self {
        Self(format!("{digest:08x}"))
    }

    pub(crate) fn digest_prefix(&self) -> Option<u32> {
        u32::from_str_radix(self.0.get(..8)?, 16).ok()
    }

    /// The digest, the path and the state.
    fn parts(&self) -> [Option<&str>; 3] {
        let mut parts = self.0.splitn(3, '/');
        std::array::from_fn(|_| parts.next())
    }

    /// States are compared only if both agents requested the same path. They receive a change of it at different
    /// times, and a vote may lack a state.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let [digest, path, state] = self.parts();
        let [other_digest, other_path, other_state] = other.parts();
        digest == other_digest && (path != other_path || state == other_state)
    }

    /// Whether the two replicas are known to differ. A failed check shows nothing either way.
    fn differs_from(&self, other: &Self) -> bool {
        let [digest, ..] = self.parts();
        let [other_digest, ..] = other.parts();
        digest != other_digest || self.states(other).is_some_and(|(state, other)| state != other)
    }

    /// Both hashes, if both agents have checked their state at the same path.
    pub(crate) fn states<'a>(&'a self, other: &'a Self) -> Option<(&'a str, &'a str)> {
        let [_, path, state] = self.parts();
        let [_, other_path, other_state] = other.parts();
        if path == other_path && self.has_state() && other.has_state() {
            state.zip(other_state)
        } else {
            None
        }
    }

    pub(crate) fn has_state(&self) -> bool {
        matches!(self.parts(), [.., Some(state)] if state != NO_ROUTE && !state.starts_with(FAILED))
    }

    pub(crate) fn lacks_route(&self) -> bool {
        matches!(self.parts(), [.., Some(NO_ROUTE)])
    }

    /// A clause that says why `agent`, which cast this vote, could not check its state.
    pub(crate) fn check_error(&self, agent: &str) -> Option<String> {
        let [.., state] = self.parts();
        let why = match state? {
            NO_ROUTE => "its application has no route for app.stateCheck",
            state => {
                state.strip_prefix(FAILED)?.split_once(": ").map_or("see StateCheckFailed", |(_, why)| why)
            }
        };
        Some(format!("the state check of pod {agent} failed: {why}"))
    }
}

/// The error of a state check, if these agents might have a majority once their checks work.
pub(crate) fn blocking_check_error(votes: &[(&str, Vote)]) -> Option<String> {
    let is_any_checked = votes.iter().any(|(_, vote)| vote.has_state());
    let mut candidates = votes.iter().filter(|(_, vote)| vote.has_state() || !is_any_checked);
    candidates.find_map(|(_, candidate)| {
        let mut compatible = votes.iter().filter(|(_, vote)| !vote.differs_from(candidate));
        let is_majority = compatible.clone().count() * 2 > votes.len();
        if is_majority { compatible.find_map(|(agent, vote)| vote.check_error(agent)) } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_a_context_is_stable() {
        let context = CheckContext { since: Position(4), standing: Standing::NotReproduced, schema: 7 };
        assert_eq!(
            serde_json::to_string(&context).unwrap(),
            r#"{"since":4,"standing":"notReproduced","schema":7}"#
        );
    }

    #[test]
    fn a_failed_check_is_blamed_only_if_the_digests_allow_a_majority() {
        let error = |digest| {
            let failed = Vote::with_failed_check(digest, "/state", "b", "GET /state timed out");
            blocking_check_error(&[("a", Vote::with_state("d", "/state", "s")), ("b", failed)])
        };
        assert_eq!(error("d").unwrap(), "the state check of pod b failed: GET /state timed out");
        assert_eq!(error("e"), None);
    }

    #[test]
    fn a_vote_without_a_checked_state_shows_no_difference() {
        let checked = Vote::with_state("d", "/state", "s");
        let of_older_sidecar = Vote::with_state("d", "/state", "failed-b");
        for unchecked in [of_older_sidecar, Vote::without_route("d", "/state")] {
            assert!(!checked.agrees_with(&unchecked) && !checked.differs_from(&unchecked));
            assert!(unchecked.check_error("b").is_some());
        }
    }

    #[test]
    fn votes_agree_on_the_digest_and_on_the_state_at_the_same_path() {
        let vote = Vote::with_state("d", "/state", "s");
        for other in [vote.clone(), Vote("d".into()), Vote::with_state("d", "/other", "t")] {
            assert!(vote.agrees_with(&other) && other.agrees_with(&vote), "{other:?}");
        }
        for other in
            [Vote::with_state("d", "/state", "t"), Vote::with_state("e", "/state", "s"), Vote("e".into())]
        {
            assert!(!vote.agrees_with(&other), "{other:?}");
        }
    }
}
