//! Appends one subscription's confirmed events to the log.
//!
//! The agent that appended last continues. Any other takes over when the cursor stops advancing.

use std::time::Duration;

use decree_wire::position::Position;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::record::{Append, Cursor, Record, Step};
use super::state::State;
use super::{Host, Subscriptions};
use crate::log::Log;
use crate::util::ambient::random_id;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause between two checks for confirmed events.
const CHECK_SPACING: Duration = Duration::from_millis(5);
/// Another agent takes over after one to two times this long, chosen at random.
const TAKEOVER_DELAY: Duration = Duration::from_secs(1);
/// The interval between records without an event.
const CURSOR_INTERVAL: Duration = Duration::from_millis(500);
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(2);
/// The rounds without progress after which the sender rebuilds its application, if it lacks the events.
const REBUILD_ROUNDS: u64 = 10;
/// The same while another agent replays the log, and will probably get the events.
const REBUILD_ROUNDS_DURING_REPLAY: u64 = 40;
/// The same for reporting a problem.
const STALLED_ROUNDS: u64 = 20;
/// This many records are appended at once, or twice as many as counted the last time. That bounds what a log wastes if
/// it reorders concurrent appends.
const MIN_WINDOW: usize = 8;

pub(super) struct Appender<'a> {
    pub(super) subscriptions: &'a Subscriptions,
    pub(super) log: &'a dyn Log,
    pub(super) host: &'a dyn Host,
    pub(super) agent: &'a str,
    pub(super) name: &'a str,
}

impl Appender<'_> {
    /// Runs until dropped.
    pub(super) async fn run(&self) {
        let takeover_delay = TAKEOVER_DELAY + TAKEOVER_DELAY * u32::from(random_id().as_bytes()[0]) / 256;
        let (mut moved, mut window) = (Instant::now(), MIN_WINDOW);
        let events = || self.subscriptions.state().ledger.get(self.name).map_or(0, |active| active.events);
        loop {
            self.subscriptions.wait(CHECK_SPACING, |state| self.open_cursor(state).is_some()).await;
            let Some(cursor) = self.open_cursor(&self.subscriptions.state()) else { continue };
            let before = events();
            self.check_start(cursor);
            self.advance(cursor, moved, takeover_delay, window).await;
            window = MIN_WINDOW.max(2 * events().saturating_sub(before) as usize);
            self.subscriptions.0.send_if_modified(|state| state.append_problems.remove(self.name).is_some());
            moved = Instant::now();
        }
    }

    /// The cursor, unless it has passed every applied command.
    fn open_cursor(&self, state: &State) -> Option<Cursor> {
        let cursor = state.ledger.get(self.name)?.cursor;
        (state.quorum.has_joined() && !state.pending.is_drained(self.name, cursor)).then_some(cursor)
    }

    /// Returns once some agent has moved `cursor`.
    async fn advance(&self, cursor: Cursor, moved: Instant, takeover_delay: Duration, window: usize) {
        let (round, mut confirmed_at, mut error) = (self.subscriptions.state().quorum.round, None, None);
        let has_moved = |state: &State| self.open_cursor(state) != Some(cursor);
        let confirmed = |state: &State| state.quorum.confirmed(state.pending.next).unwrap_or_default();
        while !has_moved(&self.subscriptions.state()) {
            let seen = confirmed(&self.subscriptions.state());
            let takes_over = seen > cursor.cause
                && confirmed_at.get_or_insert_with(Instant::now).elapsed() >= takeover_delay;
            let mut records = self.plan(takes_over, moved.elapsed() >= CURSOR_INTERVAL);
            records.truncate(window);
            if records.is_empty() {
                let changed = self
                    .subscriptions
                    .wait(CHECK_SPACING, |state| has_moved(state) || confirmed(state) != seen);
                let _ = timeout(POLL_INTERVAL, changed).await;
            } else {
                error = self.append(records).await.err();
            }
            let rounds = self.subscriptions.state().quorum.round.saturating_sub(round);
            if rounds >= REBUILD_ROUNDS {
                self.handle_stall(cursor, rounds, error.as_deref());
            }
        }
    }

    /// A restarted sidecar has no outcomes from before its checkpoint, but usually none of them is needed.
    fn check_start(&self, cursor: Cursor) {
        let start = self.subscriptions.state().pending.start;
        if cursor.cause < start && !self.host.may_have_delivered(cursor.cause..start) {
            self.subscriptions.change(|state| state.pending.start = state.pending.start.min(cursor.cause));
        }
    }

    fn plan(&self, takes_over: bool, allows_empty: bool) -> Vec<Append> {
        let (facts, state) = (self.host.facts(), self.subscriptions.state());
        let State { ledger, pending, quorum, .. } = &*state;
        let is_fit = (facts.can_vote || pending.is_full()) && !facts.is_wrong;
        let active = ledger
            .get(self.name)
            .filter(|active| is_fit && (takes_over || quorum.is_appender(&active.appender)));
        let Some((active, confirmed)) = active.zip(quorum.confirmed(pending.next)) else { return Vec::new() };
        let mut records =
            pending.plan(self.name, active, facts.held.map_or(confirmed, |held| held.min(confirmed)));
        records.retain(|record| {
            !record.events.is_empty() || allows_empty || pending.awaited >= Some(record.from.cause)
        });
        records
    }

    /// Appends all records at once. One that overtakes another does not count, and is planned again.
    async fn append(&self, records: Vec<Append>) -> Result<(), String> {
        let entry = |append| {
            Record { subscription: self.name.into(), agent: self.agent.into(), step: Step::Append(append) }
                .entry()
        };
        let entries: Vec<_> = records.into_iter().map(entry).collect();
        let appends: Vec<_> = entries.iter().map(|entry| self.log.append(entry)).collect();
        match join_all(appends).await.into_iter().collect::<Result<Vec<Position>, _>>() {
            Ok(positions) => {
                let last = positions.into_iter().max().unwrap_or_default();
                let _ = timeout(
                    READ_BACK_TIMEOUT,
                    self.subscriptions.wait(CHECK_SPACING, |state| state.next > last),
                )
                .await;
                Ok(())
            }
            Err(error) => {
                sleep(POLL_INTERVAL).await;
                Err(error.to_string())
            }
        }
    }

    fn handle_stall(&self, cursor: Cursor, rounds: u64, error: Option<&str>) {
        self.subscriptions.change(|state| {
            if self.open_cursor(state) != Some(cursor) {
                return;
            }
            let lacks = state.pending.lacks(self.name, cursor);
            let quorum = &state.quorum;
            let limit =
                if quorum.has_replaying_peer() { REBUILD_ROUNDS_DURING_REPLAY } else { REBUILD_ROUNDS };
            // A new sender waits again, because its predecessor's pod may be restarting for this very rebuild.
            let is_due = quorum.is_sender() && rounds.min(quorum.round - quorum.term_round) >= limit;
            state.pending.is_rebuild_requested |= lacks && is_due;
            let why = match error {
                _ if rounds < STALLED_ROUNDS => return,
                Some(error) => error,
                None if lacks => "an agent must replay the log to produce them again",
                None => "no majority of the class's agents has the same digest for them",
            };
            state.append_problems.insert(
                self.name.into(),
                format!("the events from position {} on are waiting: {why}", cursor.cause),
            );
        });
    }
}
