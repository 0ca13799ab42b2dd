//! Detects divergence by comparing what agents of one class report for the same position: digests, state hashes and
//! fingerprints of single responses. No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use decree_wire::comparison::{ResponseFingerprint, Responses, StateHash};
use decree_wire::heartbeat::{Digest, Heartbeat};
use decree_wire::position::{Incarnation, Position};

/// Digests and state hashes kept per agent. Agents report at the same positions, but reach them at different times.
const HISTORY_LEN: usize = 16;
/// The number of heartbeats whose response fingerprints are kept.
const RESPONSES_LEN: usize = 8;

/// An agent's most recent reports within one log incarnation and digest generation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    incarnation: Option<Incarnation>,
    generation: u64,
    digests: VecDeque<Digest>,
    states: VecDeque<StateHash>,
    /// Newest first.
    responses: VecDeque<Option<Responses>>,
}

impl History {
    /// Records a reported digest. It replaces an earlier one at the same position, because a rebuilt agent
    /// reports positions again.
    pub fn record(&mut self, incarnation: Option<&Incarnation>, digest: Option<&Digest>) {
        if self.incarnation.as_ref() != incarnation {
            *self =
                Self { incarnation: incarnation.cloned(), generation: self.generation, ..Self::default() };
        }
        if let Some(digest) = digest {
            replace(&mut self.digests, digest, |kept| kept.position == digest.position);
        }
    }

    /// Records everything comparable in a heartbeat.
    pub(super) fn record_heartbeat(&mut self, Heartbeat { incarnation, digest, comparison, .. }: &Heartbeat) {
        if self.generation != comparison.generation {
            *self = Self { generation: comparison.generation, ..Self::default() };
        }
        self.record(incarnation.as_ref(), digest.as_ref());
        if let Some(state) = &comparison.state {
            replace(&mut self.states, state, |kept| kept.position == state.position);
        }
        self.responses.truncate(RESPONSES_LEN - 1);
        self.responses.push_front(comparison.responses.clone());
        // An idle agent needs no memory for this.
        if self.responses.iter().all(Option::is_none) {
            self.responses = VecDeque::new();
        }
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether a different digest is recorded for the same incarnation and position.
    pub fn contradicts(&self, incarnation: Option<&Incarnation>, digest: &Digest) -> bool {
        let other = |known: &Digest| known.position == digest.position && known.hash != digest.hash;
        self.incarnation.as_ref() == incarnation && self.digests.iter().any(other)
    }

    /// Whether the heartbeat's digest or state hash differs from a recorded one.
    pub(super) fn contradicts_heartbeat(&self, heartbeat: &Heartbeat) -> bool {
        let Heartbeat { incarnation, digest, comparison, .. } = heartbeat;
        let differs = |state: &StateHash| {
            self.states.iter().any(|known| known.position == state.position && known.hash != state.hash)
        };
        self.is_comparable(heartbeat)
            && (digest.as_ref().is_some_and(|digest| self.contradicts(incarnation.as_ref(), digest))
                || comparison.state.as_ref().is_some_and(differs))
    }

    fn is_comparable(&self, heartbeat: &Heartbeat) -> bool {
        self.incarnation == heartbeat.incarnation && self.generation == heartbeat.comparison.generation
    }

    fn responses(&self) -> impl Iterator<Item = &Responses> {
        self.responses.iter().flatten()
    }
}

fn replace<T: Clone>(history: &mut VecDeque<T>, new: &T, is_replaced: impl Fn(&T) -> bool) {
    history.retain(|kept| !is_replaced(kept));
    if history.len() == HISTORY_LEN {
        history.pop_front();
    }
    history.push_back(new.clone());
}

/// The result of comparing the agents of a class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// No two agents reported a digest at the same position.
    Unknown,
    /// All comparable digests match.
    Equal,
    /// At least two agents differ.
    Diverged {
        /// The first position known to differ.
        position: Position,
        /// Pod names grouped by the hash or status that they reported. There are at least two groups.
        groups: Vec<(String, Vec<String>)>,
        /// What differs.
        difference: Difference,
    },
}

