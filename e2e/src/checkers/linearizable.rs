//! Exhaustive linearizability checker: decides whether concurrent calls have a valid sequential order in
//! which each takes effect between its invocation and its response.
//!
//! The search follows J. Wing and C. Gong, "Testing and verifying concurrent objects" (1993), with the
//! memoization of G. Lowe, "Testing for linearizability" (2017): each pair of linearized call set and
//! resulting state is visited once. Histories are first partitioned by object, which preserves the verdict
//! (M. Herlihy and J. Wing, "Linearizability", 1990). A call without a response may take effect at any time
//! after its invocation, or never.

pub mod counter;
pub mod register;

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use anyhow::{Result, ensure};

/// Maximum states searched per object before the verdict is "undecided".
const MAX_STATES: usize = 1_000_000;
/// Maximum offending calls listed in a failure.
const MAX_REPORTED_CALLS: usize = 8;

/// An operation together with its observed response.
pub trait Operation: Debug {
    type State: Clone + Eq + Hash + Debug + Default;

    /// The next state, or `None` if the response is impossible in `state`. A call without a response is
    /// always possible.
    fn after(&self, state: &Self::State) -> Option<Self::State>;

    /// Whether the response is impossible in every state reachable from `state`. Used to prune the search.
    fn is_unreachable(&self, state: &Self::State) -> bool;
}

/// One call, from its first attempt to its response. All clients share one clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call<A> {
    pub operation: A,
    pub started: Duration,
    /// `None` if the result is unknown.
    pub ended: Option<Duration>,
}

/// Result of a check, with the number of states searched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Linearizable {
        states: usize,
    },
    /// `reason` lists the calls that could not be linearized.
    Not {
        reason: String,
        states: usize,
    },
    /// The search reached its bound.
    Undecided {
        states: usize,
    },
}

/// Totals for a checked history.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Checked {
    pub objects: usize,
    pub calls: usize,
    pub states: usize,
}

/// Fails unless the calls to each object are linearizable. An undecided search also fails.
pub fn ensure<K: Debug + Ord, A: Operation>(
    calls: impl IntoIterator<Item = (K, Call<A>)>,
) -> Result<Checked> {
    let mut objects: BTreeMap<K, Vec<Call<A>>> = BTreeMap::new();
    for (key, call) in calls {
        objects.entry(key).or_default().push(call);
    }
    let mut checked = Checked { objects: objects.len(), ..Checked::default() };
    for (key, calls) in objects {
        let count = calls.len();
        match check(calls, MAX_STATES) {
            Verdict::Linearizable { states } => {
                checked.calls += count;
                checked.states += states;
            }
            other => ensure!(false, "{count} calls to {key:?} are not shown to be linearizable: {other:?}"),
        }
    }
    Ok(checked)
}

/// Searches for a linearization of the calls to one object, visiting at most `bound` states.
pub fn check<A: Operation>(calls: Vec<Call<A>>, bound: usize) -> Verdict {
    let history = History::new(calls);
    let mut seen: HashSet<SearchNode<A::State>> = HashSet::new();
    let mut open = vec![SearchNode::<A::State>::default()];
    let mut furthest = SearchNode::<A::State>::default();
    while let Some(node) = open.pop() {
        if node.front == history.completed.len() {
            return Verdict::Linearizable { states: seen.len() };
        }
        if seen.len() >= bound {
            return Verdict::Undecided { states: seen.len() };
        }
        if node.count() > furthest.count() {
            furthest = node.clone();
        }
        for next in history.next(&node) {
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    Verdict::Not { reason: history.describe_violation(&furthest), states: seen.len() }
}

/// Calls sorted by invocation time.
struct History<A> {
    completed: Vec<(Call<A>, Duration)>,
    pending: Vec<Call<A>>,
}

/// The set of linearized calls and the resulting state.
#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
struct SearchNode<S> {
    /// All completed calls before this index are linearized.
    front: usize,
    /// Linearized completed calls after `front`, ascending.
    beyond: Vec<usize>,
    /// Linearized calls that had no response, ascending.
    pending: Vec<usize>,
    state: S,
}

impl<S> SearchNode<S> {
    fn count(&self) -> usize {
        self.front + self.beyond.len()
    }
}

impl<A: Operation> History<A> {
    fn new(calls: Vec<Call<A>>) -> Self {
        let mut completed = Vec::new();
        let mut pending = Vec::new();
        for call in calls {
            match call.ended {
                Some(ended) => completed.push((call, ended)),
                None => pending.push(call),
            }
        }
        completed.sort_by_key(|(call, _)| call.started);
        pending.sort_by_key(|call| call.started);
        Self { completed, pending }
    }

    /// Completed calls that may be linearized next: those invoked before any remaining call ended.
    fn candidates(&self, node: &SearchNode<A::State>) -> (Vec<usize>, Duration) {
        let mut candidates = Vec::new();
        let mut first_end = Duration::MAX;
        for (index, (call, ended)) in self.completed.iter().enumerate().skip(node.front) {
            if call.started > first_end {
                break;
            }
            if node.beyond.binary_search(&index).is_err() {
                candidates.push(index);
                first_end = first_end.min(*ended);
            }
        }
        // `first_end` may have decreased after a candidate was added.
        candidates.retain(|index| self.completed[*index].0.started <= first_end);
        (candidates, first_end)
    }

    /// Successor states, most promising last. The call that ended first is tried first, and calls without a
    /// response last.
    fn next(&self, node: &SearchNode<A::State>) -> Vec<SearchNode<A::State>> {
        let (mut candidates, first_end) = self.candidates(node);
        if candidates.iter().any(|index| self.completed[*index].0.operation.is_unreachable(&node.state)) {
            return Vec::new();
        }
        candidates.sort_by_key(|index| std::cmp::Reverse(self.completed[*index].1));
        let late = self.pending.iter().enumerate().take_while(|(_, call)| call.started <= first_end);
        let late = late.filter_map(|(index, call)| {
            let at = node.pending.binary_search(&index).err()?;
            let mut next = SearchNode { state: call.operation.after(&node.state)?, ..node.clone() };
            next.pending.insert(at, index);
            Some(next)
        });
        let completed = candidates.into_iter().filter_map(|index| {
            let state = self.completed[index].0.operation.after(&node.state)?;
            Some(self.with(node, index, state))
        });
        late.chain(completed).collect()
    }

    fn with(&self, node: &SearchNode<A::State>, index: usize, state: A::State) -> SearchNode<A::State> {
        let mut next = SearchNode { state, ..node.clone() };
        if let Err(at) = next.beyond.binary_search(&index) {
            next.beyond.insert(at, index);
        }
        let reached =
            next.beyond.iter().enumerate().take_while(|(n, index)| **index == next.front + n).count();
        next.beyond.drain(..reached);
        next.front += reached;
        next
    }

    fn describe_violation(&self, furthest: &SearchNode<A::State>) -> String {
        let (candidates, _) = self.candidates(furthest);
        let named: Vec<&Call<A>> =
            candidates.iter().take(MAX_REPORTED_CALLS).map(|index| &self.completed[*index].0).collect();
        format!(
            "linearized {} of {} completed calls, reaching state {:?}; none of these can follow: {named:?}",
            furthest.count(),
            self.completed.len(),
            furthest.state
        )
    }
}
