//! One agent's part in handing its class over to another revision of the application.
//!
//! [`crate::protocol::revisions`] has the protocol, and [`view`] what follows from it for this agent. [`follow`] and
//! [`respond`] take part in it even while the replica cannot. [`admission`], [`incoming`] and [`outgoing`] do the steps
//! that involve the application. [`prefetch`] and [`long_commands`] shorten the pause, and [`resync`] prepares a handover
//! from a chosen agent. [`gate`] stops other code in a class that cannot hand over. [`wiring`] connects all this to the rest
//! of the sidecar.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::{State, reason};
use decree_wire::position::Position;
use decree_wire::rollout::{Role, Rollout, RolloutReport, StateSharing};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::log::Log;
use crate::protocol::long_commands::is_long;
use crate::protocol::note::{Content, HandoverNote, Note, Presence, Request};
use crate::replica::{ApplicationHealth, Handle};
use crate::snapshot::Snapshots;

mod admission;
mod follow;
mod gate;
mod incoming;
mod long_commands;
mod messages;
mod outgoing;
mod prefetch;
mod provider;
mod respond;
mod restore;
pub(crate) mod resync;
mod resync_state;
mod view;
pub(crate) mod wiring;

use view::Shutdown;
pub(crate) use view::{Holding, Participant, View};

/// How long a roll call waits for further answers after the first.
const ROLL_CALL_TIME: Duration = Duration::from_millis(1500);
/// How long it waits for the first before it concludes that no active agent is left.
const ABSENCE_TIME: Duration = Duration::from_secs(15);
/// How long to wait for one of this agent's notes to be read back.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_REASON_CHARS: usize = 500;

/// What the replica is doing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReplicaFacts {
    /// It has caught up once, and follows the log.
    pub(crate) is_running: bool,
    /// Its application is known to be running and to pass its health check.
    pub(crate) has_application: bool,
    /// It would read a new note late.
    pub(crate) is_behind: bool,
    /// Its responses differ from the history or from the other agents'.
    pub(crate) is_suspect: bool,
    /// It has halted for that.
    pub(crate) is_contradicted: bool,
    /// The command that the application keeps failing or refusing.
    pub(crate) blocked_at: Option<Position>,
    /// A command is held until a skip is decided.
    pub(crate) has_hold: bool,
    /// Commands after a blocked one may have been acknowledged, so the class cannot hand over before it.
    pub(crate) has_keys: bool,
    /// Other keys would have to wait long for a running command.
    pub(crate) has_long_command: bool,
}

impl ReplicaFacts {
    fn of(replica: &Handle) -> Self {
        let is_behind = replica.pace().is_behind();
        let is_wrong = replica.history().has_wrong_outcomes();
        let has_hold = replica.held_command().is_some();
        let has_keys = replica.log().has_keys();
        let has_long_command = replica.pace().overlapping_since().is_some_and(is_long);
        replica.with_progress(|progress| Self {
            is_running: progress.state == State::Running,
            has_application: !matches!(
                progress.application,
                ApplicationHealth::Unknown | ApplicationHealth::Unwell(_)
            ),
            is_behind,
            is_suspect: is_wrong || progress.suspicion.is_some(),
            is_contradicted: progress
                .trouble
                .as_ref()
                .is_some_and(|trouble| trouble.reason == reason::HISTORY_MISMATCH),
            blocked_at: progress.blocked_at(),
            has_hold,
            has_keys,
            has_long_command,
        })
    }

    /// Whether the replica has applied all that it can.
    fn has_caught_up(self) -> bool {
        self.is_running || self.blocked_at.is_some()
    }
}

#[derive(Debug)]
pub(crate) struct Handover {
    log: Arc<dyn Log>,
    snapshots: Snapshots,
    view: watch::Sender<View>,
    replay: Mutex<Option<Replay>>,
}