/// What differs between diverged agents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// The status of the response at the position. Holds the request's method and path, if known.
    Status(Option<String>),
    /// Only the body of that response.
    Body(Option<String>),
    /// The response to the state check with this path.
    State(String),
    /// The digest, and so some response at or before the position.
    Digest,
}

impl Agreement {
    /// Whether `self` takes precedence over `other`: `Diverged` over `Equal`, and `Equal` over `Unknown`. Of two
    /// divergences, the one wins that says what differs, then the earlier one, then the one that covers more pods.
    pub(crate) fn takes_precedence_over(&self, other: &Self) -> bool {
        let weight = |agreement: &Self| match agreement {
            Self::Unknown => (0, Reverse(Position(0)), 0),
            Self::Equal => (1, Reverse(Position(0)), 0),
            Self::Diverged { position, difference, .. } => {
                let rank = if *difference == Difference::Digest { 2 } else { 3 };
                (rank, Reverse(*position), agreement.pods().count())
            }
        };
        weight(self) > weight(other)
    }

    /// The pods involved in a divergence. Empty if there is none.
    pub fn pods(&self) -> impl Iterator<Item = &String> {
        let groups = match self {
            Self::Diverged { groups, .. } => groups.as_slice(),
            Self::Unknown | Self::Equal => &[],
        };
        groups.iter().flat_map(|(_, pods)| pods)
    }
}

/// Pod names by hash, for each epoch, position and kind of hash.
type Votes<'a> = BTreeMap<(&'a str, Position, Difference), BTreeMap<&'a str, Vec<&'a str>>>;

/// Collects the hashes of the newest digest generation. Agents that are still replaying an earlier one are left out.
fn votes<'a>(agents: &[(&'a str, &'a History)]) -> Votes<'a> {
    let newest = agents.iter().map(|(_, history)| history.generation).max();
    let mut votes = Votes::new();
    for (pod, history) in agents.iter().filter(|(_, history)| Some(history.generation) == newest) {
        let Some(incarnation) = &history.incarnation else { continue };
        let digests =
            history.digests.iter().map(|digest| (digest.position, Difference::Digest, &digest.hash));
        let states = history
            .states
            .iter()
            .map(|state| (state.position, Difference::State(state.path.clone()), &state.hash));
        for (position, kind, hash) in digests.chain(states) {
            votes.entry((&incarnation.0, position, kind)).or_default().entry(hash).or_default().push(pod);
        }
    }
    votes
}

/// Compares the digests and state hashes of the agents of one class.
pub fn compare<'a>(agents: impl IntoIterator<Item = (&'a str, &'a History)>) -> Agreement {
    let votes = votes(&Vec::from_iter(agents));
    let differs = votes.iter().find(|(_, groups)| groups.len() > 1);
    if let Some(((_, position, difference), groups)) = differs {
        let names = |pods: &[&str]| pods.iter().map(|pod| (*pod).to_owned()).collect();
        let groups = groups.iter().map(|(hash, pods)| ((*hash).to_owned(), names(pods))).collect();
        return Agreement::Diverged { position: *position, groups, difference: difference.clone() };
    }
    let compared = votes.values().any(|groups| groups.values().any(|pods| pods.len() > 1));
    if compared { Agreement::Equal } else { Agreement::Unknown }
}

/// The pods that differ from more than half of a class of `size` agents. Empty if those pods are not a minority.
pub(super) fn outvoted<'a>(agents: &[(&'a str, &'a History)], size: usize) -> BTreeSet<&'a str> {
    let is_majority = |pods: &Vec<&str>| pods.len() * 2 > size;
    let decided = votes(agents).into_values().filter(|groups| groups.values().any(is_majority));
    let outvoted: BTreeSet<&str> =
        decided.flat_map(BTreeMap::into_values).filter(|pods| !is_majority(pods)).flatten().collect();
    if outvoted.len() * 2 < size { outvoted } else { BTreeSet::new() }
}

