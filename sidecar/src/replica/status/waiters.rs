//! Tracks the callers that wait for a position, and wakes them as the replica advances.

use std::collections::{BTreeMap, HashMap, VecDeque};

use decree_wire::command::Fingerprint;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::resolution::{KnownCommand, Resolution};
use crate::replica::core::identity::IdentityKey;

/// Maximum number of waiters. Further ones are rejected immediately.
const MAX_WAITERS: usize = 10_000;

/// Number of recent outcomes kept in memory, and the maximum size of each. A follower often applies a command
/// before its proposer learns the position, and reading the journal takes another thread.
const MAX_RECENT: usize = 128;
const MAX_RECENT_BYTES: u64 = 1 << 10;

/// The replica's position and the callers waiting for later ones.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    watermarks: Watermarks,
    halted: Option<Trouble>,
    waiting: BTreeMap<Position, Vec<(Until, oneshot::Sender<Resolution>)>>,
    /// The results beyond the watermark. The core's queue bounds them.
    early: BTreeMap<Position, (Resolution, Option<IdentityKey>)>,
    /// The commands among them. The deduplication window does not have those yet.
    early_commands: HashMap<IdentityKey, (Position, Fingerprint)>,
    count: usize,
    /// In order of position.
    recent: VecDeque<(Position, Resolution)>,
}

/// What a waiter waits for. Without keys, both happen together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// The entry has its result.
    Resolved,
    /// So has every earlier one.
    Passed,
}

/// The range of positions that the replica has processed and still remembers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watermarks {
    /// The next position to process.
    pub(crate) next: Position,
    /// The oldest position whose result is retained.
    pub(crate) kept: Position,
    /// The oldest position in the deduplication window.
    pub(crate) floor: Position,
}

/// The result of registering a waiter.
#[derive(Debug)]
pub(crate) enum Wait {
    /// The position has been processed. Read the result from the journal.
    Processed(Watermarks),
    /// The result will arrive on this channel.
    Pending(oneshot::Receiver<Resolution>),
    /// The outcome is recent, or the replica is halted or has too many waiters.
    Ready(Resolution),
}

impl Waiters {
    pub(crate) fn wait(&self, position: Position, until: Until) -> Wait {
        let mut state = self.state();
        if position < state.watermarks.next {
            let recent = state.recent.iter().rfind(|(at, _)| *at == position && *at >= state.watermarks.kept);
            return recent.map_or(Wait::Processed(state.watermarks), |(_, resolution)| {
                Wait::Ready(resolution.clone())
            });
        }
        if let Some((early, _)) = state.early.get(&position)
            && until == Until::Resolved
        {
            return Wait::Ready(early.clone());
        }
        if let Some(trouble) = &state.halted {
            return Wait::Ready(Resolution::Halted(trouble.clone()));
        }
        if state.count >= MAX_WAITERS {
            state.prune_canceled();
        }
        if state.count >= MAX_WAITERS {
            return Wait::Ready(Resolution::TooManyWaiters);
        }
        let (sender, receiver) = oneshot::channel();
        state.waiting.entry(position).or_default().push((until, sender));
        state.count += 1;
        Wait::Pending(receiver)
    }

    /// Advances to `watermarks` and wakes the waiters before it. `resolved` has the results of the entries just
    /// processed, in order. All other positions resolve as [`Resolution::Passed`].
    pub(crate) fn advance(&self, watermarks: Watermarks, resolved: Vec<(Position, Resolution)>) {
        let mut state = self.state();
        if watermarks.next < state.watermarks.next {
            state.recent.clear();
            state.early.clear();
            state.early_commands.clear();
        }
        while let Some(passed) = state.early.first_entry().filter(|first| *first.key() < watermarks.next) {
            if let (_, Some(key)) = passed.remove() {
                state.early_commands.remove(&key);
            }
        }
        state.watermarks = watermarks;
        while let Some(first) = state.waiting.first_entry().filter(|first| *first.key() < watermarks.next) {
            let (position, senders) = first.remove_entry();
            state.count -= senders.len();
            let found = resolved.binary_search_by_key(&position, |(of, _)| *of);
            let resolution = found.map_or(&Resolution::Passed, |index| &resolved[index].1);
            for (_, sender) in senders {
                // The waiter may have been canceled.
                let _ = sender.send(resolution.clone());
            }
        }
        for resolved in resolved.into_iter().filter(is_small) {
            if state.recent.len() == MAX_RECENT {
                state.recent.pop_front();
            }
            state.recent.push_back(resolved);
        }
    }

