//! Whether calls that overlap could have come from one object that answers one call after the other, each somewhere between
//! its begin and its end: linearizability, decided and not sampled.
//!
//! The search is that of J. Wing and C. Gong, "Testing and verifying concurrent objects" (1993), with the memory of G. Lowe,
//! "Testing for linearizability" (2017): what was chosen already and the state that this led to is looked at once, in
//! whichever order it was chosen. Histories are split by object first, which changes no verdict (M. Herlihy and J. Wing,
//! "Linearizability", 1990). A call that nobody answered may take effect at any moment after its begin, or never.

pub mod counter;
pub mod register;

use std::collections::{BTreeMap, HashSet};
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;

use anyhow::{Result, ensure};

/// A search that has seen so many states of one object gives up, and says so.
const STATES: usize = 1_000_000;
/// So many calls that fit nowhere are named.
const NAMED: usize = 8;

/// What is called, with the answer that it got.
pub trait Act: Debug {
    type State: Clone + Eq + Hash + Debug + Default;

    /// The state after this, if it may get this answer in this state; a call without an answer may always.
    fn after(&self, state: &Self::State) -> Option<Self::State>;

    /// Whether it can't get its answer any more, whatever comes after this state: what need not be searched.
    fn is_too_late(&self, state: &Self::State) -> bool;
}

/// One call, from its first attempt to its answer, by one clock for all clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call<A> {
    pub act: A,
    pub begun: Duration,
    /// None: nobody knows what became of it.
    pub ended: Option<Duration>,
}

/// What a history shows, and how many states it took to see that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Linearizable {
        states: usize,
    },
    /// With the calls that no order has room for.
    Not {
        why: String,
        states: usize,
    },
    /// Neither was shown within the bound.
    Undecided {
        states: usize,
    },
}

/// What a whole history came to.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Checked {
    pub objects: usize,
    pub calls: usize,
    pub states: usize,
}

/// Fails unless the calls to each object are linearizable, and also where that was not decided.
pub fn ensure<K: Debug + Ord, A: Act>(calls: impl IntoIterator<Item = (K, Call<A>)>) -> Result<Checked> {
    let mut objects: BTreeMap<K, Vec<Call<A>>> = BTreeMap::new();
    calls.into_iter().for_each(|(key, call)| objects.entry(key).or_default().push(call));
    let mut checked = Checked { objects: objects.len(), ..Checked::default() };
    for (key, calls) in objects {
        let count = calls.len();
        match check(calls, STATES) {
            Verdict::Linearizable { states } => {
                checked.calls += count;
                checked.states += states;
            }
            other => ensure!(false, "{count} calls to {key:?} are not shown to be linearizable: {other:?}"),
        }
    }
    Ok(checked)
}

/// Looks for an order of the calls to one object, through so many states at most.
pub fn check<A: Act>(calls: Vec<Call<A>>, bound: usize) -> Verdict {
    let history = History::new(calls);
    let mut seen: HashSet<Chosen<A::State>> = HashSet::new();
    let mut open = vec![Chosen::<A::State>::default()];
    let mut furthest = Chosen::<A::State>::default();
    while let Some(chosen) = open.pop() {
        if chosen.front == history.answered.len() {
            return Verdict::Linearizable { states: seen.len() };
        }
        if seen.len() >= bound {
            return Verdict::Undecided { states: seen.len() };
        }
        if chosen.count() > furthest.count() {
            furthest = chosen.clone();
        }
        for next in history.next(&chosen) {
            if seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    Verdict::Not { why: history.stuck(&furthest), states: seen.len() }
}

/// Calls by their begin.
struct History<A> {
    answered: Vec<(Call<A>, Duration)>,
    unanswered: Vec<Call<A>>,
}

/// Which calls took effect, in some order, and the state that led to.
#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
struct Chosen<S> {
    /// Of those with an answer all before this one.
    front: usize,
    /// And these behind it, ascending.
    beyond: Vec<usize>,
    /// And these of those without, ascending.
    unanswered: Vec<usize>,
    state: S,
}

impl<S> Chosen<S> {
    fn count(&self) -> usize {
        self.front + self.beyond.len()
    }
}

impl<A: Act> History<A> {
    fn new(calls: Vec<Call<A>>) -> Self {
        let (mut answered, mut unanswered) = (Vec::new(), Vec::new());
        for call in calls {
            match call.ended {
                Some(ended) => answered.push((call, ended)),
                None => unanswered.push(call),
            }
        }
        answered.sort_by_key(|(call, _)| call.begun);
        unanswered.sort_by_key(|call| call.begun);
        Self { answered, unanswered }
    }

    /// Those that could come next: with an answer, begun before any that is left has ended.
    fn candidates(&self, chosen: &Chosen<A::State>) -> (Vec<usize>, Duration) {
        let (mut candidates, mut first_end) = (Vec::new(), Duration::MAX);
        for (index, (call, ended)) in self.answered.iter().enumerate().skip(chosen.front) {
            if call.begun > first_end {
                break;
            }
            if chosen.beyond.binary_search(&index).is_err() {
                candidates.push(index);
                first_end = first_end.min(*ended);
            }
        }
        // Of the later ones some began before an end that was found after them.
        candidates.retain(|index| self.answered[*index].0.begun <= first_end);
        (candidates, first_end)
    }

    /// What may be chosen next, the most promising last: that which ended first, and what nobody answered only at need.
    fn next(&self, chosen: &Chosen<A::State>) -> Vec<Chosen<A::State>> {
        let (mut candidates, first_end) = self.candidates(chosen);
        if candidates.iter().any(|index| self.answered[*index].0.act.is_too_late(&chosen.state)) {
            return Vec::new();
        }
        candidates.sort_by_key(|index| std::cmp::Reverse(self.answered[*index].1));
        let late = self.unanswered.iter().enumerate().take_while(|(_, call)| call.begun <= first_end);
        let late = late.filter_map(|(index, call)| {
            let at = chosen.unanswered.binary_search(&index).err()?;
            let mut next = Chosen { state: call.act.after(&chosen.state)?, ..chosen.clone() };
            next.unanswered.insert(at, index);
            Some(next)
        });
        let answered = candidates.into_iter().filter_map(|index| {
            let state = self.answered[index].0.act.after(&chosen.state)?;
            Some(self.with(chosen, index, state))
        });
        late.chain(answered).collect()
    }

    fn with(&self, chosen: &Chosen<A::State>, index: usize, state: A::State) -> Chosen<A::State> {
        let mut next = Chosen { state, ..chosen.clone() };
        if let Err(at) = next.beyond.binary_search(&index) {
            next.beyond.insert(at, index);
        }
        let reached =
            next.beyond.iter().enumerate().take_while(|(n, index)| **index == next.front + n).count();
        next.beyond.drain(..reached);
        next.front += reached;
        next
    }

    fn stuck(&self, furthest: &Chosen<A::State>) -> String {
        let (candidates, _) = self.candidates(furthest);
        let named: Vec<&Call<A>> =
            candidates.iter().take(NAMED).map(|index| &self.answered[*index].0).collect();
        format!(
            "{} of {} answers fit in some order, to the state {:?}; then none of these does: {named:?}",
            furthest.count(),
            self.answered.len(),
            furthest.state
        )
    }
}
