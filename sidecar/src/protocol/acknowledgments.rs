//! Tells from the log which unapplied commands a read must wait for, because a client may have their outcomes. No I/O.
//!
//! A read waits for every committed command, unless the log shows that the command is unacknowledged:
//!
//! ```text
//!   command ─▶ readWaits ─▶ unacknowledged ─────── reads pass the command ───────▶ acknowledging ─▶ response
//!              any reader   its proposer                                           any agent
//! ```
//!
//! - Only the agent that has proposed a command may acknowledge it without a note. When a read asks, that agent gives up
//!   this right for its unfinished commands. If it is silent, restarted or gone, reads keep waiting.
//! - Any other agent announces its acknowledgment, as for a retry, unless its class's history already has the command.
//! - A command that no agent has proposed, such as a schedule's, needs no answer to the question.
//!
//! An announcement is committed before the response ends. A read that begins afterward therefore finds it below the
//! log's head. This costs at most three notes for a command, however many reads pass it, and needs no list of the agents.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use tokio::time::Instant;

use super::note::{Content, HistoryRecord, Note};

/// Further entries are not read until the replica has applied some commands.
const MAX_COMMANDS: usize = 65_536;
/// How long after a question the history would show that another agent has got past a command that blocks this one.
const HISTORY_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proposer {
    OwnClass,
    OtherClass,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unasked(Option<Proposer>),
    /// Its proposer has not answered the question that was read at this time.
    Unanswered(Proposer, Instant),
    Unacknowledged,
    /// It is final, because a repeated append can put an answer after the announcement.
    Finished,
}

/// What keeps a read from the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    /// The log has not been read up to the read's head.
    Unread,
    Command(Position),
}

/// The commands that the local replica has not applied.
#[derive(Debug)]
pub(crate) struct PendingCommands {
    class: String,
    commands: BTreeMap<Position, State>,
    /// The first position that has not been read.
    next: Position,
    /// The last question. It covers all earlier commands.
    asked: Position,
    /// Settings that the replica has not reached, and which may change the class's filter.
    later_settings: Option<Position>,
}

impl PendingCommands {
    /// Starts at the replica's next position.
    pub(crate) fn new(class: String, next: Position) -> Self {
        Self { class, commands: BTreeMap::new(), next, asked: Position(0), later_settings: None }
    }

    /// Takes the next entry. `may_receive` applies the class's filter at the replica's position.
    pub(crate) fn observe(
        &mut self,
        entry: &Entry,
        may_receive: impl FnOnce(&Command) -> bool,
        now: Instant,
    ) {
        match &entry.body {
            Body::Command(command) => {
                if self.later_settings.is_some() || may_receive(command) {
                    let proposer = command.proposing_class().map(|class| match class == self.class {
                        true => Proposer::OwnClass,
                        false => Proposer::OtherClass,
                    });
                    self.commands.insert(entry.position, State::Unasked(proposer));
                }
            }
            Body::Control(Control::Settings(_)) => self.later_settings = Some(entry.position),
            body if Note::is_about_acknowledgments(body) => {
                if let Some(note) = Note::of_any_class(body) {
                    self.observe_note(entry.position, &note.content, now);
                }
            }
            body => {
                if let Some(record) = Note::history(body, &self.class) {
                    self.observe_history(&record);
                }
            }
        }
    }

    fn observe_note(&mut self, position: Position, note: &Content, now: Instant) {
        match note {
            Content::ReadWaits {} => {
                for (_, state) in self.commands.range_mut(self.asked..) {
                    if let State::Unasked(proposer) = *state {
                        *state = proposer
                            .map_or(State::Unacknowledged, |proposer| State::Unanswered(proposer, now));
                    }
                }
                self.asked = position;
            }
            Content::Unacknowledged(commands) => self.set(commands.iter().copied(), State::Unacknowledged),
            Content::Acknowledging(commands) => self.set(commands.iter().copied(), State::Finished),
            _ => {}
        }
    }

