//! The replica's shared state, from which it derives the progress that the rest of the sidecar observes.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::snapshot::manifest::Lineage;
use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::{CallsFor, Refused, State, Trouble};
use decree_wire::origin::Origin;
use decree_wire::position::{self, Position};
use decree_wire::probe::Restart;
use decree_wire::settings::RECLAIM_LEVEL;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use super::core::decision::ActiveSettings;
use super::core::schedules::ActiveSchedules;
use super::core::totals::{AppliedTotals, LogTotals};
use super::diagnosis;
use super::history::History;
use super::journal::Journal;
use super::progress::{ApplicationHealth, Counts, Progress, Tally};
use super::recent::RecentResponses;
use super::replay_rate::ReplayEstimator;
use super::resolution::Resolution;
use super::schema::Checkpoint;
use super::waiters::{Waiters, Watermarks};
use crate::app::instance::verdict::{Observation, RecordedState, Recovery, plan_recovery, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::util::now_ms;

mod comparison;
mod skips;

/// Maximum concurrent journal reads. The blocking thread pool is shared with the Raft log.
const MAX_CONCURRENT_READS: usize = 4;

/// State shared by the apply loop, its handles and the background monitor.
#[derive(Debug)]
pub(super) struct ReplicaState {
    pub(super) journal: Journal,
    pub(super) waiters: Waiters,
    pub(super) detector: Arc<dyn InstanceDetector>,
    /// Limits journal reads from outside the apply loop.
    pub(super) reads: Arc<Semaphore>,
    /// Skipped and held commands.
    skips: watch::Receiver<Skips>,
    progress: watch::Sender<Progress>,
    inner: Mutex<Inner>,
    totals: Mutex<LogTotals>,
    pub(super) schedules: watch::Sender<Arc<ActiveSchedules>>,
    recent: Mutex<RecentResponses>,
    history: Mutex<History>,
    /// Wakes the task that appends history records.
    pub(super) history_changed: Notify,
    /// When the replica last passed the note of a lagging agent of its class.
    pub(super) lag_note_passed: Mutex<Option<Instant>>,
}

#[derive(Debug, Default)]
struct Inner {
    recorded: RecordedState,
    /// Why the application's state is unknown, and the remediation requested.
    unknown: Option<(Trouble, Option<CallsFor>)>,
    /// Progress of the replay into a new application instance.
    replay: Option<ReplayEstimator>,
    /// Progress toward the head recorded at startup.
    catch_up: Option<ReplayEstimator>,
    /// Why the replica halted, and whether the cause halts every agent.
    halted: Option<(Trouble, bool)>,
    /// How the application contradicts the history. The replica counts as halted once it has reached its head.
    contradiction: Option<Trouble>,
    /// Why the log cannot be read.
    waiting: Option<Trouble>,
    /// The latest health check result, or `None` before the first.
    health: Option<Result<(), Trouble>>,
    /// What the delivery in flight is waiting for.
    delivery: Option<ApplicationHealth>,
    /// The command being delivered, once it has been refused for longer than `overdueAfter`.
    refused: Option<Refused>,
    /// The commands that the application may have received but that are not all recorded yet.
    in_flight: Option<RangeInclusive<Position>>,
    /// The position of the snapshot that is being restored.
    restoring: Option<Position>,
    /// The position reached before the application was rebuilt.
    earlier_position: Option<Position>,
    /// The application is processing a delivery.
    is_working: bool,
    /// When a delivery last started or finished.
    worked: Option<Instant>,
    /// Number of pass-through requests awaiting a response.
    pass_through: usize,
    /// When the application last responded to a pass-through request or health check.
    responded: Option<Instant>,
    /// Log time of the current or most recent entry.
    log_time: Option<i64>,
    /// When the log's end was last reported.
    end_reported_at: Option<Instant>,
    /// When the first attempt at the current command began.
    delivering: Option<Instant>,
    /// The log's epochs, once it has been verified.
    lineage: Option<Lineage>,
    /// Where the log's earlier entries were imported from.
    origin: Option<Origin>,
    is_read_only: bool,
    /// The highest protocol level seen in the log's settings.
    level: u32,
}

impl ReplicaState {
    pub(super) fn new(
        journal: Journal,
        detector: Arc<dyn InstanceDetector>,
        recorded: RecordedState,
        skips: watch::Receiver<Skips>,
    ) -> Self {
        let inner = Inner { recorded, ..Inner::default() };
        let progress = watch::Sender::new(Progress::default());
        let reads = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
        Self {
            journal,
            waiters: Waiters::default(),
            detector,
            reads,
            skips,
            progress,
            inner: Mutex::new(inner),
            totals: Mutex::default(),
            schedules: watch::Sender::default(),
            recent: Mutex::default(),
            history: Mutex::default(),
            history_changed: Notify::new(),
            lag_note_passed: Mutex::default(),
        }
    }

    pub(super) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(super) fn with_progress<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.progress.borrow())
    }

    pub(super) fn recorded(&self) -> RecordedState {
        self.inner().recorded.clone()
    }

    pub(super) fn set_recorded(&self, recorded: RecordedState) {
        self.inner().recorded = recorded;
    }

    /// Records that the application's state no longer matches the log.
    pub(super) fn invalidate_state(&self, why: String) {
        self.inner().recorded.lost = Some(why);
    }

    /// Whether a delivery started without a recorded result.
    pub(super) fn in_doubt(&self) -> bool {
        self.inner().recorded.begun.is_some()
    }

    /// Records that `instance` responded to a delivery. It holds every applied command, and nothing is in doubt.
    pub(super) fn set_instance(&self, instance: &InstanceId) {
        let recorded = &mut self.inner().recorded;
        (recorded.begun, recorded.haunted, recorded.lost) = (None, false, None);
        if recorded.life.as_ref() != Some(instance) {
            recorded.life = Some(instance.clone());
        }
    }

    /// Which instance is listening now.
    pub(super) fn observe(&self) -> Observation {
        Observation::from_result(self.detector.current())
    }

    /// Whether the listening instance is the one that holds the applied commands.
    pub(super) fn is_instance_known(&self, restart: Restart) -> bool {
        let (recorded, observation) = (self.recorded(), self.observe());
        // An open connection still leads to the same instance. If it is lost, the reconnect decides.
        let is_undecided =
            observation == Observation::Hidden && recorded.begun.is_none() && !recorded.haunted;
        is_undecided || plan_recovery(verdict(&recorded, &observation), restart) == Recovery::GoOn
    }

    /// Restores progress from the previous sidecar process.
    pub(super) fn resume(&self, checkpoint: &Checkpoint, reached: bool) {
        self.progress.send_modify(|progress| progress.reached = reached);
        if checkpoint.rebuilding {
            self.inner().replay = Some(ReplayEstimator::new(checkpoint.next(), Instant::now()));
        }
        self.publish_position(checkpoint, checkpoint.next(), false);
    }

    /// Restores the log's incarnation when a rebuild was interrupted before its first checkpoint.
    pub(super) fn set_incarnation(&self, incarnation: &position::Incarnation) {
        self.progress.send_modify(|progress| progress.incarnation = Some(incarnation.clone()));
    }

    /// Records the settings in effect at the current position.
    pub(super) fn publish_settings(&self, ActiveSettings { log: settings, class }: &ActiveSettings) {
        self.enter_generation(class.digest_generation);
        self.progress.send_modify(|progress| {
            (progress.version, progress.has_rules) = (settings.version, !class.rules.is_empty());
        });
        self.totals().enabled = settings.enabled_totals().cloned();
        self.totals().reclaims = settings.level() >= RECLAIM_LEVEL;
        let mut inner = self.inner();
        inner.level = inner.level.max(settings.level());
        (inner.origin, inner.is_read_only) = (settings.origin().cloned(), settings.is_read_only());
    }

    pub(super) fn set_lineage(&self, lineage: Lineage) {
        self.inner().lineage = Some(lineage);
    }

    pub(super) fn with_origin<T>(&self, read: impl FnOnce(&Origin) -> T) -> Option<T> {
        self.inner().origin.as_ref().map(read)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.inner().is_read_only
    }

    pub(super) fn level(&self) -> u32 {
        self.inner().level
    }

    /// Records when the delivery of a command began, or that it is over.
    pub(super) fn set_delivering(&self, since: Option<Instant>) {
        self.inner().delivering = since;
    }

    pub(super) fn delivering_for(&self) -> Option<Duration> {
        self.inner().delivering.map(|since| since.elapsed())
    }

    pub(super) fn totals(&self) -> MutexGuard<'_, LogTotals> {
        self.totals.lock()
    }

    pub(super) fn set_totals(&self, applied: Arc<AppliedTotals>) {
        self.totals().applied = applied;
    }

    /// Records the position of the log's first entry, which is still to be processed.
    ///
    /// A log that replaces a lost one can start at a very high position. Counting from zero would report a
    /// huge lag and a nearly finished replay.
    pub(super) fn set_first_position(&self, first: Position) {
        let mut inner = self.inner();
        inner.replay = inner.replay.map(|_| ReplayEstimator::new(first, Instant::now()));
        self.progress.send_modify(|progress| {
            progress.next = first;
            derive_progress(&mut inner, progress);
        });
    }

    /// Records the log time of the entry about to be processed.
    pub(super) fn set_log_time(&self, log_time: i64) {
        self.inner().log_time = Some(log_time);
    }

    /// Publishes the position of `checkpoint`. The log has no entries between it and `next`.
    pub(super) fn publish_position(&self, checkpoint: &Checkpoint, next: Position, has_digest: bool) {
        self.publish_results(checkpoint, next, Vec::new(), has_digest, Counts::default());
    }

    /// Publishes processed entries: advances to `checkpoint`, wakes waiters with `resolved` and adds `counts`.
    pub(super) fn publish_results(
        &self,
        checkpoint: &Checkpoint,
        next: Position,
        resolved: Vec<(Position, Resolution)>,
        has_digest: bool,
        counts: Counts,
    ) {
        let watermarks = Watermarks { next, kept: checkpoint.kept.from, floor: checkpoint.floor };
        self.waiters.advance(watermarks, resolved);
        let mut inner = self.inner();
        inner.in_flight.take_if(|positions| next > *positions.end());
        self.progress.send_modify(|progress| {
            if progress.incarnation.as_ref() != Some(&checkpoint.incarnation) {
                progress.incarnation = Some(checkpoint.incarnation.clone());
            }
            let compared = checkpoint.chain.compared.as_ref().filter(|_| has_digest);
            if progress.compared.as_ref() != compared {
                progress.compared = compared.cloned();
            }
            progress.digest = checkpoint.position().filter(|_| has_digest).map(|at| checkpoint.chain.at(at));
            progress.position = checkpoint.position();
            progress.next = next;
            progress.counts.add(counts);
            derive_progress(&mut inner, progress);
        });
    }

    /// Counts a delivery retry.
    pub(super) fn count_retry(&self) {
        self.progress.send_modify(|progress| progress.counts.retries += 1);
    }

    pub(super) fn set_tally(&self, tally: Tally) {
        self.progress.send_modify(|progress| progress.tally = tally);
    }

    /// Records the log's end as reported by the backend.
    pub(super) fn set_end(&self, end: Position) {
        let mut inner = self.inner();
        inner.end_reported_at = Some(Instant::now());
        self.progress.send_if_modified(|progress| {
            // The end can move backward if a broker lost its disk.
            let changed = progress.went_to.take().is_some() | set(&mut progress.end, Some(end));
            derive_progress(&mut inner, progress) || changed
        });
    }

    /// Marks the log's end as unknown while the log is unavailable, so that the replica does not appear
    /// caught up.
    pub(super) fn clear_end(&self) {
        self.progress.send_modify(|progress| {
            progress.went_to = progress.went_to.max(progress.end.take());
        });
        self.refresh();
    }

    /// Raises the known end of the log to at least `set_end`.
    pub(super) fn raise_end(&self, end: Position) {
        self.progress.send_if_modified(|progress| {
            let behind = progress.end.is_none_or(|known| known < end);
            if behind {
                progress.end = Some(end);
            }
            behind
        });
    }

    /// When the log's end was last reported.
    pub(super) fn end_reported_at(&self) -> Option<Instant> {
        self.inner().end_reported_at
    }

    /// The head recorded at startup, once known.
    pub(super) fn start_head(&self) -> Option<Position> {
        self.progress.borrow().start_head
    }

    /// Whether the entry at `position` was ordered after this replica started.
    pub(super) fn is_live(&self, position: Position) -> bool {
        self.start_head().is_some_and(|head| position >= head)
    }

    /// The next position to process.
    pub(super) fn next(&self) -> Position {
        self.progress.borrow().next
    }

    /// Whether the replica has reached the head recorded at startup.
    pub(super) fn reached(&self) -> bool {
        self.progress.borrow().reached
    }

    /// Records the head at startup.
    pub(super) fn set_start_head(&self, head: Position) {
        self.progress.send_modify(|progress| {
            progress.start_head = Some(head);
            progress.end = Some(progress.end.map_or(head, |end| end.max(head)));
        });
        self.inner().end_reported_at = Some(Instant::now());
        self.refresh();
    }

    /// Sets why the log cannot be read, or clears it with `None`.
    pub(super) fn set_waiting(&self, trouble: Option<Trouble>) {
        self.inner().waiting = trouble;
        self.refresh();
    }

    /// Sets why the application's state is unknown and the remediation requested. `None` means known or being
    /// rebuilt.
    pub(super) fn set_unknown(&self, unknown: Option<(Trouble, Option<CallsFor>)>) {
        let changed = {
            let mut inner = self.inner();
            let changed = inner.unknown != unknown;
            inner.unknown.clone_from(&unknown);
            changed
        };
        if let Some((trouble, calls_for)) = unknown.filter(|_| changed) {
            tracing::warn!(message = trouble.message, ?calls_for, "the application's state is unknown");
        }
        self.refresh();
    }

    /// Resets progress to replay the log from its start into a new, empty instance.
    pub(super) fn start_rebuild(&self, tally: Tally) {
        self.clear_comparison();
        *self.history() = History::default();
        let mut inner = self.inner();
        (inner.recorded, inner.contradiction) = (RecordedState::default(), None);
        let now = Instant::now();
        let replay = ReplayEstimator::new(Position(0), now);
        inner.replay = Some(replay);
        (inner.unknown, inner.delivery) = (None, None);
        self.waiters.advance(Watermarks::default(), Vec::new());
        self.progress.send_modify(|progress| {
            (progress.position, progress.next) = (None, Position(0));
            (progress.digest, progress.compared) = (None, None);
            (progress.start_head, progress.reached) = (None, false);
            // The log's start, and so the number of entries to replay, is not known yet.
            progress.went_to = progress.went_to.max(progress.end.take());
            progress.tally = tally;
            // Set in the same update, so that observers never see the reset without its cause.
            progress.rebuild = Some(replay.at(Position(0), None, now));
        });
        drop(inner);
        self.refresh();
    }

    /// Marks the replay as finished because it can get no further.
    pub(super) fn end_replay(&self) {
        self.inner().replay = None;
        self.refresh();
    }

    /// Why the application's state is unknown or still being rebuilt, regardless of which instance is
    /// listening.
    pub(super) fn unknown_state(&self) -> Option<Trouble> {
        let progress = self.progress.borrow();
        progress.unknown.clone().or_else(|| progress.rebuild.as_ref().map(diagnosis::rebuilding))
    }

    /// Reports a problem that needs an administrator's judgment but does not halt the replica. The first one stays,
    /// because later ones tend to follow from it.
    pub(super) fn report_suspicion(&self, suspicion: Trouble) {
        tracing::error!(
            reason = suspicion.reason,
            message = suspicion.message,
            "the application needs attention"
        );
        self.progress.send_modify(|progress| _ = progress.suspicion.get_or_insert(suspicion));
    }

    /// Halts the replica and fails all waiters with `trouble`. `shared` means that every agent halts alike
    /// and that this application's state is still consistent with the log.
    pub(super) fn halt(&self, trouble: Trouble, shared: bool) {
        let before = self.inner().halted.replace((trouble.clone(), shared));
        if before.is_none_or(|(before, _)| before != trouble) {
            tracing::error!(reason = trouble.reason, message = trouble.message, "the replica halted");
        }
        self.waiters.halt(&trouble);
        self.refresh();
    }

    /// Clears the halt once its cause is resolved.
    pub(super) fn clear_halt(&self) {
        if self.inner().halted.take().is_some() {
            tracing::info!("the replica resumed");
        }
        self.progress.send_if_modified(|progress| progress.poisoned.take().is_some());
        self.waiters.clear_halt();
        self.refresh();
    }

    pub(super) fn set_health(&self, health: Result<(), Trouble>) {
        if health.is_ok() {
            self.record_response();
        }
        self.inner().health = Some(health);
        self.refresh();
    }

    /// Records that a delivery started or finished.
    pub(super) fn set_working(&self, is_working: bool) {
        let mut inner = self.inner();
        (inner.is_working, inner.worked) = (is_working, Some(Instant::now()));
        // A delivery has a working connection, so any earlier connection problem is over.
        let resolved =
            inner.delivery.take_if(|waiting| is_working && matches!(waiting, ApplicationHealth::Unwell(_)));
        drop(inner);
        if resolved.is_some() {
            self.refresh();
        }
    }

    /// Whether the application has been processing a delivery at any time since `then`.
    pub(super) fn worked_since(&self, then: Instant) -> bool {
        let inner = self.inner();
        inner.is_working || inner.worked >= Some(then)
    }

    /// Records that a pass-through request started or finished.
    pub(super) fn count_pass_through(&self, started: bool) {
        let mut inner = self.inner();
        inner.pass_through =
            if started { inner.pass_through + 1 } else { inner.pass_through.saturating_sub(1) };
    }

    /// Records a response to a pass-through request or health check.
    pub(super) fn record_response(&self) {
        self.inner().responded = Some(Instant::now());
    }

    /// Whether the application has responded to other requests since `then`, or is busy with some. It counts
    /// as busy only if its last response is more recent than `overdue`.
    pub(super) fn responded_since(&self, then: Instant, overdue: Duration) -> bool {
        let inner = self.inner();
        let is_busy = inner.pass_through > 0 && inner.responded.is_some_and(|last| last.elapsed() < overdue);
        is_busy || inner.responded >= Some(then)
    }

    pub(super) fn set_delivery_problem(&self, waiting: Option<ApplicationHealth>) {
        self.set_delivery_problem_and_refusal(waiting, None);
    }

    /// Like [`Self::set_delivery_problem`], and also reports a command that may now be skipped.
    pub(super) fn set_delivery_problem_and_refusal(
        &self,
        waiting: Option<ApplicationHealth>,
        refused: Option<Refused>,
    ) {
        let mut inner = self.inner();
        let changed = set(&mut inner.delivery, waiting) | set(&mut inner.refused, refused);
        drop(inner);
        if changed {
            self.refresh();
        }
    }

    /// Recomputes the derived and time-dependent fields of the progress.
    pub(super) fn refresh(&self) {
        let mut inner = self.inner();
        self.progress.send_if_modified(|progress| derive_progress(&mut inner, progress));
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// Derives `progress` from `inner` and the clock. Returns whether anything changed.
fn derive_progress(inner: &mut Inner, progress: &mut Progress) -> bool {
    let now = Instant::now();
    let mut changed = set(&mut progress.application, application(inner));
    // An unhealthy application would refuse any command.
    let is_refusing = matches!(progress.application, ApplicationHealth::Refusing(_));
    changed |= set(&mut progress.refused, inner.refused.filter(|_| is_refusing));
    changed |= set(&mut progress.lag, progress.end.map(|end| end.0.saturating_sub(progress.next.0)));
    let lag_ms = match (progress.end, inner.log_time) {
        (Some(_), _) if progress.caught_up() => Some(0),
        (Some(_), Some(log_time)) => Some(now_ms().saturating_sub(log_time).max(0).unsigned_abs()),
        (None, _) | (_, None) => None,
    };
    changed |= set(&mut progress.lag_ms, lag_ms);
    if let Some(head) = progress.start_head {
        changed |= set(&mut progress.reached, progress.next >= head);
    }
    if progress.reached {
        inner.replay = None;
    }
    let remaining_ms = remaining_ms(inner, progress, now);
    changed |= set(&mut progress.remaining_ms, remaining_ms);
    let (unknown, calls_for) = match &inner.unknown {
        Some((trouble, calls_for)) => (Some(trouble.clone()), *calls_for),
        None => (None, None),
    };
    changed |= set(&mut progress.unknown, unknown);
    changed |= set(&mut progress.calls_for, calls_for);
    let estimator = inner.recorded.begun.as_ref().filter(|_| inner.unknown.is_some());
    changed |= set(&mut progress.in_doubt, estimator.map(|estimator| estimator.position));
    let rebuild = match (&inner.replay, &inner.unknown) {
        (Some(replay), None) => Some(replay.at(progress.next, progress.start_head, now)),
        (None, _) | (_, Some(_)) => None,
    };
    changed |= set(&mut progress.rebuild, rebuild);
    let state = state(inner, progress);
    changed |= set(&mut progress.state, state);
    changed |= set(
        &mut progress.shared,
        inner.halted.as_ref().is_some_and(|(_, shared)| *shared) && inner.contradiction.is_none(),
    );
    let trouble = trouble(inner, progress);
    changed | set(&mut progress.trouble, trouble)
}

/// Estimated time to reach the head recorded at startup.
fn remaining_ms(inner: &mut Inner, progress: &Progress, now: Instant) -> Option<u64> {
    let head = progress.start_head.filter(|_| !progress.reached);
    let estimator = inner.catch_up.map(|replay| replay.since_first(progress.next, now));
    inner.catch_up = head.map(|_| estimator.unwrap_or_else(|| ReplayEstimator::new(progress.next, now)));
    inner.catch_up?.at(progress.next, head, now).remaining_ms
}

/// Assigns `value` and returns whether it differs from the old one.
fn set<T: PartialEq>(slot: &mut T, value: T) -> bool {
    let changed = *slot != value;
    *slot = value;
    changed
}

fn state(inner: &Inner, progress: &Progress) -> State {
    if inner.halted.is_some() || inner.contradiction.is_some() && progress.reached {
        State::Halted
    } else if inner.unknown.is_some() || inner.replay.is_some() {
        State::Rebuilding
    } else if progress.start_head.is_none() {
        State::Waiting
    } else if progress.reached {
        State::Running
    } else {
        State::CatchingUp
    }
}

/// Picks the most fundamental of the current problems.
fn trouble(inner: &Inner, progress: &Progress) -> Option<Trouble> {
    let unknown = inner.unknown.as_ref().map(|(trouble, _)| trouble);
    let halted = inner.halted.as_ref().map(|(trouble, _)| trouble);
    let contradiction = inner.contradiction.as_ref().filter(|_| progress.reached);
    let reported = halted.or(unknown).or(contradiction).or(inner.waiting.as_ref());
    reported.cloned().or_else(|| progress.rebuild.as_ref().map(diagnosis::rebuilding))
}

fn application(inner: &Inner) -> ApplicationHealth {
    match (&inner.delivery, &inner.health) {
        (Some(ApplicationHealth::Overdue(overdue)), Some(Err(unhealthy))) => {
            ApplicationHealth::Unwell(diagnosis::overdue_and_unhealthy(overdue, unhealthy))
        }
        (_, Some(Err(trouble))) => ApplicationHealth::Unwell(trouble.clone()),
        (Some(waiting), _) => waiting.clone(),
        (None, Some(Ok(()))) => ApplicationHealth::Healthy,
        (None, None) => ApplicationHealth::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::instance::scripted::ScriptedDetector;

    fn no_skips() -> watch::Receiver<Skips> {
        watch::channel(Skips::default()).1
    }

    #[tokio::test]
    async fn the_last_known_end_is_kept_while_the_log_is_unavailable() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let state = ReplicaState::new(
            journal,
            Arc::new(ScriptedDetector::new(1)),
            RecordedState::default(),
            no_skips(),
        );
        state.set_end(Position(300));
        state.clear_end();
        state.raise_end(Position(5)); // this agent's own position
        state.clear_end();
        let progress = state.progress.borrow().clone();
        assert_eq!((progress.end, progress.went_to), (None, Some(Position(300))));
        state.set_end(Position(250));
        assert_eq!(state.progress.borrow().went_to, None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_catch_up_is_estimated_from_its_first_entry_and_is_not_a_rebuild() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let state = ReplicaState::new(
            journal,
            Arc::new(ScriptedDetector::new(1)),
            RecordedState::default(),
            no_skips(),
        );
        state.set_start_head(Position(300));
        tokio::time::advance(Duration::from_secs(60)).await;
        state.refresh();
        tokio::time::advance(Duration::from_secs(10)).await;
        let checkpoint = Checkpoint::new(position::Incarnation("i".into()));
        let at = |next| {
            state.publish_position(&checkpoint, Position(next), false);
            let progress = state.progress.borrow().clone();
            (progress.state, progress.remaining_ms, progress.rebuild)
        };
        assert_eq!(at(100), (State::CatchingUp, Some(20_000), None));
        assert_eq!(at(300), (State::Running, None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn lag_and_replay_rate_count_from_the_first_position_of_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let state = ReplicaState::new(
            journal,
            Arc::new(ScriptedDetector::new(1)),
            RecordedState::default(),
            no_skips(),
        );
        state.start_rebuild(Tally::default());
        let at = |index: u64| Position((1 << 40) + index);
        state.set_first_position(at(0));
        state.set_start_head(at(300));
        assert_eq!(state.progress.borrow().lag, Some(300));
        tokio::time::advance(Duration::from_secs(10)).await;
        state.publish_position(&Checkpoint::new(position::Incarnation("i".into())), at(100), false);
        let progress = state.progress.borrow().clone();
        let rebuild = progress.rebuild.and_then(|rebuild| rebuild.remaining_ms);
        assert_eq!((progress.remaining_ms, rebuild), (Some(20_000), Some(20_000)));
    }
}
