//! Lets the `decree-simulation` crate run the real replica, snapshot rounds, history, handovers and subscriptions on
//! simulated surroundings. Not a stable API.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use decree_wire::command::Identity;
use decree_wire::comparison::Comparison;
use decree_wire::document::Document;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::document::{StateCheck, snapshots};
use decree_wire::heartbeat::{CallsFor, Heartbeat, State};
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::probe::Restart;
use decree_wire::rollout::{Role, Rollout};
use decree_wire::subscription::SubscriptionReport;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::agent::readiness::{self, ReadinessInputs};
use crate::agent::shutdown::Phase;
use crate::app::Outcome;
use crate::features::calls::Calls;
use crate::features::event_wiring;
use crate::features::events::Events;
use crate::features::handover::{Handover, Participant};
use crate::features::subscriptions::session::Session;
use crate::features::subscriptions::{AgentFacts, Subscriptions};
use crate::log::{Log, NewEntry};
use crate::proposal::acknowledgments::Acknowledgments;
use crate::proposal::cancel::Canceler;
use crate::protocol::note::{Content, Note};
use crate::replica::{
    self, Handle, HistoryWriter, Journal, Options, Progress, Replica, SnapshotAccess, StateChecker, Wiring,
};
use crate::snapshot::Snapshots;
use crate::snapshot::settings::Settings;
use crate::util::ambient;
use crate::util::buffer::BufferPool;

mod application;
mod bucket;
mod subscriptions;
mod upstream;
mod voter;

pub use crate::replica::crash::{Crash, CrashPoint};
pub use application::Application;
pub use bucket::{Bucket, StoredSnapshot};
pub use subscriptions::{AppendedEvents, Endpoint, SelectedEvent};
pub use upstream::{CallError, OpenStream, RecordedUpstreams, StreamBody};
pub use voter::{Voter, VoterConfiguration};

/// Makes the clock and the random IDs on this thread depend only on `seed` and on tokio's time.
pub fn begin(seed: u64) {
    ambient::simulate(seed);
}

/// The time since [`begin`].
pub fn now() -> Duration {
    Duration::from_millis(ambient::now_ms().unsigned_abs())
}

/// The note that cancels the command at `position`.
pub fn cancellation(class: &str, position: Position) -> NewEntry {
    Note { agent: "administrator".into(), class: class.into(), content: Content::Cancel(vec![position]) }
        .entry()
}

/// The configuration of one agent.
#[derive(Clone, Debug)]
pub struct Configuration {
    pub engine: EngineName,
    pub cluster: String,
    pub incarnation: Incarnation,
    /// The pod's name and UID.
    pub pod: String,
    pub class: String,
    pub classes: Vec<String>,
    pub restart: Restart,
    pub batch: Option<BatchLimits>,
    pub state_check: Option<StateCheck>,
    pub snapshots: snapshots::Snapshots,
    pub skips: Skips,
}

/// What a sidecar process is connected to.
#[derive(Debug)]
pub struct Surroundings<'a> {
    pub log: Arc<dyn Log>,
    pub application: Arc<dyn Application>,
    pub bucket: Arc<dyn Bucket>,
    pub journal_crashes: CrashPoint,
    /// The pod's directory for the journal and for staged snapshot files.
    pub directory: &'a Path,
}

/// A task of a sidecar process. One that ends returns why the process must exit.
pub type Task = LocalBoxFuture<'static, String>;

/// A sidecar process.
#[derive(Debug)]
pub struct Sidecar {
    pod: String,
    class: String,
    log: Arc<dyn Log>,
    replica: Handle,
    snapshots: Snapshots,
    events: Events,
    subscriptions: Subscriptions,
    calls: Arc<Calls>,
    handover: Arc<Handover>,
    acknowledgments: OnceLock<Acknowledgments>,
    skips: watch::Sender<Skips>,
    unaffected: Mutex<UnaffectedClasses>,
    accepted_replay: watch::Sender<Option<Position>>,
}

impl Sidecar {
    /// Starts a process. Dropping its tasks kills it.
    ///
    /// # Errors
    /// If the journal cannot be opened.
    pub fn start(
        config: Configuration,
        surroundings: Surroundings<'_>,
    ) -> Result<(Self, [Task; 3]), replica::Error> {
        Self::start_revision(config, surroundings, String::new())
    }