    fn observe_history(&mut self, record: &HistoryRecord) {
        if record.first().is_some() {
            for (_, state) in self.commands.range_mut(..=record.last) {
                *state = State::Finished;
            }
        }
        self.set(record.corrections.iter().map(|(command, _)| *command), State::Finished);
    }

    fn set(&mut self, commands: impl Iterator<Item = Position>, new: State) {
        for command in commands {
            if let Some(state) = self.commands.get_mut(&command)
                && *state != State::Finished
            {
                *state = new;
            }
        }
    }

    /// Records that the log has been read up to `next`, and that the replica has applied everything before `applied`.
    pub(crate) fn advance(&mut self, next: Position, applied: Position) {
        self.next = self.next.max(next);
        self.commands = self.commands.split_off(&applied);
        self.later_settings.take_if(|settings| *settings < applied);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.commands.len() >= MAX_COMMANDS
    }

    /// The end of the commands that a read has asked about.
    pub(crate) fn asked(&self) -> Position {
        self.asked
    }

    /// Whether reads are passing a command.
    pub(crate) fn has_unacknowledged(&self) -> bool {
        self.commands.values().any(|state| *state == State::Unacknowledged)
    }

    /// Whether a question could spare a read the wait for a command before `end`.
    pub(crate) fn needs_question(&self, end: Position, is_applied: impl Fn(Position) -> bool) -> bool {
        let mut later = self.commands.range(self.asked.min(end)..end);
        later.any(|(command, state)| matches!(state, State::Unasked(_)) && !is_applied(*command))
    }

