//! An active agent's part in its class's subscriptions: it reads the log, casts ballots, and runs their tasks.
//!
//! The session has its own reader, because a slow or blocked command must not delay the events of earlier ones.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use decree_wire::position::{Incarnation, Position};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::appender::Appender;
use super::quorum::Quorum;
use super::requests::Requests;
use super::sender::Sender;
use super::state::State;
use super::{Host, Subscriptions};
use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Content, Note};
use crate::protocol::subscriptions::controls::Controls;
use crate::util::ambient::random_id;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The shortest interval between ballots, for each agent of the class.
const BALLOT_SPACING: Duration = Duration::from_millis(15);
/// Each event that a ballot covers delays the next ballot by this much, up to a limit. Above 200 events a second, the
/// interval therefore grows to that limit. Below, it shrinks to the shortest one.
const LINGER_PER_EVENT: Duration = Duration::from_millis(5);
const MAX_LINGER: Duration = Duration::from_millis(200);
/// The interval between ballots while there is work.
const BALLOT_INTERVAL: Duration = Duration::from_secs(1);
/// The same once that work has stood still for a number of rounds, so that an outage does not fill the log.
const STALLED_INTERVAL: Duration = Duration::from_secs(10);
const STALLED_ROUNDS: u64 = 30;
/// How long an agent that stands by leaves an event to the others' ballots, beyond their spacing.
const STANDBY_DELAY: Duration = Duration::from_millis(250);
/// For how long after its last ballot it may stand by. It misses at most two rounds, and so never looks absent.
const STANDBY_TIME: Duration = Duration::from_millis(1500);

pub(crate) struct Session<'a> {
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) log: &'a dyn Log,
    pub(crate) host: &'a dyn Host,
    /// The pod's name.
    pub(crate) agent: &'a str,
}

/// The class's subscriptions, and the positions at which they were added.
fn names(state: &State) -> Vec<(String, Position)> {
    state.own().map(|(name, active)| (name.clone(), active.since)).collect()
}

/// The names of the class's subscriptions. Those to the same class are together, and each to an endpoint is alone.
fn by_receiver(state: &State) -> Vec<Vec<String>> {
    let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (name, active) in state.own() {
        groups.entry(active.class.as_ref().ok_or(name)).or_default().push(name.clone());
    }
    groups.into_values().collect()
}

fn ballot_spacing(state: &State) -> Duration {
    BALLOT_INTERVAL.min(BALLOT_SPACING * state.quorum.size())
}

