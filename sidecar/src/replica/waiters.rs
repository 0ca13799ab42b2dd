//! Tracks the callers that wait for a position, and wakes them as the replica advances.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use tokio::sync::oneshot;

use super::resolution::Resolution;

/// Maximum number of waiters. Further ones are rejected immediately.
const MAX_WAITERS: usize = 10_000;

/// Number of recent outcomes kept in memory, and the maximum size of each. A follower often applies a command
/// before its proposer learns the position, and reading the journal takes another thread.
const MAX_RECENT: usize = 128;
const MAX_RECENT_BYTES: u64 = 1 << 10;

/// The replica's position and the callers waiting for later ones.
#[derive(Debug, Default)]
pub(super) struct Waiters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    reach: Watermarks,
    halted: Option<Trouble>,
    waiting: BTreeMap<Position, Vec<oneshot::Sender<Resolution>>>,
    count: usize,
    /// In order of position.
    recent: VecDeque<(Position, Resolution)>,
}

/// The range of positions that the replica has processed and still remembers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermarks {
    /// The next position to process.
    pub(super) next: Position,
    /// The oldest position whose result is retained.
    pub(super) kept: Position,
    /// The oldest position in the deduplication window.
    pub(super) floor: Position,
}

/// The result of registering a waiter.
#[derive(Debug)]
pub(super) enum Wait {
    /// The position has been processed. Read the result from the store.
    Over(Watermarks),
    /// The result will arrive on this channel.
    For(oneshot::Receiver<Resolution>),
    /// The outcome is recent, or the replica is halted or has too many waiters.
    Now(Resolution),
}

impl Waiters {
    pub(super) fn wait(&self, position: Position) -> Wait {
        let mut state = self.state();
        if position < state.reach.next {
            let recent = state.recent.iter().rfind(|(at, _)| *at == position && *at >= state.reach.kept);
            return recent.map_or(Wait::Over(state.reach), |(_, resolution)| Wait::Now(resolution.clone()));
        }
        if let Some(trouble) = &state.halted {
            return Wait::Now(Resolution::Halted(trouble.clone()));
        }
        if state.count >= MAX_WAITERS {
            state.prune_canceled();
        }
        if state.count >= MAX_WAITERS {
            return Wait::Now(Resolution::TooManyWaiters);
        }
        let (sender, receiver) = oneshot::channel();
        state.waiting.entry(position).or_default().push(sender);
        state.count += 1;
        Wait::For(receiver)
    }

    /// Advances to `reach` and wakes the waiters before it. `resolved` is the result of the entry just
    /// processed. All other positions resolve as [`Resolution::Passed`].
    pub(super) fn reached(&self, reach: Watermarks, resolved: Option<(Position, Resolution)>) {
        let mut state = self.state();
        if reach.next < state.reach.next {
            state.recent.clear();
        }
        state.reach = reach;
        while let Some(first) = state.waiting.first_entry().filter(|first| *first.key() < reach.next) {
            let (position, senders) = first.remove_entry();
            state.count -= senders.len();
            let resolution = match &resolved {
                Some((of, resolution)) if *of == position => resolution.clone(),
                _ => Resolution::Passed,
            };
            for sender in senders {
                // The waiter may have been canceled.
                let _ = sender.send(resolution.clone());
            }
        }
        if let Some(resolved) = resolved.filter(is_small) {
            if state.recent.len() == MAX_RECENT {
                state.recent.pop_front();
            }
            state.recent.push_back(resolved);
        }
    }

    pub(super) fn halt(&self, trouble: &Trouble) {
        let mut state = self.state();
        state.halted = Some(trouble.clone());
        state.count = 0;
        for sender in std::mem::take(&mut state.waiting).into_values().flatten() {
            let _ = sender.send(Resolution::Halted(trouble.clone()));
        }
    }

    /// Accepts waiters again after a halt.
    pub(super) fn clear_halt(&self) {
        self.state().halted = None;
    }

    pub(super) fn reach(&self) -> Watermarks {
        self.state().reach
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_small((_, resolution): &(Position, Resolution)) -> bool {
    matches!(resolution, Resolution::Applied { outcome } if outcome.size() <= MAX_RECENT_BYTES)
}

impl State {
    fn prune_canceled(&mut self) {
        self.waiting.retain(|_, senders| {
            senders.retain(|sender| !sender.is_closed());
            !senders.is_empty()
        });
        self.count = self.waiting.values().map(Vec::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reach(next: u64) -> Watermarks {
        Watermarks { next: Position(next), ..Watermarks::default() }
    }

    fn receiver(wait: Wait) -> oneshot::Receiver<Resolution> {
        let Wait::For(receiver) = wait else { panic!("{wait:?}") };
        receiver
    }

    #[test]
    fn a_waiter_hears_of_its_own_position_or_that_nothing_is_there() {
        let ledger = Waiters::default();
        let (mut gap, mut own) = (receiver(ledger.wait(Position(3))), receiver(ledger.wait(Position(4))));
        let mut later = receiver(ledger.wait(Position(5)));
        let void = Resolution::Void("x".into());
        ledger.reached(reach(5), Some((Position(4), void.clone())));
        assert_eq!((gap.try_recv(), own.try_recv()), (Ok(Resolution::Passed), Ok(void)));
        assert!(later.try_recv().is_err());
        assert!(matches!(ledger.wait(Position(4)), Wait::Over(_)));
    }

    #[test]
    fn a_recent_small_outcome_needs_no_journal_read_until_a_rebuild() {
        let ledger = Waiters::default();
        let applied = |size| {
            let body = vec![0; size].into();
            Resolution::Applied {
                outcome: crate::app::Outcome { status: 200, headers: vec![], body, omitted: None },
            }
        };
        let is_recent =
            |position| matches!(ledger.wait(Position(position)), Wait::Now(found) if found == applied(1));
        (0..200).for_each(|n| ledger.reached(reach(n + 1), Some((Position(n), applied(1)))));
        ledger.reached(reach(201), Some((Position(200), applied(2000))));
        assert_eq!([71, 72, 199, 200].map(is_recent), [false, true, true, false]);
        ledger.reached(reach(0), None);
        ledger.reached(reach(201), None);
        assert!(!is_recent(199));
    }

    #[test]
    fn waiters_are_bounded_and_those_that_left_make_room() {
        let ledger = Waiters::default();
        let mut held: Vec<_> = (0..MAX_WAITERS).map(|_| receiver(ledger.wait(Position(1)))).collect();
        assert!(matches!(ledger.wait(Position(1)), Wait::Now(Resolution::TooManyWaiters)));
        held.pop();
        assert!(matches!(ledger.wait(Position(1)), Wait::For(_)));
    }

    #[test]
    fn a_halt_answers_all_and_those_that_come_later() {
        let ledger = Waiters::default();
        let mut waiter = receiver(ledger.wait(Position(1)));
        let trouble = Trouble { reason: "r".into(), message: "m".into() };
        ledger.halt(&trouble);
        assert_eq!(waiter.try_recv(), Ok(Resolution::Halted(trouble.clone())));
        assert!(matches!(ledger.wait(Position(1)), Wait::Now(Resolution::Halted(t)) if t == trouble));
    }
}