    /// What a read must wait for, if the log's head was `end` after it began.
    ///
    /// The replica cannot get past the command at `blocked`, perhaps for hours, and the proposers of the commands from there
    /// on may be long gone. Those of the own class count as unacknowledged unless its history says otherwise.
    pub(crate) fn find_blocker(
        &mut self,
        end: Position,
        is_applied: impl Fn(Position) -> bool,
        blocked: Option<Position>,
        now: Instant,
    ) -> Option<Blocker> {
        if self.next < end {
            return Some(Blocker::Unread);
        }
        let mut from = Position(0);
        loop {
            let is_awaited = |(command, state): &(&Position, &State)| match state {
                State::Unacknowledged => false,
                State::Unanswered(Proposer::OwnClass, asked)
                    if blocked.is_some_and(|blocked| blocked <= **command) =>
                {
                    now < *asked + HISTORY_DELAY
                }
                State::Unasked(_) | State::Unanswered(..) | State::Finished => true,
            };
            from = *self.commands.range(from..end).find(is_awaited)?.0;
            if !is_applied(from) {
                return Some(Blocker::Command(from));
            }
            self.commands.remove(&from);
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::settings::Settings;

    use super::*;
    use crate::log::NewEntry;

    /// A log from position 0, whose commands the class `own` has not applied.
    struct Entries {
        pending: PendingCommands,
        now: Instant,
    }

    impl Entries {
        fn new() -> Self {
            Self { pending: PendingCommands::new("own".into(), Position(0)), now: Instant::now() }
        }

        fn push(&mut self, body: Body, may_receive: bool) -> Position {
            let position = self.pending.next;
            self.pending.observe(&Entry { position, log_time: 0, body }, |_| may_receive, self.now);
            self.pending.advance(position.next(), Position(0));
            position
        }

        fn propose(&mut self) -> Position {
            let mut command = Command::default();
            command.set_proposing_class("own".into());
            self.push(Body::Command(command), true)
        }

        fn note(&mut self, class: &str, content: Content) {
            let NewEntry::Control(control) =
                Note { agent: "pod".into(), class: class.into(), content }.entry()
            else {
                unreachable!()
            };
            self.push(Body::Control(control), true);
        }

        fn blocker(&mut self, blocked: Option<Position>) -> Option<Blocker> {
            self.pending.find_blocker(self.pending.next, |_| false, blocked, self.now)
        }
    }

    #[test]
    fn a_read_passes_a_command_from_its_proposers_answer_until_the_announcement() {
        let mut log = Entries::new();
        let command = log.propose();
        assert!(log.pending.needs_question(Position(1), |_| false));
        log.note("own", Content::ReadWaits {});
        assert!(!log.pending.needs_question(Position(2), |_| false));
        assert_eq!(log.blocker(None), Some(Blocker::Command(command)));
        log.note("other", Content::Unacknowledged(vec![command]));
        assert_eq!(log.blocker(None), None);
        assert_eq!(log.pending.find_blocker(Position(9), |_| false, None, log.now), Some(Blocker::Unread));
        log.note("own", Content::Acknowledging(vec![command]));
        log.note("other", Content::Unacknowledged(vec![command]));
        assert_eq!(log.blocker(None), Some(Blocker::Command(command)));
    }

    #[test]
    fn a_read_waits_for_no_command_that_is_applied_or_beyond_its_head() {
        let mut log = Entries::new();
        let [first, second, third] = [(); 3].map(|()| log.propose());
        let is_applied = |command| command == first;
        assert_eq!(log.pending.find_blocker(second, is_applied, None, log.now), None);
        assert!(!log.pending.needs_question(second, is_applied));
        assert_eq!(
            log.pending.find_blocker(third, is_applied, None, log.now),
            Some(Blocker::Command(second))
        );
    }

    #[test]
    fn only_the_history_of_the_own_class_counts_as_an_announcement() {
        let mut log = Entries::new();
        let [in_order, early] = [(); 2].map(|()| log.propose());
        log.note("own", Content::Unacknowledged(vec![in_order, early]));
        let record = HistoryRecord { statuses: vec![(in_order, 200)], last: in_order, ..Default::default() };
        log.note("other", Content::History(record.clone()));
        assert_eq!(log.blocker(None), None);
        log.note(
            "own",
            Content::History(HistoryRecord { corrections: vec![(early, 200)], ..Default::default() }),
        );
        assert_eq!(log.blocker(None), Some(Blocker::Command(early)));
        log.note("own", Content::History(record));
        assert_eq!(log.blocker(None), Some(Blocker::Command(in_order)));
    }

    #[test]
    fn a_command_without_a_proposer_needs_only_the_question() {
        let mut log = Entries::new();
        let scheduled = log.push(Body::Command(Command::default()), true);
        assert_eq!(log.blocker(None), Some(Blocker::Command(scheduled)));
        log.note("own", Content::ReadWaits {});
        assert_eq!(log.blocker(None), None);
    }

    #[test]
    fn a_filtered_command_is_ignored_unless_the_filter_may_have_changed() {
        let mut log = Entries::new();
        log.push(Body::Command(Command::default()), false);
        log.push(Body::Control(Control::Settings(Settings::default())), false);
        let later = log.push(Body::Command(Command::default()), false);
        assert_eq!(log.blocker(None), Some(Blocker::Command(later)));
    }

    #[test]
    fn a_silent_proposer_holds_reads_back_unless_its_command_is_blocked() {
        let mut log = Entries::new();
        let [before, blocked, _behind] = [(); 3].map(|()| log.propose());
        log.note("own", Content::ReadWaits {});
        assert_eq!(log.blocker(Some(before)), Some(Blocker::Command(before)));
        log.now += HISTORY_DELAY;
        assert_eq!(log.blocker(Some(blocked)), Some(Blocker::Command(before)));
        assert_eq!(log.blocker(Some(before)), None);
        log.note("own", Content::Acknowledging(vec![blocked]));
        assert_eq!(log.blocker(Some(before)), Some(Blocker::Command(blocked)));
    }

    #[test]
    fn a_blocked_command_of_another_class_holds_reads_back() {
        let mut log = Entries::new();
        let mut command = Command::default();
        command.set_proposing_class("other".into());
        let blocked = log.push(Body::Command(command), true);
        log.note("own", Content::ReadWaits {});
        log.now += HISTORY_DELAY;
        assert_eq!(log.blocker(Some(blocked)), Some(Blocker::Command(blocked)));
    }
}