impl Session<'_> {
    /// Runs until dropped. It does nothing for a class without subscriptions.
    pub(crate) async fn run(&self) {
        let is_used = |state: &State| state.own().next().is_some();
        loop {
            self.subscriptions.wait(POLL_INTERVAL, is_used).await;
            let (log, from) = {
                let state = self.subscriptions.state();
                (state.log.clone(), state.next)
            };
            let is_current = |state: &State| state.log == log && is_used(state);
            let ended = async {
                while !self.host.facts().is_inactive && is_current(&self.subscriptions.state()) {
                    sleep(POLL_INTERVAL).await;
                }
            };
            self.subscriptions
                .change(|state| state.quorum = Quorum::new(self.agent, random_id().as_fields().0));
            tokio::select! {
                biased;
                () = ended => {}
                () = Box::pin(self.follow(log.as_ref(), from)) => {}
                () = Box::pin(self.cast_ballots()) => {}
                () = Box::pin(self.run_subscriptions()) => {}
            }
            self.subscriptions.change(|state| state.quorum = Quorum::default());
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns if it cannot continue without missing entries.
    async fn follow(&self, log: Option<&Incarnation>, from: Position) {
        let mut follower = Follower::new(from);
        loop {
            let Err(error) = self.read(log, &mut follower).await;
            // The reader is still open if the incarnation check failed.
            follower.close();
            self.subscriptions.change(|state| state.quorum.is_reading = false);
            // An unavailable log is reported elsewhere.
            tracing::debug!(%error, "cannot read the log for subscriptions");
            if !error.retryable() {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read(
        &self,
        log: Option<&Incarnation>,
        follower: &mut Follower,
    ) -> Result<Infallible, log::Error> {
        follower.open(self.log).await?;
        if Some(&self.log.incarnation().await?) != log {
            return Err(log::Error::Replaced("the replica has not verified it yet".into()));
        }
        loop {
            let batch = follower.next(self.log, POLL_INTERVAL).await?;
            self.subscriptions.0.send_if_modified(|state| {
                state.quorum.is_reading = true;
                state.log.as_ref() == log
                    && batch.entries.iter().filter(|stored| state.observe(&stored.entry)).count() > 0
            });
            tokio::task::yield_now().await;
        }
    }

    async fn cast_ballots(&self) {
        // The replica's position in the last ballot, and the round in which the work last changed.
        let mut voted = Position(0);
        let mut progress = (None, 0);
        let mut cast = Instant::now();
        let mut due = Instant::now();
        loop {
            while !self.subscriptions.state().quorum.is_reading {
                sleep(POLL_INTERVAL).await;
            }
            let can_vote = self.host.facts().can_vote || self.subscriptions.state().pending.is_full();
            let is_urgent = move |state: &State| can_vote && state.pending.last_urgent() >= Some(voted);
            let _ = timeout(POLL_INTERVAL, self.subscriptions.wait(BALLOT_SPACING, is_urgent)).await;
            if cast.elapsed() < STANDBY_TIME && self.stand_by(voted).await {
                continue;
            }
            let work = self.work();
            let mut note = None;
            let mut events = 0;
            self.subscriptions.0.send_if_modified(|state| {
                let has_work = work.is_some();
                if work != progress.0 || !state.quorum.has_sender() {
                    progress = (work, state.quorum.round);
                    due = due.min(cast + BALLOT_INTERVAL);
                }
                let is_stalled = state.quorum.round - progress.1 >= STALLED_ROUNDS;
                let asks = is_urgent(state) || has_work && Instant::now() >= due;
                let replies =
                    std::mem::take(&mut state.quorum.is_asked) && cast.elapsed() >= BALLOT_INTERVAL / 2;
                if asks || replies {
                    let vote = if can_vote { state.pending.vote_at(state.pending.next) } else { None };
                    voted = vote.unwrap_or_default().next;
                    cast = Instant::now();
                    events = std::mem::take(&mut state.pending.new_events);
                    due = cast + if is_stalled { STALLED_INTERVAL } else { BALLOT_INTERVAL };
                    let content = Content::Ballot(state.ballot(vote, asks));
                    note = Some(Note { agent: self.agent.into(), class: state.class.clone(), content });
                }
                false
            });
            if let Some(note) = note {
                // Another ballot follows for as long as there is work.
                let _ = self.log.append(&note.entry()).await;
                self.pause_after_ballot(voted, events).await;
            }
        }
    }

    /// Returns whether the class has done without this agent's ballot on the commands from `voted` on.
    async fn stand_by(&self, voted: Position) -> bool {
        let (last, spacing) = {
            let state = self.subscriptions.state();
            if !state.quorum.stands_by() || !state.pending.may_linger(voted) {
                return false;
            }
            (state.pending.last_urgent(), ballot_spacing(&state))
        };
        let Some(last) = last.filter(|last| *last >= voted) else { return true };
        let appended = self.subscriptions.wait(BALLOT_SPACING, |state| !state.pending.has_events_until(last));
        timeout(spacing + STANDBY_DELAY, appended).await.is_ok()
    }

    /// A ballot and the record that it confirms each cost a round of replication, so a busy class lets more events share
    /// them. The last ballot covered the commands before `voted`, with this many new `events`.
    async fn pause_after_ballot(&self, voted: Position, events: u32) {
        let spacing = ballot_spacing(&self.subscriptions.state());
        let end = Instant::now() + MAX_LINGER.min(LINGER_PER_EVENT * events);
        sleep(spacing).await;
        while Instant::now() < end && self.subscriptions.state().pending.may_linger(voted) {
            sleep_until(end.min(Instant::now() + spacing)).await;
        }
    }

    /// The progress of the subscriptions that have work. `None` if this agent needs no ballots.
    fn work(&self) -> Option<Vec<(Position, u64)>> {
        let state = self.subscriptions.state();
        let busy = state.own().filter(|(name, active)| {
            !state.pending.is_drained(name, active.cursor)
                || active.backlog() > 0 && !active.is_stopped() && !self.host.is_paused(name)
                || active.controls.as_ref().is_some_and(Controls::has_open_request)
        });
        let busy: Vec<_> = busy.map(|(_, active)| (active.cursor.cause, active.sent)).collect();
        (!busy.is_empty() || !state.quorum.has_joined() || !state.quorum.has_sender()).then_some(busy)
    }

    async fn run_subscriptions(&self) {
        let Self { subscriptions, log, host, agent } = *self;
        loop {
            let current = names(&subscriptions.state());
            let receivers = by_receiver(&subscriptions.state());
            let appenders = receivers.iter().map(|names| async move {
                Appender { subscriptions, log, host, agent, names }.run().await;
            });
            let senders = current.iter().map(|(name, _)| async move {
                let sender = Sender { subscriptions, log, host, agent, name };
                let requests = Requests { subscriptions, log, agent, name };
                tokio::join!(biased; sender.run(), requests.forward_configured(host));
            });
            let tasks = join(join_all(appenders), join_all(senders));
            tokio::select! {
                biased;
                () = subscriptions.wait(POLL_INTERVAL, |state| names(state) != current) => {}
                _ = tasks, if !current.is_empty() => {}
            }
        }
    }
}
