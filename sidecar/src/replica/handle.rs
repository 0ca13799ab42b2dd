//! The interface through which the rest of the sidecar queries a replica.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Identity;
use decree_wire::comparison::Responses;
use decree_wire::heartbeat::{SkipFacts, State, Trouble, reason};
use decree_wire::key::Key;
use decree_wire::position::Position;
use decree_wire::settings::{NORMALIZED_CALLS_LEVEL, RECLAIM_LEVEL, SNAPSHOT_LEVEL};
use tokio::sync::watch;
use tokio::time::Instant;

use super::core::decision::ActiveSettings;
use super::core::identity::IdentityKey;
use super::core::schedules::ActiveSchedules;
use super::core::totals::LogTotals;
use super::diagnosis;
use super::journal::Error;
use super::journal::resolve::resolution;
use super::schema::ApplyResult;
use super::state::ReplicaState;
use super::state::read_gate::PrefixGuard;
use super::state::traffic::PassThroughGuard;
use super::status::progress::{ApplicationHealth, Progress};
use super::status::resolution::{KnownCommand, Resolution};
use super::status::waiters::{Until, Wait, Watermarks};
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::features::handover::ReplicaFacts;
use crate::features::subscriptions::AgentFacts;
use crate::util::ambient::spawn_blocking;

pub(crate) mod history_writer;
pub(crate) mod journal_reader;

/// The time within which an outcome is usually recorded.
const RECORD_LATENCY: Duration = Duration::from_millis(100);

/// A replica with more delay than this tells its class that it is behind.
const VOTE_DELAY: Duration = Duration::from_millis(750);

/// A handle for querying a replica. Cheap to clone.
///
/// The journal stays open while any handle exists, so no other replica can open the same directory.
#[derive(Clone, Debug)]
pub struct Handle {
    state: Arc<ReplicaState>,
}

impl Handle {
    pub(super) fn new(state: Arc<ReplicaState>) -> Self {
        Self { state }
    }

    pub(super) fn state(&self) -> &ReplicaState {
        &self.state
    }

