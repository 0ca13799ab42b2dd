//! Appends the confirmed events for one receiver to the log: those of one subscription to an endpoint, or of all
//! subscriptions to a class.
//!
//! The agent that appended last continues. Any other takes over when the cursor stops advancing.
//!
//! The subscriptions to one class share an appender, because concurrent appends could be reordered.

use std::time::Duration;

use decree_wire::position::Position;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::merge::{Plan, merge};
use super::state::State;
use super::{AgentFacts, Host, Subscriptions};
use crate::log::Log;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::protocol::subscriptions::record::{Append, Cursor, Record, Step};
use crate::protocol::vote::NO_MAJORITY_REMEDY;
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
/// The rounds for which the response to a second delivery waits for another agent's first. It is longer than
/// [`REBUILD_ROUNDS`], because a rebuild produces a first response too.
const REDELIVERY_ROUNDS: u64 = 15;
/// The rounds without progress after which that is reported.
const STALLED_ROUNDS: u64 = 20;
/// This many records are appended at once, or twice as many as counted the last time. That bounds what a log wastes if
/// it reorders concurrent appends.
const MIN_WINDOW: usize = 8;

pub(super) struct Appender<'a> {
    pub(super) subscriptions: &'a Subscriptions,
    pub(super) log: &'a dyn Log,
    pub(super) host: &'a dyn Host,
    pub(super) agent: &'a str,
    pub(super) names: &'a [String],
}