    /// The same in a pod of `revision`. Call [`Self::set_rollout`] before the tasks run, and add
    /// [`Self::follow_handovers`] to them.
    ///
    /// # Errors
    /// If the journal cannot be opened.
    pub fn start_revision(
        config: Configuration,
        surroundings: Surroundings<'_>,
        revision: String,
    ) -> Result<(Self, [Task; 3]), replica::Error> {
        let Surroundings { log, application, bucket, journal_crashes, directory } = surroundings;
        let engine = &config.engine;
        let pod = &config.pod;
        let class = &config.class;
        let snapshots = Snapshots::in_bucket(Arc::new(bucket::BucketStore(bucket)));
        let events = Events::default();
        snapshots.locate(directory, None);
        snapshots.attach(log.clone());
        snapshots.configure(Some(Settings {
            engine: engine.clone(),
            agent: pod.clone(),
            class: class.clone(),
            classes: config.classes,
            configured: config.snapshots,
            tls: decree_kafka::Tls::default(),
            ..Settings::default()
        }));
        snapshots.set_skips(&config.skips, &UnaffectedClasses::default());
        let accepted_replay = watch::Sender::new(None);
        let skips = watch::Sender::new(config.skips);
        let replica_config = replica::Config {
            engine: engine.clone(),
            cluster: watch::channel(config.cluster).1,
            class: class.clone(),
            version: 1,
            replicates: false,
            batch: config.batch,
            restart: config.restart,
            pod: pod.clone(),
            state: directory.to_owned(),
            expected: watch::channel(Some(config.incarnation)).1,
            skips: skips.subscribe(),
        };
        let listening = application.at_startup();
        let (mut journal, recovered) = Journal::open_directory(directory, "boot", pod, listening.as_ref())?;
        journal.crash_point = Some(journal_crashes);
        let endpoints = Arc::new(application::Endpoints(application.clone()));
        let calls = Calls::new(log.clone(), pod.clone(), class.clone(), BufferPool::default());
        let participant = Participant {
            agent: pod.clone(),
            uid: pod.clone(),
            class: class.clone(),
            revision,
            ..Participant::default()
        };
        let handover = Handover::new(participant, log.clone(), snapshots.clone());
        let subscriptions = Subscriptions::default();
        let wiring = Wiring {
            options: Options { agent: pod.clone(), ..Options::default() },
            admission: Some(handover.clone()),
            calls: Some(calls.clone()),
            snapshots: Some(SnapshotAccess {
                snapshots: snapshots.clone(),
                app: endpoints.clone(),
                calls: calls.clone(),
                streams: None,
                volume: None,
            }),
            state_checker: Some(StateChecker::new(endpoints, watch::channel(config.state_check).1)),
            accepted_replay: Some(accepted_replay.subscribe()),
            ..event_wiring(&events, &subscriptions)
        };
        let (replica, handle) = Replica::resume(
            replica_config,
            log.clone(),
            application.clone(),
            application,
            wiring,
            journal,
            recovered,
        )?;
        let sidecar = Self {
            pod: config.pod,
            class: config.class,
            log: log.clone(),
            replica: handle,
            snapshots,
            events,
            subscriptions,
            calls,
            handover,
            acknowledgments: OnceLock::new(),
            skips,
            unaffected: Mutex::default(),
            accepted_replay,
        };
        let applying = async move { format!("{:?}", replica.run(CancellationToken::new()).await) };
        let tasks = [Box::pin(applying), sidecar.take_snapshots(), sidecar.write_history(log)];
        Ok((sidecar, tasks))
    }

    fn take_snapshots(&self) -> Task {
        let snapshots = self.snapshots.clone();
        let replica = self.replica.clone();
        let events = self.events.clone();
        let handover = self.handover.clone();
        Box::pin(async move {
            let position = || {
                let position = replica.snapshot_position()?;
                let is_held = events.is_stalled() || handover.is_open();
                (!is_held).then_some(position)
            };
            let is_behind = || replica.pace().is_behind() && !handover.is_open();
            let is_disputed = || replica.history().is_disputed();
            let overlapping_since = || replica.pace().overlapping_since();
            Box::pin(snapshots.run(position, is_behind, is_disputed, overlapping_since)).await;
            "the snapshot task ended".into()
        })
    }

    /// The intervals that pacing has lengthened.
    pub fn paced(&self) -> decree_wire::pacing::Paced {
        self.snapshots.paced()
    }

    fn write_history(&self, log: Arc<dyn Log>) -> Task {
        let replica = self.replica.clone();
        let agent = self.pod.clone();
        let class = self.class.clone();
        let handover = self.handover.clone();
        Box::pin(async move {
            let writer = HistoryWriter { replica: &replica, log: &*log, agent: &agent, class: &class };
            writer.run(|| handover.view().is_leaving()).await;
            "the history writer ended".into()
        })
    }