    pub(crate) fn resolve_early(
        &self,
        position: Position,
        mut resolution: Resolution,
        command: Option<(IdentityKey, Fingerprint)>,
    ) {
        let State { waiting, count, early, early_commands, .. } = &mut *self.state();
        if let Some(senders) = waiting.get_mut(&position) {
            for (_, sender) in senders.extract_if(.., |(until, _)| *until == Until::Resolved) {
                *count -= 1;
                let _ = sender.send(resolution.clone());
            }
        }
        // The core's bound does not count a duplicate's copy of the outcome, so keep no large one.
        if let Resolution::Duplicate { of, outcome: Some(copy) } = &mut resolution {
            match early.get(of) {
                Some((Resolution::Applied { outcome }, _)) => copy.clone_from(outcome),
                _ if copy.size() > MAX_RECENT_BYTES => return,
                _ => {}
            }
        }
        early.insert(position, (resolution, command.map(|(key, _)| key)));
        early_commands.extend(command.map(|(key, fingerprint)| (key, (position, fingerprint))));
    }

    /// Looks up a command that has finished beyond the watermark.
    pub(crate) fn early_command(&self, key: &IdentityKey) -> Option<KnownCommand> {
        let state = self.state();
        let &(position, fingerprint) = state.early_commands.get(key)?;
        let (Resolution::Applied { outcome }, _) = state.early.get(&position)? else { return None };
        Some(KnownCommand { position, fingerprint, outcome: Some(outcome.clone()), skipped: false })
    }

    pub(crate) fn halt(&self, trouble: &Trouble) {
        let mut state = self.state();
        state.halted = Some(trouble.clone());
        state.count = 0;
        for (_, sender) in std::mem::take(&mut state.waiting).into_values().flatten() {
            let _ = sender.send(Resolution::Halted(trouble.clone()));
        }
    }

    /// Accepts waiters again after a halt.
    pub(crate) fn clear_halt(&self) {
        self.state().halted = None;
    }

    pub(crate) fn finished_early(&self) -> Vec<Position> {
        let state = self.state();
        let applied =
            state.early.iter().filter(|(_, (result, _))| matches!(result, Resolution::Applied { .. }));
        applied.map(|(position, _)| *position).collect()
    }

    /// Whether the entry has its result, although earlier ones may not.
    pub(crate) fn is_resolved(&self, position: Position) -> bool {
        let state = self.state();
        position < state.watermarks.next || state.early.contains_key(&position)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state().count == 0
    }