impl Appender<'_> {
    /// Runs until dropped.
    pub(super) async fn run(&self) {
        let takeover_delay = TAKEOVER_DELAY + TAKEOVER_DELAY * u32::from(random_id().as_bytes()[0]) / 256;
        let mut moved = Instant::now();
        let mut window = MIN_WINDOW;
        let events =
            || self.active(&self.subscriptions.state()).map(|(_, active)| active.events).sum::<u64>();
        loop {
            self.subscriptions.wait(CHECK_SPACING, |state| self.open_cursor(state).is_some()).await;
            let Some(cursor) = self.open_cursor(&self.subscriptions.state()) else { continue };
            let before = events();
            self.check_start(cursor);
            self.advance(cursor, moved, takeover_delay, window).await;
            window = MIN_WINDOW.max(2 * events().saturating_sub(before) as usize);
            self.subscriptions.0.send_if_modified(|state| {
                state.append_problems.extract_if(.., |name, _| self.names.contains(name)).count() > 0
            });
            moved = Instant::now();
        }
    }

    fn active<'s>(&self, state: &'s State) -> impl Iterator<Item = (&str, &'s ActiveSubscription)> {
        self.names.iter().filter_map(|name| Some((name.as_str(), state.ledger.get(name)?)))
    }

    /// The subscriptions whose cursors have not passed every applied command.
    fn open<'s>(&self, state: &'s State) -> impl Iterator<Item = (&str, &'s ActiveSubscription)> {
        self.active(state).filter(|(name, active)| !state.pending.is_drained(name, active.cursor))
    }

    /// The lowest of their cursors.
    fn open_cursor(&self, state: &State) -> Option<Cursor> {
        if !state.quorum.has_joined() {
            return None;
        }
        self.open(state).map(|(_, active)| active.cursor).min()
    }

    /// Returns once some agent has moved `cursor`.
    async fn advance(&self, cursor: Cursor, moved: Instant, takeover_delay: Duration, window: usize) {
        let round = || self.subscriptions.state().quorum.round;
        let has_moved = |state: &State| self.open_cursor(state) != Some(cursor);
        let first_round = round();
        let mut confirmation = None;
        let mut error = None;
        while !has_moved(&self.subscriptions.state()) {
            let facts = self.host.facts();
            let confirmed = self.subscriptions.state().confirmed(facts.is_disputed);
            let mut takes_over = false;
            if confirmed > Some(cursor.cause) {
                let (since, since_round) = *confirmation.get_or_insert_with(|| (Instant::now(), round()));
                takes_over = since.elapsed() >= takeover_delay;
                self.end_deferral(cursor, round().saturating_sub(since_round));
            }
            let records = self.plan(facts, takes_over, moved.elapsed() >= CURSOR_INTERVAL, window);
            // The replica has its own thread, and may have added an event that must wait.
            if self.host.facts() != facts {
                continue;
            }
            if records.is_empty() {
                let has_changed =
                    |state: &State| has_moved(state) || state.confirmed(facts.is_disputed) != confirmed;
                let _ = timeout(POLL_INTERVAL, self.subscriptions.wait(CHECK_SPACING, has_changed)).await;
            } else {
                error = self.append(records).await.err();
            }
            let rounds = round().saturating_sub(first_round);
            if rounds >= REBUILD_ROUNDS {
                self.handle_stall(facts, cursor, rounds, error.as_deref());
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

    fn defers(&self, state: &State, cursor: Cursor) -> bool {
        self.names.iter().any(|name| state.pending.defers(name, cursor))
    }

    /// Uses the response to a second delivery, once no other agent has appended the first within `rounds`.
    fn end_deferral(&self, cursor: Cursor, rounds: u64) {
        self.subscriptions.0.send_if_modified(|state| {
            let limit = match state.quorum.size() {
                1 => 0,
                _ if state.quorum.has_replaying_peer() => REBUILD_ROUNDS_DURING_REPLAY,
                _ => REDELIVERY_ROUNDS,
            };
            let is_due = rounds >= limit && self.defers(state, cursor);
            if is_due {
                state.pending.accept_redeliveries();
            }
            is_due
        });
    }

    /// The next records, of which at most `window` have events.
    fn plan(
        &self,
        facts: AgentFacts,
        takes_over: bool,
        allows_empty: bool,
        window: usize,
    ) -> Vec<(&str, Append)> {
        let state = self.subscriptions.state();
        let State { pending, quorum, .. } = &*state;
        let is_fit = (facts.can_vote || pending.is_full()) && !facts.is_wrong && !facts.is_inactive;
        let lowest = self.open(&state).map(|(_, active)| active).min_by_key(|active| active.cursor);
        let Some(lowest) = lowest else { return Vec::new() };
        let Some(confirmed) = state.confirmed(facts.is_disputed) else { return Vec::new() };
        if !is_fit || !(takes_over || quorum.is_appender(&lowest.appender)) {
            return Vec::new();
        }
        let end = [facts.held, facts.unsettled].into_iter().flatten().fold(confirmed, Position::min);
        let plans = self.open(&state).map(|(name, active)| Plan {
            name,
            cursor: active.cursor,
            records: pending.plan(name, active, end),
        });
        let mut records = merge(plans.collect());
        let empty = records.iter().filter(|(_, record)| record.events.is_empty()).count();
        let is_awaited = pending.awaited >= Some(lowest.cursor.cause);
        if empty == records.len() && !allows_empty && !is_awaited {
            return Vec::new();
        }
        records.truncate(empty + window);
        records
    }

    /// Appends all records at once. One that overtakes another does not count, and is planned again.
    async fn append(&self, records: Vec<(&str, Append)>) -> Result<(), String> {
        let entry = |(name, append): (&str, Append)| {
            Record { subscription: name.into(), agent: self.agent.into(), step: Step::Append(append) }.entry()
        };
        let entries: Vec<_> = records.into_iter().map(entry).collect();
        let appends: Vec<_> = entries.iter().map(|entry| self.log.append(entry)).collect();
        match join_all(appends).await.into_iter().collect::<Result<Vec<Position>, _>>() {
            Ok(positions) => {
                let last = positions.into_iter().max().unwrap_or_default();
                let _ = timeout(READ_BACK_TIMEOUT, self.subscriptions.read_back(last)).await;
                Ok(())
            }
            Err(error) => {
                sleep(POLL_INTERVAL).await;
                Err(error.to_string())
            }
        }
    }

    fn handle_stall(&self, facts: AgentFacts, cursor: Cursor, rounds: u64, error: Option<&str>) {
        self.subscriptions.change(|state| {
            if self.open_cursor(state) != Some(cursor) {
                return;
            }
            let lacks = self
                .open(state)
                .any(|(name, active)| active.cursor == cursor && state.pending.lacks(name, cursor));
            let quorum = &state.quorum;
            let limit =
                if quorum.has_replaying_peer() { REBUILD_ROUNDS_DURING_REPLAY } else { REBUILD_ROUNDS };
            // A new sender waits again, because its predecessor's pod may be restarting for this very rebuild.
            let is_due = quorum.is_sender() && rounds.min(quorum.round - quorum.term_round) >= limit;
            // Without a majority, this may be the only copy of a state that clients have seen.
            let may_be_right = facts.is_disputed && !facts.is_wrong;
            state.pending.is_rebuild_requested |= lacks && is_due && !may_be_right;
            let why = match error {
                _ if rounds < STALLED_ROUNDS => return,
                Some(error) => error,
                None if facts.lacks_write => "this agent's application lacks a write; see WriteMissing",
                None if lacks => "an agent must replay the log to produce them again",
                None if state.confirmed(facts.is_disputed) > Some(cursor.cause)
                    && self.defers(state, cursor) =>
                {
                    "this agent delivered their command twice, and another may have the first response"
                }
                None if facts.is_disputed && state.pending.has_uncompared() => {
                    "this agent is disputed, and no digest covers them; see the Diverged condition"
                }
                None => &format!(
                    "no majority of the class's agents has the same digest for them; {NO_MAJORITY_REMEDY}"
                ),
            };
            let problem = format!("the events from position {} on are waiting: {why}", cursor.cause);
            state.append_problems.extend(self.names.iter().map(|name| (name.clone(), problem.clone())));
        });
    }
}