    /// The task that reads and appends the notes of handovers.
    pub fn follow_handovers(&self) -> Task {
        let handover = self.handover.clone();
        let replica = self.replica.clone();
        Box::pin(async move {
            handover.run(&replica).await;
            "the handover task ended".into()
        })
    }

    /// Turns on reads that include every acknowledged write, and returns their task.
    pub fn serve_reads(&self) -> Task {
        let (acknowledgments, runner) = Acknowledgments::new(
            self.pod.clone(),
            self.class.clone(),
            self.log.clone(),
            self.replica.clone(),
        );
        self.acknowledgments.get_or_init(|| acknowledgments).set_enabled(true);
        Box::pin(async move {
            Box::pin(runner.run()).await;
            "the reads' task ended".into()
        })
    }

    /// Does what `decree cancel` does. Returns whether there was a command to cancel.
    pub async fn cancel(&self, identity: &Identity) -> bool {
        let canceler =
            Canceler::new(self.pod.clone(), self.class.clone(), self.log.clone(), self.replica.clone());
        canceler.cancel(identity).await.is_ok()
    }

    /// Set after [`Self::serve_reads`].
    pub fn acknowledgments(&self) -> Option<&Acknowledgments> {
        self.acknowledgments.get()
    }

    /// The task that appends and sends the events of subscriptions.
    pub fn run_subscriptions(&self, endpoint: Box<dyn Endpoint>) -> Task {
        let replica = self.replica.clone();
        let handover = self.handover.clone();
        let host = subscriptions::SimulatedHost { replica, handover, endpoint };
        let subscriptions = self.subscriptions.clone();
        let log = self.log.clone();
        let agent = self.pod.clone();
        Box::pin(async move {
            Session { subscriptions: &subscriptions, log: &*log, host: &host, agent: &agent }.run().await;
            "the subscriptions' task ended".into()
        })
    }

    pub fn subscriptions(&self) -> Vec<SubscriptionReport> {
        self.subscriptions.state().reports()
    }

    /// The causes of the events that a subscription lists as refused.
    pub fn refused_events(&self, subscription: &str) -> Vec<Position> {
        let state = self.subscriptions.state();
        let controls = state.ledger.get(subscription).and_then(|active| active.controls.as_ref());
        controls
            .iter()
            .flat_map(|controls| &controls.refused.listed)
            .map(|listed| listed.event.cause)
            .collect()
    }

    /// The state of the subscriptions, for the message of a failure.
    pub fn describe_subscriptions(&self) -> String {
        let facts = AgentFacts::of(&self.replica, Some(&self.handover));
        let role = self.handover.report().map(|report| report.role);
        let state = self.replica.with_progress(|progress| progress.state);
        format!("{state:?}, {role:?}, {facts:?}, {}", self.subscriptions.state().describe())
    }

    /// Shuts down gracefully. The other tasks must run until this returns, or the grace period ends.
    pub async fn leave(&self) {
        Box::pin(self.handover.leave()).await;
    }

    /// Applies the class's rollout in a new or changed configuration.
    pub fn set_rollout(&self, rollout: Rollout) {
        self.handover.configure(Some(rollout));
    }

    /// Applies the accepted replay, the shared state and the classes that are unaffected by skips, from a new or changed
    /// configuration.
    pub fn set_document(&self, document: &Document) {
        self.handover.configure_sharing(document.state_sharing.get(&self.class).cloned());
        self.accepted_replay.send_replace(document.accept_replay);
        self.unaffected.lock().clone_from(&document.unaffected_by_skips);
        self.snapshots.set_skips(&self.skips.borrow(), &document.unaffected_by_skips);
    }

    /// Applies the skips of a changed configuration.
    pub fn set_skips(&self, skips: &Skips) {
        if *self.skips.borrow() != *skips {
            self.snapshots.set_skips(skips, &self.unaffected.lock());
            self.skips.send_replace(skips.clone());
        }
    }

    #[must_use]
    pub fn replica(&self) -> &Handle {
        &self.replica
    }

    /// Also returns the task that [`RecordedUpstreams::open`] needs.
    pub fn upstreams(&self) -> (RecordedUpstreams, Task) {
        let (upstreams, running) = RecordedUpstreams::new(self.calls.clone());
        let task = Box::pin(async {
            running.await;
            "the calls' task ended".into()
        });
        (upstreams, task)
    }