/// A handover for which this agent replays another revision's commands.
#[derive(Clone, Copy, Debug)]
struct Replay {
    begin: Position,
    /// The snapshot that it started from.
    origin: Option<Position>,
}

impl Handover {
    pub(crate) fn new(participant: Participant, log: Arc<dyn Log>, snapshots: Snapshots) -> Arc<Self> {
        Arc::new(Self {
            log,
            snapshots,
            replay: Mutex::default(),
            view: watch::Sender::new(View::new(participant)),
        })
    }

    /// Applies the class's configuration. Call it before the replica runs.
    pub(crate) fn configure(&self, rollout: Option<Rollout>) {
        self.change(|view| view.rollout = rollout);
    }

    /// Applies the class's shared first start and its request for a resync. Call it before the replica runs.
    pub(crate) fn configure_sharing(&self, sharing: Option<StateSharing>) {
        self.change(|view| view.set_sharing(sharing));
    }

    /// Sets where the engine's own log starts, which `decree import` may decide after this agent has started. Call it
    /// before the imported entries become readable.
    pub(crate) fn set_first_position(&self, first: Position) {
        self.change(|view| {
            view.own.first_position = first;
            view.next = view.next.max(first);
        });
    }

    /// Runs until dropped. It does nothing for a class that has never used handovers.
    pub(crate) async fn run(&self, replica: &Handle) {
        let facts = || ReplicaFacts::of(replica);
        self.wait(View::is_used).await;
        tokio::join!(
            biased;
            Box::pin(self.follow(&facts)),
            Box::pin(self.respond(&facts)),
            Box::pin(self.offer_requested_resyncs(replica)),
            Box::pin(self.restart_last()),
        );
    }