/// Finds the first of a heartbeat's responses to which another of `agents` responded differently.
pub(super) fn compare_responses(agents: &[(&str, &History)], heartbeat: &Heartbeat) -> Option<Agreement> {
    let new = heartbeat.comparison.responses.as_ref()?;
    let agents = || agents.iter().filter(|(_, history)| history.is_comparable(heartbeat));
    let all = || agents().flat_map(|(_, history)| history.responses());
    let position = all().filter_map(|known| new.first_difference(known)).min()?;
    let mut groups: BTreeMap<ResponseFingerprint, Vec<String>> = BTreeMap::new();
    for (pod, history) in agents() {
        if let Some(response) = history.responses().find_map(|known| known.at(position)) {
            groups.entry(response).or_default().push((*pod).to_owned());
        }
    }
    let request = all().flat_map(|known| &known.requests).find(|(at, _)| *at == position);
    let request = request.map(|(_, request)| request.clone());
    let statuses: BTreeSet<u16> = groups.keys().map(|response| response.status()).collect();
    let (difference, label): (_, fn(ResponseFingerprint) -> String) = match statuses.len() {
        1 => (Difference::Body(request), |response| format!("{:04x}", response.body())),
        _ => (Difference::Status(request), |response| response.status().to_string()),
    };
    let groups: Vec<_> = groups.into_iter().map(|(response, pods)| (label(response), pods)).collect();
    // A rebuilt agent can also differ from its own earlier report.
    (groups.len() > 1).then_some(Agreement::Diverged { position, groups, difference })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(incarnation: &str, digests: &[(u64, &str)]) -> History {
        let mut history = History::default();
        for (position, hash) in digests {
            let digest = Digest { position: Position(*position), hash: (*hash).into() };
            history.record(Some(&Incarnation(incarnation.into())), Some(&digest));
        }
        history
    }

    #[test]
    fn agents_are_compared_at_equal_positions_only() {
        let a = history("i", &[(1, "x")]);
        let b = history("i", &[(2, "y")]);
        assert_eq!(compare([("a", &a), ("b", &b)]), Agreement::Unknown);
        assert_eq!(compare([("a", &a)]), Agreement::Unknown, "a single agent cannot be compared");
        let b = history("i", &[(1, "x"), (2, "y")]);
        assert_eq!(compare([("a", &a), ("b", &b)]), Agreement::Equal);
    }

    #[test]
    fn the_first_differing_position_is_reported_with_its_groups() {
        let a = history("i", &[(1, "x"), (2, "y"), (3, "z")]);
        let b = history("i", &[(1, "x"), (2, "q"), (3, "r")]);
        let Agreement::Diverged { position, groups, .. } = compare([("a", &a), ("b", &b)]) else {
            panic!("they differ")
        };
        assert_eq!(position, Position(2));
        assert_eq!(groups, [("q".into(), vec!["b".into()]), ("y".into(), vec!["a".into()])]);
    }

    #[test]
    fn incarnations_are_not_compared_and_a_newer_digest_replaces_an_older_one() {
        let a = history("i", &[(1, "x")]);
        let b = history("j", &[(1, "y")]);
        assert_eq!(compare([("a", &a), ("b", &b)]), Agreement::Unknown);
        let rebuilt = history("i", &[(1, "wrong"), (1, "x")]);
        assert_eq!(compare([("a", &a), ("b", &rebuilt)]), Agreement::Equal);
    }

    #[test]
    fn the_digest_history_is_bounded() {
        let many: Vec<(u64, &str)> = (0..100).map(|position| (position, "x")).collect();
        assert_eq!(history("i", &many).digests.len(), HISTORY_LEN);
    }
}
