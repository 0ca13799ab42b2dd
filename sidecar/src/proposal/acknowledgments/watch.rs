//! Reads the log ahead of the replica, asks for the local reads, and answers for this agent's own commands.
//!
//! It reads only while a read waits, or while one of this agent's commands is slow enough for a read to ask about it.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{Instant, sleep};

use super::shared::{QUESTION_DELAY, RETRY_DELAY, Shared};
use crate::log::follower::Follower;
use crate::log::{self, Batch};
use crate::protocol::acknowledgments::{Blocker, PendingCommands};
use crate::protocol::note::Content;

/// Interval between looks at this agent's commands, while it has any that are unacknowledged.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the reader stays open after it was last needed, because a new one is slow on a broker.
const LINGER: Duration = Duration::from_secs(10);

/// While it exists, the task asks about the commands before a read's head.
pub(super) struct Question<'a>(&'a Shared);

impl<'a> Question<'a> {
    pub(super) fn new(shared: &'a Shared, end: Position) -> Self {
        let mut view = shared.view.lock();
        view.questions += 1;
        view.wanted = view.wanted.max(end);
        shared.read_waits.notify_one();
        Self(shared)
    }
}

impl Drop for Question<'_> {
    fn drop(&mut self) {
        self.0.view.lock().questions -= 1;
    }
}

/// What a read must wait for, if the log's head was `end` after it began.
pub(super) fn find_blocker(shared: &Shared, end: Position) -> Option<Blocker> {
    let replica = &shared.replica;
    let view = &mut *shared.view.lock();
    let Some((pending, _)) = view.pending.as_mut().filter(|(_, count)| *count == rebuilds(shared)) else {
        return Some(Blocker::Unread);
    };
    let is_applied = |command| replica.is_resolved(command);
    let blocker = pending.find_blocker(end, is_applied, replica.first_blocked_command(), Instant::now());
    view.was_used |= blocker.is_none();
    blocker
}

fn rebuilds(shared: &Shared) -> u64 {
    shared.replica.with_progress(|progress| progress.tally.rebuilds)
}

/// Never returns.
pub(super) async fn run(shared: &Shared) {
    loop {
        wait_until_needed(shared).await;
        let followed = follow(shared).await;
        shared.view.lock().pending = None;
        if let Err(error) = followed {
            tracing::debug!(%error, "cannot read ahead for reads");
            sleep(READ_TIMEOUT).await;
        }
    }
}

fn oldest_unacknowledged(shared: &Shared) -> Option<Instant> {
    let next = shared.next();
    shared.proposed.lock().oldest_unacknowledged(next)
}

fn is_needed(shared: &Shared) -> bool {
    let has_questions = shared.view.lock().questions > 0;
    has_questions || oldest_unacknowledged(shared).is_some_and(|since| since.elapsed() >= QUESTION_DELAY)
}

async fn wait_until_needed(shared: &Shared) {
    while !(is_needed(shared) && shared.uses_notes()) {
        let next_check = async {
            if oldest_unacknowledged(shared).is_none() {
                shared.has_proposed.notified().await;
            }
            sleep(CHECK_INTERVAL).await;
        };
        tokio::select! {
            biased;
            () = shared.read_waits.notified() => {}
            () = next_check => {}
        }
    }
}

async fn follow(shared: &Shared) -> Result<(), log::Error> {
    let (start, count) = shared.replica.with_progress(|progress| (progress.next, progress.tally.rebuilds));
    let mut follower = Follower::new(start);
    follower.open(&*shared.log).await?;
    shared.view.lock().pending = Some((PendingCommands::new(shared.class.clone(), start), count));
    let mut needed = Instant::now();
    // The last head for which this agent has appended a question.
    let mut asked = Position(0);
    let mut is_full = false;
    while needed.elapsed() < LINGER && rebuilds(shared) == count {
        let batch = tokio::select! {
            biased;
            () = shared.read_waits.notified() => None,
            batch = follower.next(&*shared.log, READ_TIMEOUT), if !is_full => Some(batch?),
            () = sleep(READ_TIMEOUT), if is_full => None,
        };
        let step = observe(shared, batch, asked);
        shared.view_changed.notify_waiters();
        is_full = step.is_full;
        if step.was_used || is_needed(shared) {
            needed = Instant::now();
        }
        if let Some(end) = step.question
            && shared.append(Content::ReadWaits {}).await
        {
            asked = end;
        }
        let next = shared.next();
        let promised = shared.proposed.lock().promise(next, step.asked);
        while !promised.is_empty() && !shared.append(Content::Unacknowledged(promised.clone())).await {
            sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

#[derive(Debug, Default)]
struct Step {
    /// The head of a read that needs a new question.
    question: Option<Position>,
    /// The position of the log's last question.
    asked: Position,
    was_used: bool,
    is_full: bool,
}

fn observe(shared: &Shared, batch: Option<Batch>, asked: Position) -> Step {
    let replica = &shared.replica;
    let view = &mut *shared.view.lock();
    let Some((pending, _)) = &mut view.pending else { return Step::default() };
    // First, so that the filter below is at least as new as the settings that this drops.
    pending.advance(Position(0), shared.next());
    if let Some(Batch { entries, next, .. }) = batch {
        let now = Instant::now();
        for stored in &entries {
            pending.observe(&stored.entry, |command| replica.log().may_receive(&shared.class, command), now);
        }
        pending.advance(next, Position(0));
    }
    let is_wanted = view.questions > 0
        && view.wanted > asked
        && pending.needs_question(view.wanted, |command| replica.is_resolved(command));
    Step {
        question: is_wanted.then_some(view.wanted),
        asked: pending.asked(),
        was_used: std::mem::take(&mut view.was_used),
        is_full: pending.is_full(),
    }
}
