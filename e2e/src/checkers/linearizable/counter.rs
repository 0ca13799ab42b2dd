//! Model of a counter with increment and read operations.

use super::Operation;

/// An operation and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counter {
    /// The value after the increment, or `None` if no response was received.
    Add(Option<u64>),
    Count(u64),
}

impl Operation for Counter {
    type State = u64;

    fn after(&self, state: &Self::State) -> Option<Self::State> {
        match self {
            Self::Add(response) => {
                let next = state + 1;
                response.is_none_or(|response| response == next).then_some(next)
            }
            Self::Count(found) => (found == state).then_some(*state),
        }
    }

    /// The counter never decreases.
    fn is_unreachable(&self, state: &Self::State) -> bool {
        match self {
            Self::Add(response) => response.is_some_and(|response| response <= *state),
            Self::Count(found) => found < state,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Call, Verdict, check, ensure};
    use super::*;

    fn call(operation: Counter, started: u64, ended: Option<u64>) -> Call<Counter> {
        Call { operation, started: Duration::from_millis(started), ended: ended.map(Duration::from_millis) }
    }

    fn is_linearizable(calls: &[(Counter, u64, Option<u64>)]) -> bool {
        let calls =
            calls.iter().map(|(operation, started, ended)| call(*operation, *started, *ended)).collect();
        match check(calls, 100_000) {
            Verdict::Linearizable { .. } => true,
            Verdict::Not { .. } => false,
            undecided @ Verdict::Undecided { .. } => panic!("{undecided:?}"),
        }
    }

    #[test]
    fn valid_concurrent_increments_and_reads_are_linearizable() {
        use Counter::{Add, Count};
        assert!(is_linearizable(&[
            (Add(Some(2)), 1, Some(9)),
            (Add(Some(1)), 2, Some(8)),
            (Count(1), 3, Some(7)),
            (Count(2), 10, Some(11)),
        ]));
        assert!(is_linearizable(&[(Add(None), 1, None), (Count(0), 2, Some(3)), (Count(1), 4, Some(5))]));
        assert!(is_linearizable(&[(Add(None), 1, None), (Add(Some(1)), 2, Some(3)), (Count(1), 4, Some(5))]));
        assert!(is_linearizable(&[(Add(None), 1, Some(2)), (Count(1), 3, Some(4))]));
    }

    #[test]
    fn lost_increments_double_increments_and_stale_reads_are_detected() {
        use Counter::{Add, Count};
        for wrong in [
            &[(Add(Some(1)), 1, Some(2)), (Count(0), 3, Some(4))][..],
            &[(Add(Some(1)), 1, Some(2)), (Count(2), 3, Some(4))],
            &[(Add(Some(1)), 1, Some(2)), (Add(Some(1)), 3, Some(4))],
            &[(Add(Some(2)), 1, Some(2)), (Add(Some(1)), 3, Some(4))],
            &[(Add(None), 1, None), (Count(1), 2, Some(3)), (Count(0), 4, Some(5))],
        ] {
            assert!(!is_linearizable(wrong), "{wrong:?}");
        }
    }

    #[test]
    fn one_wrong_count_in_a_long_history_is_found() {
        let mut calls = Vec::new();
        for round in 0..1000 {
            for client in 0..16 {
                let started = 100 * round + client;
                let count = 16 * round + client + 1;
                calls.push(call(Counter::Add(Some(count)), started, Some(started + 50)));
                calls.push(call(Counter::Count(count), started + 50, Some(started + 51)));
            }
        }
        let verdict = check(calls.clone(), 100_000);
        assert!(matches!(verdict, Verdict::Linearizable { .. }), "{verdict:?}");
        calls.push(call(Counter::Count(8_000), 60_000, Some(60_001)));
        let Verdict::Not { reason, .. } = check(calls, 100_000) else { panic!("expected a violation") };
        assert!(reason.contains("Count(8000)"), "{reason}");
    }

    #[test]
    fn a_search_that_reaches_its_bound_is_undecided() {
        let mut calls: Vec<_> = (1..40).map(|_| call(Counter::Add(None), 1, None)).collect();
        calls.push(call(Counter::Count(100), 2, Some(3)));
        let verdict = check(calls, 1000);
        assert!(matches!(verdict, Verdict::Undecided { states: 1000.. }), "{verdict:?}");
    }

    #[test]
    fn each_object_is_checked_separately() {
        let at = |key: &'static str, operation, started, ended| (key, call(operation, started, Some(ended)));
        let calls = [
            at("a", Counter::Add(Some(1)), 1, 2),
            at("b", Counter::Count(0), 3, 4),
            at("a", Counter::Count(1), 3, 4),
        ];
        let checked = ensure(calls.clone()).unwrap();
        assert_eq!((checked.objects, checked.calls), (2, 3));
        let wrong = at("b", Counter::Count(1), 5, 6);
        let error = ensure(calls.into_iter().chain([wrong])).unwrap_err().to_string();
        assert!(error.contains("\"b\"") && error.contains("Count(1)"), "{error}");
    }
}