    /// Looks up a processed command by identity. Returns `None` if it is not in the deduplication window.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub async fn known(&self, identity: &Identity) -> Result<Option<KnownCommand>, Error> {
        let key = IdentityKey::of(identity);
        // These come first, because a command moves from there to the window.
        if let Some(early) = self.state.status.waiters.early_command(&key) {
            return Ok(Some(early));
        }
        // The in-memory filter rules out most commands, which is cheaper than waking another thread.
        if !self.state.journal.may_contain(&key) {
            return Ok(None);
        }
        let known = move |handle: &Self| {
            // An entry that the replay has not reached was applied only to a previous instance.
            let Watermarks { floor, next, .. } = handle.state.status.waiters.watermarks();
            let found = handle.state.journal.identity(&key, next)?.filter(|(position, _)| *position >= floor);
            let Some((position, fingerprint)) = found else { return Ok(None) };
            let result = handle.state.journal.result(position)?;
            let skipped = result == Some(ApplyResult::Skipped);
            let outcome = if let Some(ApplyResult::Applied(outcome)) = result { Some(outcome) } else { None };
            Ok(Some(KnownCommand { position, fingerprint, outcome, skipped }))
        };
        self.read(known).await
    }

    /// Reads the journal on a blocking thread. Reads stall during a write to a slow disk, and must not
    /// block consensus or health checks.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let failed = |detail: String| Error { attempt: "read", detail };
        let permit = Arc::clone(&self.state.reads).acquire_owned().await;
        let permit = permit.map_err(|error| failed(error.to_string()))?;
        let handle = self.clone();
        let task = spawn_blocking(move || {
            let _permit = permit;
            read(&handle)
        });
        task.await.map_err(|error| failed(error.to_string()))?
    }

    /// Waits until the replica has processed `position`, and returns the result. Also works for earlier
    /// positions. In a class with keys, earlier commands may still be running.
    ///
    /// The caller applies the timeout. Dropping the future cancels the wait.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub async fn resolved(&self, position: Position) -> Result<Resolution, Error> {
        self.wait(position, Until::Resolved).await
    }

    /// Like [`Self::resolved`], but also waits for every earlier entry.
    pub(crate) async fn passed(&self, position: Position) -> Result<Resolution, Error> {
        self.wait(position, Until::Passed).await
    }

    /// Like [`Self::passed`], but does not wait for commands with other keys.
    pub(crate) async fn passed_for_key(&self, position: Position, key: Key) -> Result<Resolution, Error> {
        tokio::select! {
            biased;
            passed = self.passed(position) => passed,
            Ok(()) = self.state.read_gate.wait_for_key(key, position) => Ok(Resolution::Passed),
        }
    }

    /// Stops commands from overlapping, somewhere at or after the committed position `barrier`.
    pub(crate) fn hold_prefix(&self, barrier: Position) -> PrefixGuard {
        self.state.read_gate.hold(barrier)
    }

    /// The commands beyond the replica's position that the application has applied, in log order.
    pub(crate) fn finished_early(&self) -> Vec<Position> {
        self.state.status.waiters.finished_early()
    }

    /// Whether the class's commands may overlap at the replica's position.
    pub(crate) fn has_keys(&self) -> bool {
        self.settings().is_some_and(|settings| settings.class.extensions.concurrency.is_some())
    }

    /// The key of a read, by the settings at the replica's position.
    pub(crate) fn key_of_read(&self, target: &str, headers: &http::HeaderMap) -> Option<Key> {
        self.settings()?.class.extensions.concurrency.as_ref()?.key_of_read(target, headers)
    }

    /// Whether a call to `upstream` must name its command, at the replica's position.
    pub(crate) fn requires_call_mark(&self, upstream: &str) -> bool {
        self.has_keys()
            && self.settings().is_some_and(|settings| {
                settings.class.extensions.recorded.iter().any(|name| name == upstream)
            })
    }

    async fn wait(&self, position: Position, until: Until) -> Result<Resolution, Error> {
        match self.state.status.waiters.wait(position, until) {
            Wait::Processed(watermarks) => {
                self.read(move |handle| handle.stored_resolution(position, watermarks)).await
            }
            Wait::Ready(resolution) => Ok(resolution),
            Wait::Pending(receiver) => {
                Ok(receiver.await.unwrap_or_else(|_| Resolution::Halted(diagnosis::ended())))
            }
        }
    }

    /// Subscribes to the replica's progress.
    #[must_use]
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.state.status.subscribe()
    }

    /// Reads the progress without subscribing to it.
    pub(crate) fn with_progress<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.state.status.progress())
    }

    /// Whether the replica has entries waiting, and is delivering them to an instance whose state is known.
    pub(crate) fn is_working_off_backlog(&self) -> bool {
        self.with_progress(|progress| progress.lag > Some(0))
            && self.is_delivering()
            && self.recorded_instance().is_some()
    }

    /// The counters and sets in the log, up to the replica's position.
    pub(crate) fn totals(&self) -> LogTotals {
        let facts = &self.state.status.read().log;
        let settings = facts.settings.as_ref().map(|settings| &settings.log);
        LogTotals {
            applied: Arc::clone(&facts.totals),
            enabled: settings.and_then(|settings| settings.enabled_totals()).cloned(),
            reclaims: settings.is_some_and(|settings| settings.level() >= RECLAIM_LEVEL),
        }
    }

    pub(super) fn settings(&self) -> Option<Arc<ActiveSettings>> {
        self.state.status.read().log.settings.clone()
    }

    /// Subscribes to the schedules in effect at the replica's position.
    pub(crate) fn schedules(&self) -> watch::Receiver<Arc<ActiveSchedules>> {
        self.state.status.read().log.schedules.subscribe()
    }

    /// Whether the log has a class with `startAt: Now` that is not among `known`, at the replica's position.
    pub(crate) fn has_added_class(&self, known: &[String]) -> bool {
        self.settings()
            .is_some_and(|settings| settings.log.classes_starting_now().any(|class| !known.contains(class)))
    }

    /// Whether the replica has found any of the log's settings.
    pub(crate) fn has_settings(&self) -> bool {
        self.settings().is_some()
    }

    /// The default source of commands, if it was imported from another engine.
    pub(crate) fn imported_source(&self) -> Option<String> {
        Some(decree_wire::command::engine_source(&self.settings()?.engine.origin.as_ref()?.engine))
    }

    /// Whether the log is read-only at the replica's position.
    pub(crate) fn is_read_only(&self) -> bool {
        self.settings().is_some_and(|settings| settings.engine.read_only)
    }

    /// Whether the log has reached [`NORMALIZED_CALLS_LEVEL`], as far as the replica has read.
    pub(crate) fn normalizes_calls(&self) -> bool {
        self.state.status.read().log.level >= NORMALIZED_CALLS_LEVEL
    }

    /// Whether the log's protocol level, as far as the replica has read, allows snapshots and seals.
    pub(crate) fn supports_snapshots(&self) -> bool {
        self.state.status.read().log.level >= SNAPSHOT_LEVEL
    }

    /// The replica's position, if it is fit to provide a snapshot.
    pub(crate) fn snapshot_position(&self) -> Option<Position> {
        let supported = self.supports_snapshots();
        let is_intact = !self.state.status.read().findings.has_warning(reason::STATE_CHANGED);
        let progress = self.state.status.progress();
        let is_healthy =
            is_intact && progress.application == ApplicationHealth::Healthy && progress.suspicion.is_none();
        if supported && is_healthy && progress.state == State::Running { progress.position } else { None }
    }

    /// Whether the replica is at work, but would be late for a snapshot round that began now.
    pub(crate) fn is_behind(&self) -> bool {
        let is_delayed = self.delivering_for() > Some(VOTE_DELAY);
        self.with_progress(|progress| match progress.state {
            State::Running => is_delayed || progress.lag_ms.map(Duration::from_millis) > Some(VOTE_DELAY),
            State::CatchingUp | State::Rebuilding => {
                progress.start_head.is_some() && progress.unknown.is_none()
            }
            State::Waiting | State::Halted | State::Draining => false,
        })
    }

    /// What a handover needs to know about the replica.
    pub(crate) fn handover_facts(&self) -> ReplicaFacts {
        let is_behind = self.is_behind();
        let is_wrong = self.has_wrong_outcomes();
        let has_hold = self.state.has_hold();
        let has_keys = self.has_keys();
        self.with_progress(|progress| ReplicaFacts {
            is_running: progress.state == State::Running,
            has_application: !matches!(
                progress.application,
                ApplicationHealth::Unknown | ApplicationHealth::Unwell(_)
            ),
            is_behind,
            is_suspect: is_wrong || progress.suspicion.is_some(),
            blocked_at: progress.poisoned.or(progress.refused.map(|refused| refused.position)),
            has_hold,
            has_keys,
        })
    }

    /// The lag at this moment, even during a delivery. `None` unless the replica is running and knows the log's end.
    pub(crate) fn running_lag(&self) -> Option<Duration> {
        self.state.status.refresh();
        let lag_ms = self
            .with_progress(|progress| if progress.state == State::Running { progress.lag_ms } else { None });
        lag_ms.map(Duration::from_millis)
    }

    /// When the replica last passed the note of a lagging agent of its class.
    pub(crate) fn lag_note_passed(&self) -> Option<Instant> {
        self.state.status.read().log.lag_note_passed
    }

    /// Notes that this agent has returned the outcome of the command at `position` to a client.
    pub(crate) fn acknowledge(&self, position: Position) {
        self.state.history.write().acknowledge(position);
    }

    /// Whether the log still lacks the status of a command that this agent has just acknowledged.
    pub(crate) fn awaits_history_record(&self) -> bool {
        self.state.history.read().awaits_record()
    }

    /// Whether the outcomes differ from those of a majority of the class, or from the history.
    pub(crate) fn has_wrong_outcomes(&self) -> bool {
        self.state.history.read().is_outvoted() || self.state.status.read().findings.contradiction.is_some()
    }

    /// What the log says about the command that is held, or else blocks the replica.
    pub(crate) fn skip_facts(&self) -> SkipFacts {
        self.state.status.read().checks.skip
    }

    /// The replica's part of what its subscriptions need to know.
    pub(crate) fn subscription_facts(&self) -> AgentFacts {
        let held = self
            .state
            .skips
            .borrow()
            .withheld
            .as_ref()
            .filter(|held| !held.released)
            .map(|held| held.place.position);
        AgentFacts {
            is_inactive: false,
            can_vote: self.state.reached() || self.handover_facts().blocked_at.is_some(),
            is_wrong: self.has_wrong_outcomes(),
            held,
        }
    }

    /// Whether a command at one of these processed positions was delivered, or that is no longer known.
    pub(crate) fn may_have_delivered(&self, positions: Range<Position>) -> bool {
        let is_delivered = |position| self.state.journal.is_in_window(Position(position)).unwrap_or(true);
        positions.start < self.state.status.waiters.watermarks().floor
            || (positions.start.0..positions.end.0).any(is_delivered)
    }

    /// Fingerprints of the responses within the last `window`.
    pub(crate) fn recent_responses(&self, window: Duration) -> Option<Responses> {
        self.state.history.recent.lock().since(Instant::now().checked_sub(window)?)
    }

    /// How long the oldest current command has been in delivery, including retries.
    pub(crate) fn delivering_for(&self) -> Option<Duration> {
        self.state.status.read().delivery.since().map(|since| since.elapsed())
    }

    /// The number of commands in delivery, including those between attempts. A batch counts as one.
    pub(crate) fn commands_in_flight(&self) -> usize {
        let delivery = &self.state.status.read().delivery;
        delivery.lanes.len() + usize::from(delivery.since.is_some())
    }

    /// Tracks a pass-through request until the guard is dropped, so that a busy application is not reported
    /// unhealthy.
    #[must_use]
    pub fn track_pass_through(&self) -> PassThroughGuard {
        self.state.traffic.track()
    }

    /// Why the application's state is unknown or still being rebuilt, regardless of which instance is listening.
    fn unknown_state(&self) -> Option<Trouble> {
        let progress = self.state.status.progress();
        progress.unknown.clone().or_else(|| progress.rebuild.as_ref().map(diagnosis::rebuilding))
    }

    /// The instance that holds exactly the applied commands, without checking that it is still listening. `None` if
    /// nothing has been applied, its state is in doubt, or it was never identified.
    pub(crate) fn recorded_instance(&self) -> Option<InstanceId> {
        let RecordedState { life: instance, begun: None, haunted: false, lost: None } = self.state.recorded()
        else {
            return None;
        };
        instance.filter(|instance| !instance.is_unidentified() && self.unknown_state().is_none())
    }

    /// Whether no command has been applied and none is in doubt, so that every instance has the right state.
    pub(crate) fn accepts_any_instance(&self) -> bool {
        self.state.recorded() == RecordedState::default() && self.unknown_state().is_none()
    }

    pub(crate) fn detector(&self) -> Arc<dyn InstanceDetector> {
        Arc::clone(&self.state.detector)
    }

    /// Checks that the listening instance has a known state. Lists the listening sockets, which costs more than
    /// forwarding a small request.
    ///
    /// # Errors
    /// The problem to return to the client with status 503.
    pub fn application_known(&self) -> Result<(), Trouble> {
        match self.observe_known()? {
            Observation::Nobody => Err(diagnosis::nothing_listens()),
            Observation::Life(_) | Observation::Hidden => Ok(()),
        }
    }

    /// Repeats the check after the application has responded. A closed port is accepted here, because many
    /// servers stop listening before they drain their requests.
    ///
    /// # Errors
    /// The problem to return to the client with status 503.
    pub fn responder_known(&self) -> Result<(), Trouble> {
        if self.accepts_any_instance() { Ok(()) } else { self.observe_known().map(drop) }
    }

    /// Observes the application's port. Fails if the application's state is unknown.
    fn observe_known(&self) -> Result<Observation, Trouble> {
        // Read this first, so that the next check catches a replay that starts in between.
        let recorded = self.state.recorded();
        if let Some(unknown) = self.unknown_state() {
            return Err(unknown);
        }
        let observation = self.state.observe();
        match verdict(&recorded, &observation) {
            // If the instance cannot be identified, the next delivery's connection decides.
            Verdict::Known | Verdict::Hidden(_) => Ok(observation),
            Verdict::New(why) | Verdict::Alive(why) | Verdict::Gone(why) => {
                Err(diagnosis::state_unknown(&why, None))
            }
        }
    }

    /// Whether a delivery is in flight or has just finished, in which case its waiters are about to be
    /// notified.
    #[must_use]
    pub fn is_delivering(&self) -> bool {
        self.state.status.read().delivery.worked_since(Instant::now() - RECORD_LATENCY)
    }

    fn stored_resolution(&self, position: Position, watermarks: Watermarks) -> Result<Resolution, Error> {
        Ok(match self.state.journal.result(position)? {
            Some(result) => resolution(position, result, |of| self.state.journal.result(of))?,
            None if position >= watermarks.kept => Resolution::Passed,
            None => Resolution::Forgotten,
        })
    }
}
