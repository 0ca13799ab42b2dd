//! Searches the log for the status and the events of a command that may be skipped.
//!
//! The operator remembers only how far the checkpoints got. A command with a key can be acknowledged beyond them, and
//! the log is the only proof of that once its pods are gone. The same goes for a subscription's event.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::entry::{Body, Entry};
use decree_wire::heartbeat::SkipFacts;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use tokio::time::timeout;

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Content, Note};
use crate::protocol::subscriptions::record::{Record, Step};
use crate::replica::core::audience::may_receive;

const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// Limit on one part of a search. The next one continues from there.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct StatusSearch {
    /// The command, and the time of its hold if it has one.
    pub(super) target: (Position, Option<i64>),
    pub(super) facts: SkipFacts,
    class: String,
    follower: Follower,
    command: Option<Command>,
    /// The classes whose history covers it. A record also spans the commands that its class has filtered.
    passed: BTreeSet<String>,
    is_trimmed: bool,
}

impl StatusSearch {
    pub(super) fn new(command: Position, held_at: Option<i64>, class: &str) -> Self {
        let facts = SkipFacts { command: Some(command), ..SkipFacts::default() };
        Self {
            target: (command, held_at),
            facts,
            class: class.to_owned(),
            follower: Follower::new(command),
            ..Self::default()
        }
    }

    /// An event prevents any skip, and a status an automatic one. `has_passed` is set if the replica is past the command.
    /// Without `settings`, no class counts as having filtered it.
    pub(super) fn prevents_skip(
        &self,
        is_automatic: bool,
        has_passed: bool,
        settings: Option<&Settings>,
    ) -> bool {
        let known = settings.zip(self.command.as_ref());
        let has_status = self
            .passed
            .iter()
            .any(|class| known.is_none_or(|(log, command)| may_receive(log, class, command)));
        // A history record also spans the events for other classes. The journal tells them apart.
        let is_finished = has_status && !(self.facts.is_event && has_passed);
        // Only what a snapshot includes is trimmed.
        self.facts.has_event || is_automatic && (is_finished || self.is_trimmed)
    }

    /// Continues the search. Returns whether the result holds for the whole log.
    pub(super) async fn advance(&mut self, log: &dyn Log) -> bool {
        if !self.is_final() {
            match timeout(SEARCH_TIMEOUT, self.read_to_head(log)).await {
                Err(_) => return false,
                Ok(Ok(())) if !self.is_final() => return true,
                Ok(Ok(())) => {}
                Ok(Err(log::Error::Trimmed { .. })) => self.is_trimmed = true,
                // An unavailable log is reported elsewhere.
                Ok(Err(error)) => tracing::debug!(%error, "cannot search the log for a command's status"),
            }
        }
        self.follower.close();
        self.is_final()
    }

    fn is_final(&self) -> bool {
        self.facts.has_event || self.is_trimmed
    }

    /// Cancel safe.
    async fn read_to_head(&mut self, log: &dyn Log) -> Result<(), log::Error> {
        let head = log.head().await?;
        while self.follower.position() < head && !self.is_final() {
            let batch = self.follower.next(log, READ_TIMEOUT).await?;
            for stored in &batch.entries {
                self.observe(&stored.entry);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn observe(&mut self, entry: &Entry) {
        let (command, _) = self.target;
        if let Some(Record { step: Step::Append(append), .. }) = Record::read(&entry.body) {
            self.facts.is_event |= entry.position == command;
            self.facts.has_event |= append.events.iter().any(|event| event.at.cause == command);
        } else if let Some(Note { class, content: Content::History(record), .. }) =
            Note::of_any_class(&entry.body)
            && record.includes(command)
            && (!self.facts.is_event || class == self.class)
        {
            self.passed.insert(class);
        } else if let Body::Command(proposed) = &entry.body
            && entry.position == command
        {
            self.command = Some(proposed.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;
    use crate::protocol::note::HistoryRecord;
    use crate::protocol::subscriptions::fixtures::event_record;
    use crate::replica::core::tests::decider;

    async fn record_status(log: &MemoryLog, class: &str, command: Position) {
        let content =
            Content::History(HistoryRecord { corrections: vec![(command, 200)], ..Default::default() });
        log.append(&Note { agent: "gone".into(), class: class.into(), content }.entry()).await.unwrap();
    }

    fn search_for(command: Position) -> StatusSearch {
        StatusSearch::new(command, Some(1), "a")
    }

    /// Whether an automatic and a manual skip are prevented.
    async fn prevented(search: &mut StatusSearch, log: &MemoryLog) -> Option<[bool; 2]> {
        search
            .advance(log)
            .await
            .then(|| [true, false].map(|is_automatic| search.prevents_skip(is_automatic, false, None)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_status_in_the_log_prevents_an_automatic_skip_of_that_command_and_an_event_any_skip() {
        let log = MemoryLog::new();
        let command = NewEntry::Command(Command::default());
        let slow = log.append(&command).await.unwrap();
        let quick = log.append(&command).await.unwrap();
        let mut search = search_for(quick);
        assert_eq!(prevented(&mut search, &log).await, Some([false, false]));
        record_status(&log, "b", quick).await;
        log.set_unavailable(true);
        assert_eq!(prevented(&mut search, &log).await, None);
        log.set_unavailable(false);
        assert_eq!(prevented(&mut search, &log).await, Some([true, false]));
        let mut settings = decider(Default::default(), Position(0)).state().settings.log.clone();
        assert!(search.prevents_skip(true, false, Some(&settings)));
        settings.classes.entry("b".into()).or_default().extensions.receive = Some(Default::default());
        assert!(!search.prevents_skip(true, false, Some(&settings)), "that class has filtered it");
        log.append(&event_record("pay", slow, 0, quick)).await.unwrap();
        assert_eq!(prevented(&mut search, &log).await, Some([true, true]));
        assert_eq!(prevented(&mut search_for(slow), &log).await, Some([false, false]));
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_receivers_history_prevents_the_skip_of_an_event() {
        let log = MemoryLog::new();
        let cause = log.append(&NewEntry::Command(Command::default())).await.unwrap();
        let event = log.append(&event_record("learn", cause, 0, cause)).await.unwrap();
        let mut search = search_for(event);
        record_status(&log, "b", event).await;
        assert_eq!(prevented(&mut search, &log).await, Some([false, false]));
        record_status(&log, "a", event).await;
        assert_eq!(prevented(&mut search, &log).await, Some([true, false]));
        assert!(search.facts.is_event && !search.prevents_skip(true, true, None));
    }
}
