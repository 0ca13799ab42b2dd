//! Decides when this agent appends the note that closes the calls of ended handlers. No I/O.
//!
//! The note usually accompanies a history record. If the log still lacks it a little later, any agent appends it.
//!
//! It closes the calls in every replica. An application that shuts down may cancel a handler whose calls the others are
//! yet to make. The end of a long handler therefore counts only if the agent is still running a moment later.
//! Likewise, a server error may be this pod's alone. Its note waits until the history would have shown that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use crate::protocol::note::EndedHandlers;

/// A handler that runs for this long after its response may have been canceled.
const LONG_HANDLER: Duration = Duration::from_millis(250);
/// How long the agent must outlive such a handler. It also exceeds the interval of history records.
pub(crate) const CONFIRM_DELAY: Duration = Duration::from_millis(1400);
/// How long the note about a server error waits.
const FAILURE_DELAY: Duration = Duration::from_secs(4);
/// The time within which the note follows, unless the log is unavailable.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// Further commands are left to the note about a later one.
const MAX_UNCLOSED: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct Ended {
    at: Instant,
    was_long: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Closing {
    logged: EndedHandlers,
    /// The handlers that have ended here, and are not among those.
    unclosed: BTreeMap<Position, Ended>,
    /// The commands whose responses were server errors, and that are not among those either.
    failed: BTreeSet<Position>,
}

impl Closing {
    /// The handler of `command` has ended, `after` its response.
    pub(crate) fn end(&mut self, command: Position, after: Duration) {
        if !self.logged.includes(command) {
            self.unclosed.insert(command, Ended { at: Instant::now(), was_long: after >= LONG_HANDLER });
        }
        if self.unclosed.len() > MAX_UNCLOSED {
            self.unclosed.pop_first();
        }
    }

    /// The application has responded to `command` with a server error.
    pub(crate) fn fail(&mut self, command: Position) {
        self.failed.insert(command);
        if self.failed.len() > MAX_UNCLOSED {
            self.failed.pop_first();
        }
    }

    /// Takes note of what the log has.
    pub(crate) fn observe(&mut self, ended: &EndedHandlers) {
        self.logged.merge(ended);
        self.failed.retain(|command| !ended.includes(*command));
        self.unclosed.retain(|command, _| !ended.includes(*command));
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.unclosed.is_empty()
    }

    /// The commands whose note is about to be appended.
    pub(super) fn imminent(&self) -> impl Iterator<Item = Position> {
        self.unclosed
            .iter()
            .filter(|(_, ended)| ended.at.elapsed() < NOTE_TIMEOUT)
            .map(|(command, _)| *command)
    }

    /// The note to append, once a handler has waited for `delay`. Every command before `next` has responded.
    pub(super) fn due(
        &self,
        next: Position,
        mut running: BTreeSet<Position>,
        delay: Duration,
        is_draining: bool,
    ) -> Option<EndedHandlers> {
        let now = Instant::now();
        let mut is_due = false;
        let mut before = Position(0);
        for (command, Ended { at, was_long }) in self.unclosed.range(..next) {
            let may_be_canceled = *was_long && (is_draining || now - *at < CONFIRM_DELAY);
            let may_be_local_failure = self.failed.contains(command) && now - *at < FAILURE_DELAY;
            if may_be_canceled || may_be_local_failure {
                running.insert(*command);
            } else {
                is_due |= now - *at >= delay;
                before = command.next();
            }
        }
        running.retain(|command| *command < before);
        is_due.then_some(EndedHandlers { before, except: running })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_note_leaves_out_handlers_that_run_or_may_have_been_canceled() {
        let mut closing = Closing::default();
        closing.end(Position(2), LONG_HANDLER);
        closing.end(Position(3), Duration::ZERO);
        closing.end(Position(7), Duration::ZERO);
        let due = |delay, is_draining| {
            let note = closing.due(Position(5), [1, 4].map(Position).into(), delay, is_draining)?;
            Some((1..9).filter(|command| note.includes(Position(*command))).collect::<Vec<_>>())
        };
        assert_eq!([due(CONFIRM_DELAY, false), due(Duration::ZERO, false)], [None, Some(vec![3])]);
        tokio::time::advance(CONFIRM_DELAY).await;
        assert_eq!([due(CONFIRM_DELAY, true), due(CONFIRM_DELAY, false)], [Some(vec![3]), Some(vec![2, 3])]);
    }

    #[test]
    fn a_replay_has_nothing_to_close_whether_the_note_or_the_end_comes_first() {
        let mut closing = Closing::default();
        closing.end(Position(1), Duration::ZERO);
        assert!(!closing.is_idle());
        closing.observe(&EndedHandlers::up_to(Position(2)));
        closing.end(Position(2), Duration::ZERO);
        assert!(closing.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_error_is_closed_only_after_the_other_agents_could_contradict_it() {
        let mut closing = Closing::default();
        closing.fail(Position(1));
        closing.end(Position(1), Duration::ZERO);
        let due = || closing.due(Position(5), BTreeSet::new(), Duration::ZERO, false);
        tokio::time::advance(CONFIRM_DELAY).await;
        assert_eq!(due(), None);
        tokio::time::advance(FAILURE_DELAY).await;
        assert_eq!(due(), Some(EndedHandlers::up_to(Position(1))));
    }
}