    pub(crate) fn watermarks(&self) -> Watermarks {
        self.state().watermarks
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

fn is_small((_, resolution): &(Position, Resolution)) -> bool {
    matches!(resolution, Resolution::Applied { outcome } if outcome.size() <= MAX_RECENT_BYTES)
}

impl State {
    fn prune_canceled(&mut self) {
        self.waiting.retain(|_, senders| {
            senders.retain(|(_, sender)| !sender.is_closed());
            !senders.is_empty()
        });
        self.count = self.waiting.values().map(Vec::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::core::tests::outcome;

    fn watermarks(next: u64) -> Watermarks {
        Watermarks { next: Position(next), ..Watermarks::default() }
    }

    fn receiver(wait: Wait) -> oneshot::Receiver<Resolution> {
        let Wait::Pending(receiver) = wait else { panic!("{wait:?}") };
        receiver
    }

    #[test]
    fn a_waiter_gets_its_result_and_a_gap_resolves_as_passed() {
        let waiters = Waiters::default();
        let mut gap = receiver(waiters.wait(Position(3), Until::Resolved));
        let mut at_entry = receiver(waiters.wait(Position(4), Until::Resolved));
        let mut later = receiver(waiters.wait(Position(5), Until::Resolved));
        let void = Resolution::Void("x".into());
        waiters.advance(watermarks(5), vec![(Position(4), void.clone())]);
        assert_eq!((gap.try_recv(), at_entry.try_recv()), (Ok(Resolution::Passed), Ok(void)));
        assert!(later.try_recv().is_err());
        assert!(matches!(waiters.wait(Position(4), Until::Resolved), Wait::Processed(_)));
    }

    #[test]
    fn a_recent_small_outcome_needs_no_journal_read_until_a_rebuild() {
        let waiters = Waiters::default();
        let applied = |size| {
            let body = vec![0; size].into();
            Resolution::Applied {
                outcome: crate::app::Outcome { status: 200, headers: vec![], body, omitted: None },
            }
        };
        let is_recent = |position| matches!(waiters.wait(Position(position), Until::Resolved), Wait::Ready(found) if found == applied(1));
        for n in 0..200 {
            waiters.advance(watermarks(n + 1), vec![(Position(n), applied(1))]);
        }
        waiters.advance(watermarks(201), vec![(Position(200), applied(2000))]);
        assert_eq!([71, 72, 199, 200].map(is_recent), [false, true, true, false]);
        waiters.advance(watermarks(0), vec![]);
        waiters.advance(watermarks(201), vec![]);
        assert!(!is_recent(199));
    }

    #[test]
    fn waiters_are_bounded_and_canceled_ones_free_their_slots() {
        let waiters = Waiters::default();
        let mut held: Vec<_> =
            (0..MAX_WAITERS).map(|_| receiver(waiters.wait(Position(1), Until::Resolved))).collect();
        assert!(matches!(
            waiters.wait(Position(1), Until::Resolved),
            Wait::Ready(Resolution::TooManyWaiters)
        ));
        held.pop();
        assert!(matches!(waiters.wait(Position(1), Until::Resolved), Wait::Pending(_)));
    }

    #[test]
    fn an_early_result_wakes_only_those_who_do_not_wait_for_earlier_entries() {
        let waiters = Waiters::default();
        let applied = Resolution::Applied { outcome: outcome(200) };
        let wait = |until| waiters.wait(Position(4), until);
        let mut until_resolved = receiver(wait(Until::Resolved));
        let mut prefix = receiver(wait(Until::Passed));
        waiters.resolve_early(Position(4), applied.clone(), None);
        assert_eq!(until_resolved.try_recv(), Ok(applied.clone()));
        assert!(prefix.try_recv().is_err());
        assert!(matches!(wait(Until::Resolved), Wait::Ready(found) if found == applied));
        assert!(matches!(wait(Until::Passed), Wait::Pending(_)));
        waiters.advance(watermarks(5), vec![(Position(4), applied.clone())]);
        assert_eq!(prefix.try_recv(), Ok(applied));
        let state = waiters.state();
        assert_eq!((state.count, state.early.len(), state.waiting.len()), (0, 0, 0));
    }

    #[test]
    fn an_early_result_outlasts_a_halt_but_not_a_rebuild() {
        let waiters = Waiters::default();
        waiters.advance(watermarks(2), vec![]);
        waiters.resolve_early(Position(4), Resolution::Applied { outcome: outcome(200) }, None);
        waiters.halt(&Trouble { reason: "r".into(), message: "m".into() });
        let wait = || waiters.wait(Position(4), Until::Resolved);
        assert!(matches!(wait(), Wait::Ready(Resolution::Applied { .. })));
        waiters.advance(watermarks(0), vec![]);
        assert!(matches!(wait(), Wait::Ready(Resolution::Halted(_))));
    }

    #[test]
    fn an_early_duplicate_keeps_no_copy_of_a_large_outcome() {
        let large = || crate::app::Outcome { body: vec![0; 2000].into(), ..outcome(200) };
        let duplicate = |of| Resolution::Duplicate { of: Position(of), outcome: Some(large()) };
        let waiters = Waiters::default();
        let original = large();
        let wait = |position| waiters.wait(Position(position), Until::Resolved);
        let mut waiting = receiver(wait(6));
        waiters.resolve_early(Position(4), Resolution::Applied { outcome: original.clone() }, None);
        waiters.resolve_early(Position(5), duplicate(4), None);
        waiters.resolve_early(Position(6), duplicate(1), None);
        let Wait::Ready(Resolution::Duplicate { outcome: Some(shared), .. }) = wait(5) else {
            panic!("the duplicate has no outcome")
        };
        assert_eq!(shared.body.as_ptr(), original.body.as_ptr());
        assert_eq!(waiting.try_recv(), Ok(duplicate(1)));
        assert!(matches!(wait(6), Wait::Pending(_)));
    }

    #[test]
    fn a_halt_fails_current_and_later_waiters() {
        let waiters = Waiters::default();
        let mut waiter = receiver(waiters.wait(Position(1), Until::Resolved));
        let trouble = Trouble { reason: "r".into(), message: "m".into() };
        waiters.halt(&trouble);
        assert_eq!(waiter.try_recv(), Ok(Resolution::Halted(trouble.clone())));
        assert!(
            matches!(waiters.wait(Position(1), Until::Resolved), Wait::Ready(Resolution::Halted(t)) if t == trouble)
        );
    }
}
