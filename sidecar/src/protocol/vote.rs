//! What an agent says about its replica at the start of a snapshot round.

/// Ends each message about a class in which no majority agrees.
pub(crate) const NO_MAJORITY_REMEDY: &str = "to keep one pod's state, run `decree resync`";

/// The digest, optionally followed by `/`, a hash of the state check's path, `/` and the state's hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vote(pub(crate) String);

impl Vote {
    pub(crate) fn with_state(digest: &str, path: &str, state: &str) -> Self {
        Self(format!("{digest}/{:x}/{state}", xxhash_rust::xxh3::xxh3_64(path.as_bytes())))
    }

    /// States are compared only if both agents requested the same path. They receive a change of it at different
    /// times, and older sidecars vote without a state.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let parts = |vote: &Self| -> [Option<String>; 3] {
            let mut parts = vote.0.splitn(3, '/');
            std::array::from_fn(|_| parts.next().map(str::to_owned))
        };
        let [digest, path, state] = parts(self);
        let [other_digest, other_path, other_state] = parts(other);
        digest == other_digest && (path != other_path || state == other_state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
