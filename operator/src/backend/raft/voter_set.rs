//! The names of an engine's dedicated voters and their claims.

use decree_crds::labels;

/// The name of the claim template.
pub const VOLUME: &str = "log";

/// The StatefulSet of an engine's dedicated voters, whether or not it exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet {
    /// The StatefulSet's name.
    pub name: String,
}

impl VoterSet {
    /// The set of the engine with this name.
    pub fn of(engine: &str) -> Self {
        Self { name: labels::voters(engine) }
    }

    /// The name of a pod.
    pub fn pod(&self, ordinal: usize) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The ordinal of a pod, or `None` if it is not one of this set.
    pub fn ordinal(&self, pod: &str) -> Option<usize> {
        pod.strip_prefix(&self.name)?.strip_prefix('-')?.parse::<u8>().ok().map(usize::from)
    }

    /// Whether a pod of this name is a dedicated voter.
    pub fn contains(&self, pod: &str) -> bool {
        self.ordinal(pod).is_some()
    }

    /// The ordinal of the pod that uses a claim.
    pub fn claim_ordinal(&self, claim: &str) -> Option<usize> {
        self.ordinal(claim.strip_prefix(VOLUME)?.strip_prefix('-')?)
    }
}

/// The name of a dedicated voter's claim.
pub fn claim(pod: &str) -> String {
    format!("{VOLUME}-{pod}")
}