    /// Do not hold the result across an `await`, or while you call another method.
    pub(crate) fn view(&self) -> watch::Ref<'_, View> {
        self.view.borrow()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut View)) {
        self.view.send_modify(change);
    }

    /// The caller applies the timeout, unless the handover's own ends the wait.
    pub(crate) async fn wait(&self, condition: impl FnMut(&View) -> bool) {
        // Cannot fail, because `self` owns the sender.
        let _ = self.view.subscribe().wait_for(condition).await;
    }

    /// `None` for a class that has never used handovers.
    pub(crate) fn report(&self) -> Option<RolloutReport> {
        let view = self.view();
        view.is_used().then(|| view.report())
    }

    /// Whether another revision's agents apply the commands. An agent that is paused for a handover is still active.
    pub(crate) fn is_inactive(&self) -> bool {
        let view = self.view();
        view.is_used() && view.role() != Role::Active
    }

    /// Whether the class is paused for a handover.
    pub(crate) fn is_open(&self) -> bool {
        self.view().revisions.open.is_some()
    }

    /// Where the active agents accept forwarded requests, the most promising first. After an undo, this agent may be
    /// the one that takes over the requests that it holds.
    pub(crate) fn active_addresses(&self) -> Vec<String> {
        let view = self.view();
        let mut peers: Vec<_> = view.peers.iter().filter(|(agent, _)| **agent != view.own.agent).collect();
        peers.sort_by_key(|(_, (at, peer))| (!peer.can_vote, peer.is_leaving, Reverse(*at)));
        let mut addresses: Vec<_> =
            peers.into_iter().filter_map(|(_, (_, peer))| peer.address.clone()).collect();
        if view.role() == Role::Active {
            addresses.extend(view.own.address.clone());
        }
        addresses
    }

    /// Appends a note, and waits until the view includes it. After `None`, it may or may not be in the log.
    pub(crate) async fn append(&self, note: HandoverNote) -> Option<Position> {
        let Participant { agent, class, .. } = self.view().own.clone();
        match self.log.append(&Note { agent, class, content: Content::Handover(note) }.entry()).await {
            Ok(at) => timeout(READ_BACK_TIMEOUT, self.wait(|view| view.next > at)).await.ok().map(|()| at),
            Err(error) => {
                // An unavailable log is reported elsewhere.
                tracing::info!(%error, "cannot append a note about a handover");
                sleep(RETRY_DELAY).await;
                None
            }
        }
    }

    /// Repeats a note until it is in the log, or the handover has ended.
    pub(crate) async fn announce(&self, begin: Position, note: HandoverNote) {
        let is_open = || self.view().open(begin).is_some();
        while is_open() && self.append(note.clone()).await.is_none() {}
    }

    pub(crate) async fn abort(&self, begin: Position, why: &str) {
        tracing::warn!(%begin, why, "aborting a handover");
        let why = why.trim_end_matches('.').chars().take(MAX_REASON_CHARS).collect();
        self.announce(begin, HandoverNote::Abort { begin, why }).await;
    }

    /// Finds the active agents, without pausing them. Returns `None` if the log is unavailable.
    pub(crate) async fn roll_call(&self) -> Option<Vec<Presence>> {
        let call = self.append(HandoverNote::RollCall {}).await?;
        let is_answered =
            |view: &View| view.revisions.final_snapshot.is_some() || !view.replies(call).is_empty();
        let _ = timeout(ABSENCE_TIME, self.wait(is_answered)).await;
        sleep(ROLL_CALL_TIME).await;
        Some(self.view().replies(call))
    }

    /// Begins a handover, unless the revisions have changed since `after` or too few `voters` can vote. A release first
    /// waits for their long commands.
    async fn begin_with_voters(
        &self,
        after: Position,
        request: Request,
        voters: &[Presence],
    ) -> Option<Position> {
        // A pod that saves its final snapshot is about to be killed.
        let voters = match request.revision {
            Some(_) => self.wait_for_long_commands(after, request.generation, voters.to_vec()).await?,
            None => voters.to_vec(),
        };
        let count = voters.iter().filter(|voter| !voter.is_contradicted).count();
        if !voters.is_empty() && voters.iter().filter(|voter| voter.can_vote).count() * 2 <= count {
            return None;
        }
        self.begin(after, Request { voters: count, ..request }).await
    }

    /// Begins a handover, unless the revisions have changed since `after`. Returns its `Begin` entry.
    async fn begin(&self, after: Position, request: Request) -> Option<Position> {
        self.append(HandoverNote::Begin { after, request }).await?;
        let view = self.view();
        view.revisions.open.as_ref().filter(|open| open.agent == view.own.agent).map(|open| open.begin)
    }

    /// Records that this agent is shutting down. It keeps applying commands.
    pub(crate) fn start_leaving(&self) {
        self.change(|view| {
            if !view.is_leaving() {
                view.shutdown = Shutdown::Leaving;
            }
        });
    }

    /// Saves a final snapshot if no active agent stays, so that another revision need not replay anything. The replica
    /// and the application must still be running. The caller applies the timeout.
    pub(crate) async fn leave(&self) {
        self.start_leaving();
        // The second attempt is for a handover that got in the way and was aborted.
        for _ in 0..2 {
            self.wait(|view| view.revisions.open.is_none() || view.role() != Role::Active).await;
            let Some(report) = self
                .report()
                .filter(|report| report.role == Role::Active && report.active.revision.is_some())
            else {
                break;
            };
            let Some(voters) = self.roll_call().await.filter(|voters| !voters.is_empty()) else { continue };
            if voters.iter().any(|voter| !voter.is_leaving) {
                return;
            }
            self.begin_with_voters(report.changed, Request::default(), &voters).await;
        }
        self.wait(|view| view.revisions.open.is_none() || view.role() != Role::Active).await;
        let saved = {
            let view = self.view();
            let position = if view.shutdown == Shutdown::Left { view.revisions.final_snapshot } else { None };
            position.map(|position| view.revisions.snapshot_at(position))
        };
        if let Some(key) = saved {
            self.snapshots.wait_until_shared(key).await;
        }
    }
}
