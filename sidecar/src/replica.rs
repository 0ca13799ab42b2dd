//! The replica reads the log, applies each entry to the application once and in order, and checkpoints its
//! position.
//!
//! ```text
//!   verify log (incarnation, last entry, first settings) ─▶ read ─▶ decide ─▶ deliver ─▶ store (one batch)
//!                                                                                          │
//!        Handle ◀── known, resolved, progress ◀── shared state (progress, waiters) ◀───────┘
//! ```

use std::sync::Arc;

use decree_wire::document::batch::BatchLimits;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use decree_wire::settings::{ClassSettings, Settings};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::app::classify::DeliveryMode;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::events::Events;
use crate::log::Log;

mod apply_loop;
mod batch_size;
mod config;
mod delivery;
mod diagnosis;
mod digest;
mod export;
mod halt;
mod handle;
mod history;
mod history_writer;
mod idempotent;
mod journal;
mod monitor;
mod progress;
mod recent;
mod replay_rate;
mod resolution;
mod resume;
mod schema;
mod server_header;
mod snapshot;
mod state;
mod state_checker;
mod step;
mod streams;
mod totals;
mod waiters;

use apply_loop::ApplyLoop;
use batch_size::BatchSize;
use delivery::Dispatcher;
use journal::{Recovered, Store};
use schema::{Checkpoint, DeliveryIntent};
use state::ReplicaState;
pub(crate) use state_checker::StateChecker;

pub use config::Config;
pub use handle::Handle;
pub(crate) use history_writer::HistoryWriter;
pub use journal::Error;
pub(crate) use journal::fuzz;
pub use progress::{ApplicationHealth, Counts, Progress, Tally};
pub use resolution::{KnownCommand, Resolution};
pub(crate) use snapshot::SnapshotAccess;
pub(crate) use streams::Streams;
pub(crate) use totals::{AppliedTotals, LogTotals};

#[doc(hidden)]
pub use crate::compat::in_replica::*;

/// The state machine of one agent.
#[derive(Debug)]
pub struct Replica {
    follower: ApplyLoop,
    app: Arc<dyn App>,
}

impl Replica {
    /// Opens the journal in [`Config::state`] and recovers the state left by the previous sidecar process.
    ///
    /// # Errors
    /// If the directory is unusable, holds data that this build cannot read, or is already open.
    pub fn open(
        config: Config,
        log: Arc<dyn Log>,
        app: Arc<dyn App>,
        life: Arc<dyn InstanceDetector>,
    ) -> Result<(Self, Handle), Error> {
        let boot = life.boot().map_err(|e| Error { attempt: "open", detail: e.to_string() })?;
        let (store, left) =
            Store::open_beside(&config.state, &boot, &config.pod, life.at_startup().as_ref())?;
        let Recovered {
            bookmark,
            settings,
            begun,
            unreadable_intent,
            attempts,
            remembered,
            differs,
            contradictions,
            rebooted,
            survivor,
            totals,
            restoring,
        } = left;
        let begun = begun.or_else(|| unreadable_intent.then(|| assumed_intent(bookmark.as_ref(), &*life)));
        let partly_restored = restoring.as_ref().map(|_| diagnosis::PARTLY_RESTORED);
        let standing = RecordedState {
            lost: partly_restored.or(survivor.as_ref().map(|_| diagnosis::SURVIVED)).map(String::from),
            life: restoring.or(survivor).or_else(|| bookmark.as_ref()?.life.clone()),
            begun: begun.as_ref().map(DeliveryIntent::standing),
            haunted: rebooted && config.restart == Restart::Pod,
        };
        let stands = bookmark.zip(settings);
        let position = stands.as_ref().and_then(|(bookmark, _)| bookmark.position());
        let remembered = remembered.filter(|remembered| position < Some(remembered.last.position));
        let board = Arc::new(ReplicaState::new(store, life, standing, config.skips.clone()));
        board.came_to(remembered.as_ref().map(|remembered| remembered.last.position));
        board.set_totals(totals);
        match (&stands, &remembered) {
            (Some((bookmark, settings)), _) => {
                board.holds(settings, &config.class);
                board.resume(bookmark, bookmark.reached && same_instance_listening(&board));
            }
            (None, Some(remembered)) => board.followed(&remembered.incarnation),
            (None, None) => {}
        }
        let way = if config.replicates { DeliveryMode::Replicate } else { DeliveryMode::Apply };
        let mut courier = Dispatcher::new(Arc::clone(&app), Arc::clone(&board), way, attempts);
        courier.resume(begun.as_ref(), attempt_limit(stands.as_ref(), &config.class))?;
        let handle = Handle::new(Arc::clone(&board));
        let mut apply_loop = ApplyLoop {
            config,
            log,
            board,
            courier,
            stands,
            remembered,
            ancestors: Vec::new(),
            snapshots: None,
            volume: None,
            state_checker: None,
            events: Events::default(),
            streams: None,
            rejected: Vec::new(),
            failed_checks: Vec::new(),
            compacted_snapshot: None,
            trimmed: false,
            trimmed_since: None,
            agent: String::new(),
            accepted: watch::channel(None).1,
            contradictions,
            reported_mismatch: None,
        };
        apply_loop.board.set_contradiction(apply_loop.contradiction());
        differs.into_iter().for_each(|differs| apply_loop.report_mismatch(differs));
        Ok((Self { follower: apply_loop, app }, handle))
    }

