//! Linearizability check for a read/write register. Every put writes a unique value, so each read identifies
//! its put and every history is decided without a search (P. Gibbons and E. Korach, "Testing shared
//! memories", 1997).
//!
//! In any linearization, a put and the reads of its value are contiguous. If one of these calls ends before
//! another begins, the value occupies the interval between them, and two such intervals must not overlap.
//! Otherwise the calls can all take effect at one instant, which must not be forced inside another value's
//! interval.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Result, bail};

use super::{Call, Checked, Operation};

/// An operation and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Register {
    Put(u64),
    /// `None` is the initial value.
    Get(Option<u64>),
}

impl Operation for Register {
    type State = Option<u64>;

    fn after(&self, state: &Self::State) -> Option<Self::State> {
        match self {
            Self::Put(value) => Some(Some(*value)),
            Self::Get(found) => (found == state).then_some(*state),
        }
    }

    fn is_unreachable(&self, _: &Self::State) -> bool {
        false
    }
}

/// Fails unless the calls to each register are linearizable.
pub fn ensure<K: Debug + Ord>(calls: impl IntoIterator<Item = (K, Call<Register>)>) -> Result<Checked> {
    let mut objects: BTreeMap<K, Vec<Call<Register>>> = BTreeMap::new();
    for (key, call) in calls {
        objects.entry(key).or_default().push(call);
    }
    let mut checked = Checked { objects: objects.len(), ..Checked::default() };
    for (key, calls) in &objects {
        if let Some(reason) = contradiction(calls) {
            bail!("{} calls to {key:?} are not linearizable: {reason}", calls.len());
        }
        checked.calls += calls.len();
    }
    Ok(checked)
}

/// Explains why the calls to one register are not linearizable. Returns `None` if they are.
pub(crate) fn contradiction(calls: &[Call<Register>]) -> Option<String> {
    let values = match values(calls) {
        Ok(values) => values,
        Err(reason) => return Some(reason),
    };
    let (mut intervals, mut instants): (Vec<&Value<'_>>, Vec<&Value<'_>>) =
        values.values().partition(|value| value.first_end < value.last_begin);
    intervals.sort_by_key(|value| value.first_end);
    let overlap = intervals.windows(2).find(|pair| pair[1].first_end < pair[0].last_begin);
    if let Some([one, other]) = overlap {
        return Some(format!("two values must have been current at the same time: {one:?} and {other:?}"));
    }
    instants.retain(|value| {
        let before = intervals.partition_point(|interval| interval.first_end < value.last_begin);
        before.checked_sub(1).is_some_and(|last| value.first_end < intervals[last].last_begin)
    });
    let value = instants.first()?;
    let around = intervals.iter().rfind(|interval| interval.first_end < value.last_begin)?;
    Some(format!("{value:?} cannot have been current, because this value was current throughout: {around:?}"))
}

/// A put and the reads that returned its value.
#[derive(Debug, Default)]
struct Value<'a> {
    /// `None` for the initial value.
    put: Option<&'a Call<Register>>,
    first_end: Duration,
    last_begin: Duration,
    /// The reads that set `first_end` and `last_begin`.
    ends_first: Option<&'a Call<Register>>,
    begins_last: Option<&'a Call<Register>>,
}