    /// The next position of an agent that is Ready and would forward a read to its application.
    pub fn serving_before(&self) -> Option<Position> {
        let next = self.replica.with_progress(|progress| is_ready(progress).then_some(progress.next))?;
        self.replica.application_known().ok().map(|()| next)
    }

    /// The first position that the replica has not processed.
    pub fn next_position(&self) -> Position {
        self.replica.with_progress(|progress| progress.next)
    }

    /// The [`decree_wire::resync::Resync::instance`] that the status would show.
    pub fn instance_tag(&self) -> Option<u32> {
        self.replica.instance_tag()
    }

    /// The number of the activation in which the agent applies commands, if it does.
    pub fn activation(&self) -> Option<u32> {
        let view = self.handover.view();
        (view.role() == Role::Active).then_some(view.revisions.active.number)
    }

    /// The remediation that the replica asks for.
    pub fn calls_for(&self) -> Option<CallsFor> {
        self.replica.with_progress(|progress| progress.calls_for)
    }

    /// Notes that a client has received the outcome of the command at `position`.
    pub fn acknowledge(&self, position: Position) {
        self.replica.history().acknowledge(position);
    }

    /// The parts of a heartbeat that come from the replica and the snapshots.
    pub fn heartbeat(&self, sequence: u64) -> Heartbeat {
        let progress = self.replica.with_progress(Progress::clone);
        let mut skip = self.replica.skip_facts();
        skip.oldest_snapshot = self.snapshots.oldest_after_backlog();
        Heartbeat {
            level: decree_wire::PROTOCOL_LEVEL,
            pod: self.pod.clone(),
            uid: self.pod.clone(),
            class: self.class.clone(),
            sequence,
            digest: progress.reported_digest(sequence).cloned(),
            ready: is_ready(&progress),
            troubles: [readiness::troubles(inputs(&progress), None), self.snapshots.troubles()].concat(),
            incarnation: progress.incarnation,
            position: progress.position,
            head: progress.end,
            lag: progress.lag,
            lag_ms: progress.lag_ms,
            version: 1,
            state: progress.state,
            calls_for: progress.calls_for,
            in_doubt: progress.in_doubt,
            poisoned: progress.poisoned,
            withheld: progress.withheld,
            rebuild: progress.rebuild,
            build: String::new(),
            isolated: false,
            snapshot: self.snapshots.newest(),
            snapshotting: self.snapshots.is_busy() || self.handover.is_open(),
            delivery_ms: None,
            refused: progress.refused,
            comparison: Comparison {
                generation: progress.digest_generation,
                state: progress.state_hash,
                responses: None,
            },
            skip,
            rollout: self.handover.report().map(Box::new),
            subscriptions: self.subscriptions(),
        }
    }

    /// Tells the outbox that the class's events before `cursor` are emitted.
    pub fn follow_cursor(&self, cursor: Position) {
        let mut outbox = self.events.outbox();
        outbox.advance(cursor);
        outbox.set_cursor_known(true);
    }

    /// The outcomes that this agent may emit now, and the cursor after them.
    pub fn unemitted(&self, limit: usize) -> Option<(Vec<(Position, Outcome)>, Position)> {
        let facts = AgentFacts::of(&self.replica, Some(&self.handover));
        let (commands, cursor) = self.events.outbox().unemitted(limit, facts.unsettled)?;
        if facts.is_inactive || !facts.may_speak_alone() {
            return None;
        }
        Some((commands.iter().map(|command| (command.position, command.outcome.clone())).collect(), cursor))
    }

    /// Lets the agent emit the outcome of a second delivery, if the cursor is at one.
    pub fn accept_redeliveries(&self) {
        let mut outbox = self.events.outbox();
        if outbox.defers_to_others() {
            outbox.accept_redeliveries();
        }
    }

    /// Starts a rebuild if the replica is running and lacks the outcomes after the cursor. Returns whether it did.
    pub fn rebuild_for_events(&self) -> bool {
        let is_running = self.replica.with_progress(|progress| progress.state == State::Running);
        let mut outbox = self.events.outbox();
        (is_running && outbox.lacks_outcomes()).then(|| outbox.request_rebuild()).is_some()
    }
}

fn inputs(progress: &Progress) -> ReadinessInputs<'_> {
    ReadinessInputs { phase: Phase::Running, document: Ok(()), group: None, progress: Some(progress) }
}

fn is_ready(progress: &Progress) -> bool {
    readiness::unready(inputs(progress)).is_empty()
}