    /// Names this agent in the history, and lets an administrator accept differences from it up to a position.
    pub(crate) fn with_history(mut self, agent: String, accepted: watch::Receiver<Option<Position>>) -> Self {
        (self.follower.agent, self.follower.accepted) = (agent, accepted);
        self
    }

    /// Lets the replica report stopped streams, and stop them again in a restore.
    pub(crate) fn with_streams(mut self, streams: Arc<Streams>) -> Self {
        self.follower.streams = Some(streams);
        self
    }

    /// Makes the replica deliver every command with [`App::deliver_batch`], if there are limits.
    #[must_use]
    pub fn with_batches(mut self, mut limits: Option<BatchLimits>) -> Self {
        // The record of a failed batch would be lost with the pod, and a poison command could never be identified.
        if let Some(limits) = limits.as_mut().filter(|_| self.follower.config.restart == Restart::Pod) {
            tracing::warn!(
                "batches are limited to one command, because the application's files outlive its container"
            );
            limits.max_commands = 1;
        }
        self.follower.courier.batch_size = limits.map(BatchSize::new);
        self
    }

    /// Lets the replica take and restore snapshots.
    pub(crate) fn with_snapshots(mut self, access: SnapshotAccess) -> Self {
        self.follower.snapshots = Some(access);
        self
    }

    /// Makes the replica hand its outcomes to `events`, wherever the log's settings enable them.
    pub(crate) fn with_events(mut self, events: Events) -> Self {
        if let Some((checkpoint, settings)) = &self.follower.stands {
            events.outbox().restart(checkpoint.next(), settings.events);
        }
        self.follower.events = events;
        self
    }

    /// Lets the replica check the application's state.
    pub(crate) fn with_state_checker(mut self, checker: StateChecker) -> Self {
        self.follower.state_checker = Some(checker);
        self
    }

    /// Applies the log until `stop` is canceled. A halted replica keeps serving its [`Handle`] until then.
    ///
    /// Waits for a delivery in flight at `stop`. The caller can bound that wait by dropping the future, which
    /// leaves the delivery in doubt.
    ///
    /// # Errors
    /// If the store failed. The replica's guarantees no longer hold, and the process must exit.
    pub async fn run(self, stop: CancellationToken) -> Result<(), Error> {
        let board = Arc::clone(&self.follower.board);
        let log = Arc::clone(&self.follower.log);
        let watch = monitor::run(board, self.app, log);
        tokio::select! {
            ended = Box::pin(self.follower.run(stop)) => ended,
            () = watch => Ok(()),
        }
    }
}

/// Stands in for a delivery intent that this build cannot decode. The delivery is in doubt, and may have gone to
/// the instance that is listening now.
fn assumed_intent(checkpoint: Option<&Checkpoint>, detector: &dyn InstanceDetector) -> DeliveryIntent {
    tracing::warn!("cannot decode the last delivery intent; treating that delivery as in doubt");
    let listening = detector.current().ok().flatten();
    DeliveryIntent {
        position: checkpoint.map_or(Position(0), Checkpoint::next),
        attempt: 1,
        life: listening.unwrap_or_else(InstanceId::unseen),
        idempotent: false,
        batch_end: None,
    }
}

/// Whether the instance recorded in the journal is still listening.
fn same_instance_listening(board: &ReplicaState) -> bool {
    let standing = board.standing();
    let seen = Observation::of(board.life.current());
    let listens = matches!(seen, Observation::Life(_));
    standing.life.is_some() && listens && verdict(&standing, &seen) == Verdict::Known
}

fn attempt_limit(stands: Option<&(Checkpoint, Settings)>, class: &str) -> u32 {
    let class = stands.and_then(|(_, settings)| settings.classes.get(class));
    class.map_or_else(|| ClassSettings::default().max_attempts, |class| class.max_attempts)
}