/// Groups calls by value. A put without a response is ignored if its value was never read. Otherwise it ends
/// with the first read of that value.
fn values(calls: &[Call<Register>]) -> Result<BTreeMap<Option<u64>, Value<'_>>, String> {
    let before = Value::default();
    let mut values = BTreeMap::from([(None, before)]);
    for call in calls {
        let Register::Put(number) = call.operation else { continue };
        let first_end = call.ended.unwrap_or(Duration::MAX);
        let ends_first = None;
        let begins_last = None;
        let value = Value { put: Some(call), first_end, last_begin: call.started, ends_first, begins_last };
        if values.insert(Some(number), value).is_some() {
            return Err(format!("{number} was put more than once"));
        }
    }
    for call in calls {
        let Register::Get(found) = call.operation else { continue };
        let Some(ended) = call.ended else { continue };
        let value =
            values.get_mut(&found).ok_or_else(|| format!("read a value that was never put: {call:?}"))?;
        if value.put.is_some_and(|put| ended < put.started) {
            return Err(format!("{call:?} read a value that was put later: {:?}", value.put));
        }
        if ended < value.first_end {
            value.first_end = ended;
            value.ends_first = Some(call);
        }
        if call.started > value.last_begin {
            value.last_begin = call.started;
            value.begins_last = Some(call);
        }
    }
    values.retain(|_, value| value.first_end < Duration::MAX);
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::super::{Verdict, check};
    use super::*;
    use crate::util::random::SeededRng;

    fn call(operation: Register, started: u64, ended: u64) -> Call<Register> {
        let ended = (ended > 0).then(|| Duration::from_millis(ended));
        Call { operation, started: Duration::from_millis(started), ended }
    }

    /// `ended == 0` means no response.
    fn put(value: u64, started: u64, ended: u64) -> Call<Register> {
        call(Register::Put(value), started, ended)
    }

    fn get(value: u64, started: u64, ended: u64) -> Call<Register> {
        call(Register::Get((value > 0).then_some(value)), started, ended)
    }

    /// Returns the verdict, and asserts that the general search agrees.
    fn is_linearizable(calls: &[Call<Register>]) -> bool {
        let reason = contradiction(calls);
        let searched = check(calls.to_vec(), 1_000_000);
        match &searched {
            Verdict::Linearizable { .. } => assert_eq!(reason, None, "{calls:?}"),
            Verdict::Not { .. } => assert!(reason.is_some(), "{calls:?} {searched:?}"),
            Verdict::Undecided { .. } => panic!("{searched:?}"),
        }
        reason.is_none()
    }

    fn history(puts: &[(u64, u64, u64)], gets: &[(u64, u64, u64)]) -> Vec<Call<Register>> {
        let puts = puts.iter().map(|&(value, started, ended)| put(value, started, ended));
        let gets = gets.iter().map(|&(value, started, ended)| get(value, started, ended));
        puts.chain(gets).collect()
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        for (puts, gets) in [
            (&[(1, 1, 2)][..], &[(1, 3, 4)][..]),
            (&[], &[(0, 1, 2)]),
            // During a put, reads may return the old value and then the new one.
            (&[(1, 1, 10)], &[(0, 2, 3), (1, 4, 5), (1, 6, 7)]),
            (&[(1, 1, 10), (2, 1, 10)], &[(2, 11, 12)]),
            (&[(1, 1, 10), (2, 1, 10)], &[(1, 11, 12)]),
            (&[(1, 1, 10), (2, 2, 3)], &[(1, 11, 12), (2, 4, 5)]),
            // A put without a response takes effect at any time, or never.
            (&[(1, 1, 2), (2, 3, 0)], &[(1, 4, 5), (1, 100, 101)]),
            (&[(1, 1, 2), (2, 3, 0)], &[(1, 4, 5), (2, 100, 101)]),
            (&[(1, 1, 2), (2, 3, 0), (3, 4, 5)], &[(3, 6, 7), (2, 8, 9)]),
            // Calls that share an endpoint are concurrent.
            (&[(1, 1, 2)], &[(0, 2, 3)]),
        ] {
            assert!(is_linearizable(&history(puts, gets)), "{puts:?} {gets:?}");
        }
    }

    #[test]
    fn non_linearizable_histories_are_rejected() {
        for (puts, gets) in [
            // Lost, stale, never put, read before it was put.
            (&[(1, 1, 2)][..], &[(0, 3, 4)][..]),
            (&[(1, 1, 2), (2, 3, 4)], &[(1, 5, 6)]),
            (&[(1, 1, 2)], &[(7, 3, 4)]),
            (&[(1, 5, 6)], &[(1, 2, 3)]),
            // A new value is read, then the old one.
            (&[(1, 1, 10)], &[(1, 2, 3), (0, 4, 5)]),
            (&[(1, 1, 2), (2, 3, 0)], &[(2, 4, 5), (1, 6, 7)]),
            // Two readers that disagree about the order of two puts.
            (&[(1, 1, 10), (2, 1, 10)], &[(1, 2, 3), (2, 4, 5), (1, 6, 7)]),
            (&[(2, 3, 0), (3, 4, 5)], &[(2, 6, 7), (3, 8, 9), (2, 10, 11)]),
            // A read precedes the invocation of a put that has no response.
            (&[(1, 5, 0)], &[(1, 2, 3)]),
        ] {
            assert!(!is_linearizable(&history(puts, gets)), "{puts:?} {gets:?}");
        }
    }

    #[test]
    fn the_register_check_agrees_with_the_exhaustive_search_on_random_histories() {
        let mut rng = SeededRng::new(7);
        let mut linearizable = 0;
        for _ in 0..20_000 {
            let puts = rng.below(4);
            let gets = rng.below(5);
            let mut span = |end: u64| {
                let started = 1 + rng.below(12);
                (started, if rng.below(end) == 0 { 0 } else { started + rng.below(6) })
            };
            let puts: Vec<_> = (1..=puts).map(|value| (value, span(5))).collect();
            let spans: Vec<_> = (0..gets).map(|_| span(8)).collect();
            let puts: Vec<_> =
                puts.into_iter().map(|(value, (started, ended))| (value, started, ended)).collect();
            let gets: Vec<_> = spans
                .into_iter()
                .map(|(started, ended)| (rng.below(puts.len() as u64 + 1), started, ended))
                .collect();
            linearizable += u64::from(is_linearizable(&history(&puts, &gets)));
        }
        assert!((5_000..15_000).contains(&linearizable), "{linearizable} of 20,000 are linearizable");
    }

    #[test]
    fn one_wrong_read_in_a_long_history_is_found() {
        let mut calls = Vec::new();
        for round in 0..1000 {
            for client in 1..=16 {
                let started = 100 * round + client;
                let value = 16 * round + client;
                calls.push(put(value, started, started + 50));
                calls.push(get(value, started + 49, started + 50));
            }
            // One put per round has no response and is never read.
            calls.push(put(1_000_000 + round, 100 * round + 1, 0));
        }
        assert_eq!(contradiction(&calls), None);
        calls.push(get(17, 20_000, 20_001));
        let reason = contradiction(&calls).unwrap();
        assert!(reason.contains("Get(Some(17))"), "{reason}");
    }
}
