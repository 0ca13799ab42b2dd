//! The replica's shared state, from which it derives the progress that the rest of the sidecar observes.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use decree_wire::document::skips::Skips;
use decree_wire::heartbeat::{CallsFor, Refused, State, Trouble};
use decree_wire::position::{self, Position};
use decree_wire::settings::Settings;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use super::diagnosis;
use super::history::History;
use super::journal::Store;
use super::progress::{ApplicationHealth, Counts, Progress, Tally};
use super::recent::RecentResponses;
use super::replay_rate::ReplayEstimator;
use super::resolution::Resolution;
use super::schema::Checkpoint;
use super::totals::{AppliedTotals, LogTotals};
use super::waiters::{Waiters, Watermarks};
use crate::app::instance::verdict::RecordedState;
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::util::now_ms;

mod comparison;
mod skips;

/// Maximum concurrent journal reads. The blocking thread pool is shared with the Raft log.
const MAX_CONCURRENT_READS: usize = 4;

/// State shared by the apply loop, its handles and the background monitor.
#[derive(Debug)]
pub(super) struct ReplicaState {
    pub(super) store: Store,
    pub(super) ledger: Waiters,
    pub(super) life: Arc<dyn InstanceDetector>,
    /// Limits journal reads from outside the apply loop.
    pub(super) reads: Arc<Semaphore>,
    /// Skipped and held commands.
    skips: watch::Receiver<Skips>,
    progress: watch::Sender<Progress>,
    seen: Mutex<Inner>,
    totals: Mutex<LogTotals>,
    recent: Mutex<RecentResponses>,
    history: Mutex<History>,
    /// Wakes the task that appends history records.
    pub(super) history_changed: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    standing: RecordedState,
    /// Why the application's state is unknown, and the remediation requested.
    unknown: Option<(Trouble, Option<CallsFor>)>,
    /// Progress of the replay into a new application instance.
    pace: Option<ReplayEstimator>,
    /// Progress toward the head recorded at startup.
    catch_up: Option<ReplayEstimator>,
    /// Why the replica halted, and whether the cause halts every agent.
    halted: Option<(Trouble, bool)>,
    /// How the application contradicts the history. The replica counts as halted once it has reached its head.
    contradiction: Option<Trouble>,
    /// Why the log cannot be read.
    waits: Option<Trouble>,
    /// The latest health check result, or `None` before the first.
    health: Option<Result<(), Trouble>>,
    /// What the delivery in flight is waiting for.
    delivery: Option<ApplicationHealth>,
    /// The command being delivered, once it has been refused for longer than `overdueAfter`.
    refused: Option<Refused>,
    /// The commands that the application may have received but that are not all recorded yet.
    delivers: Option<RangeInclusive<Position>>,
    /// The position reached before the application was rebuilt.
    came_to: Option<Position>,
    /// The application is processing a delivery.
    at_work: bool,
    /// When a delivery last started or finished.
    worked: Option<Instant>,
    /// Number of pass-through requests awaiting a response.
    asked: usize,
    /// When the application last responded to a pass-through request or health check.
    answered: Option<Instant>,
    /// Log time of the current or most recent entry.
    log_time: Option<i64>,
    /// When the log's end was last reported.
    heard: Option<Instant>,
    /// When the first attempt at the current command began.
    delivering: Option<Instant>,
    /// The highest protocol level seen in the log's settings.
    level: u32,
}

impl ReplicaState {
    pub(super) fn new(
        store: Store,
        life: Arc<dyn InstanceDetector>,
        standing: RecordedState,
        skips: watch::Receiver<Skips>,
    ) -> Self {
        let seen = Inner { standing, ..Inner::default() };
        let progress = watch::Sender::new(Progress::default());
        let reads = Arc::new(Semaphore::new(MAX_CONCURRENT_READS));
        Self {
            store,
            ledger: Waiters::default(),
            life,
            reads,
            skips,
            progress,
            seen: Mutex::new(seen),
            totals: Mutex::default(),
            recent: Mutex::default(),
            history: Mutex::default(),
            history_changed: Notify::new(),
        }
    }

    pub(super) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    pub(super) fn with_progress<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.progress.borrow())
    }

    pub(super) fn standing(&self) -> RecordedState {
        self.seen().standing.clone()
    }

    pub(super) fn set_standing(&self, standing: RecordedState) {
        self.seen().standing = standing;
    }

    /// Records that the application's state no longer matches the log.
    pub(super) fn invalidate_state(&self, why: String) {
        self.seen().standing.lost = Some(why);
    }

    /// Whether a delivery started without a recorded result.
    pub(super) fn in_doubt(&self) -> bool {
        self.seen().standing.begun.is_some()
    }

    /// Records that `life` responded to a delivery. It holds every applied command, and nothing is in doubt.
    pub(super) fn answered_by(&self, life: &InstanceId) {
        let mut seen = self.seen();
        let RecordedState { life: holds, begun: None, haunted: false, lost: None } = &seen.standing else {
            seen.standing = RecordedState { life: Some(life.clone()), ..RecordedState::default() };
            return;
        };
        if holds.as_ref() != Some(life) {
            seen.standing.life = Some(life.clone());
        }
    }

    /// Restores progress from the previous sidecar process.
    pub(super) fn resume(&self, bookmark: &Checkpoint, reached: bool) {
        self.progress.send_modify(|progress| progress.reached = reached);
        if bookmark.rebuilding {
            self.seen().pace = Some(ReplayEstimator::new(bookmark.next(), Instant::now()));
        }
        self.stands(bookmark, bookmark.next(), false);
    }

    /// Restores the log's incarnation when a rebuild was interrupted before its first checkpoint.
    pub(super) fn followed(&self, incarnation: &position::Incarnation) {
        self.progress.send_modify(|progress| progress.incarnation = Some(incarnation.clone()));
    }

    /// Records the settings in effect at the current position.
    pub(super) fn holds(&self, settings: &Settings, class: &str) {
        let class = settings.classes.get(class);
        self.enter_generation(class.map_or(0, |class| class.digest_generation));
        self.progress.send_modify(|progress| {
            progress.version = settings.version;
            progress.has_rules = class.is_some_and(|class| !class.rules.is_empty());
        });
        self.totals().enabled = settings.enabled_totals().cloned();
        let mut seen = self.seen();
        seen.level = seen.level.max(settings.level());
    }

    pub(super) fn level(&self) -> u32 {
        self.seen().level
    }

    /// Records when the delivery of a command began, or that it is over.
    pub(super) fn set_delivering(&self, since: Option<Instant>) {
        self.seen().delivering = since;
    }

    pub(super) fn delivering_for(&self) -> Option<Duration> {
        self.seen().delivering.map(|since| since.elapsed())
    }

    pub(super) fn totals(&self) -> MutexGuard<'_, LogTotals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_totals(&self, applied: AppliedTotals) {
        self.totals().applied = Arc::new(applied);
    }

    /// Records the position of the log's first entry, which is still to be processed.
    ///
    /// A log that replaces a lost one can start at a very high position. Counting from zero would report a
    /// huge lag and a nearly finished replay.
    pub(super) fn starts_at(&self, first: Position) {
        let mut seen = self.seen();
        seen.pace = seen.pace.map(|_| ReplayEstimator::new(first, Instant::now()));
        self.progress.send_modify(|progress| {
            progress.next = first;
            derive_progress(&mut seen, progress);
        });
    }

    /// Records the log time of the entry about to be processed.
    pub(super) fn begins(&self, log_time: i64) {
        self.seen().log_time = Some(log_time);
    }

    /// Publishes the position of `bookmark`. The log has no entries between it and `next`.
    pub(super) fn stands(&self, bookmark: &Checkpoint, next: Position, chained: bool) {
        self.dealt(bookmark, next, None, chained, Counts::default());
    }

    /// Publishes a processed entry: advances to `bookmark`, wakes waiters with `resolved` and adds `counts`.
    pub(super) fn dealt(
        &self,
        bookmark: &Checkpoint,
        next: Position,
        resolved: Option<(Position, Resolution)>,
        chained: bool,
        counts: Counts,
    ) {
        let reach = Watermarks { next, kept: bookmark.kept.from, floor: bookmark.floor };
        self.ledger.reached(reach, resolved);
        let mut seen = self.seen();
        seen.delivers.take_if(|positions| next > *positions.end());
        self.progress.send_modify(|progress| {
            if progress.incarnation.as_ref() != Some(&bookmark.incarnation) {
                progress.incarnation = Some(bookmark.incarnation.clone());
            }
            let compared = bookmark.chain.compared.as_ref().filter(|_| chained);
            if progress.compared.as_ref() != compared {
                progress.compared = compared.cloned();
            }
            progress.digest = bookmark.position().filter(|_| chained).map(|at| bookmark.chain.at(at));
            progress.position = bookmark.position();
            progress.next = next;
            progress.counts.add(counts);
            derive_progress(&mut seen, progress);
        });
    }

    /// Counts a delivery retry.
    pub(super) fn retries(&self) {
        self.progress.send_modify(|progress| progress.counts.retries += 1);
    }

    pub(super) fn tally(&self, tally: Tally) {
        self.progress.send_modify(|progress| progress.tally = tally);
    }

    /// Records the log's end as reported by the backend.
    pub(super) fn end(&self, end: Position) {
        let mut seen = self.seen();
        seen.heard = Some(Instant::now());
        self.progress.send_if_modified(|progress| {
            // The end can move backward if a broker lost its disk.
            let news = progress.went_to.take().is_some() | set(&mut progress.end, Some(end));
            derive_progress(&mut seen, progress) || news
        });
    }

    /// Marks the log's end as unknown while the log is unavailable, so that the replica does not appear
    /// caught up.
    pub(super) fn unheard(&self) {
        self.progress.send_modify(|progress| {
            progress.went_to = progress.went_to.max(progress.end.take());
        });
        self.tick();
    }

    /// Raises the known end of the log to at least `end`.
    pub(super) fn at_least(&self, end: Position) {
        self.progress.send_if_modified(|progress| {
            let behind = progress.end.is_none_or(|known| known < end);
            if behind {
                progress.end = Some(end);
            }
            behind
        });
    }

    /// When the log's end was last reported.
    pub(super) fn heard(&self) -> Option<Instant> {
        self.seen().heard
    }

    /// The head recorded at startup, once known.
    pub(super) fn known_start_head(&self) -> Option<Position> {
        self.progress.borrow().start_head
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
    pub(super) fn start_head(&self, head: Position) {
        self.progress.send_modify(|progress| {
            progress.start_head = Some(head);
            progress.end = Some(progress.end.map_or(head, |end| end.max(head)));
        });
        self.seen().heard = Some(Instant::now());
        self.tick();
    }

    /// Sets why the log cannot be read, or clears it with `None`.
    pub(super) fn waits(&self, trouble: Option<Trouble>) {
        self.seen().waits = trouble;
        self.tick();
    }

    /// Sets why the application's state is unknown and the remediation requested. `None` means known or being
    /// rebuilt.
    pub(super) fn unknown(&self, unknown: Option<(Trouble, Option<CallsFor>)>) {
        let news = {
            let mut seen = self.seen();
            let news = seen.unknown != unknown;
            seen.unknown.clone_from(&unknown);
            news
        };
        if let Some((trouble, calls_for)) = unknown.filter(|_| news) {
            tracing::warn!(message = trouble.message, ?calls_for, "the application's state is unknown");
        }
        self.tick();
    }

    /// Resets progress to replay the log from its start into a new, empty instance.
    pub(super) fn start_rebuild(&self, tally: Tally) {
        self.clear_comparison();
        *self.history() = History::default();
        let mut seen = self.seen();
        (seen.standing, seen.contradiction) = (RecordedState::default(), None);
        let now = Instant::now();
        let pace = ReplayEstimator::new(Position(0), now);
        seen.pace = Some(pace);
        (seen.unknown, seen.delivery) = (None, None);
        self.ledger.reached(Watermarks::default(), None);
        self.progress.send_modify(|progress| {
            (progress.position, progress.next) = (None, Position(0));
            (progress.digest, progress.compared) = (None, None);
            (progress.start_head, progress.reached) = (None, false);
            // The log's start, and so the number of entries to replay, is not known yet.
            progress.went_to = progress.went_to.max(progress.end.take());
            progress.tally = tally;
            // Set in the same update, so that observers never see the reset without its cause.
            progress.rebuild = Some(pace.at(Position(0), None, now));
        });
        drop(seen);
        self.tick();
    }

    /// Marks the replay as finished because it can get no further.
    pub(super) fn replayed(&self) {
        self.seen().pace = None;
        self.tick();
    }

    /// Why the application's state is unknown or still being rebuilt, regardless of which instance is
    /// listening.
    pub(super) fn not_known(&self) -> Option<Trouble> {
        let progress = self.progress.borrow();
        progress.unknown.clone().or_else(|| progress.rebuild.as_ref().map(diagnosis::rebuilding))
    }

    /// Reports a problem that needs an administrator's judgment but does not halt the replica.
    pub(super) fn suspect(&self, suspicion: Trouble) {
        tracing::error!(
            reason = suspicion.reason,
            message = suspicion.message,
            "the application needs attention"
        );
        self.progress.send_modify(|progress| progress.suspicion = Some(suspicion));
    }

    /// Halts the replica and fails all waiters with `trouble`. `shared` means that every agent halts alike
    /// and that this application's state is still consistent with the log.
    pub(super) fn halt(&self, trouble: Trouble, shared: bool) {
        let before = self.seen().halted.replace((trouble.clone(), shared));
        if before.is_none_or(|(before, _)| before != trouble) {
            tracing::error!(reason = trouble.reason, message = trouble.message, "the replica halted");
        }
        self.ledger.halt(&trouble);
        self.tick();
    }

    /// Clears the halt once its cause is resolved.
    pub(super) fn clear_halt(&self) {
        if self.seen().halted.take().is_some() {
            tracing::info!("the replica resumed");
        }
        self.progress.send_if_modified(|progress| progress.poisoned.take().is_some());
        self.ledger.clear_halt();
        self.tick();
    }

    pub(super) fn health(&self, health: Result<(), Trouble>) {
        if health.is_ok() {
            self.answers();
        }
        self.seen().health = Some(health);
        self.tick();
    }

    /// Records that a delivery started or finished.
    pub(super) fn at_work(&self, at_work: bool) {
        let mut seen = self.seen();
        (seen.at_work, seen.worked) = (at_work, Some(Instant::now()));
        // A delivery has a working connection, so any earlier connection problem is over.
        let over = seen.delivery.take_if(|waits| at_work && matches!(waits, ApplicationHealth::Unwell(_)));
        drop(seen);
        if over.is_some() {
            self.tick();
        }
    }

    /// Whether the application has been processing a delivery at any time since `then`.
    pub(super) fn worked_since(&self, then: Instant) -> bool {
        let seen = self.seen();
        seen.at_work || seen.worked >= Some(then)
    }

    /// Records that a pass-through request started or finished.
    pub(super) fn ask(&self, begins: bool) {
        let mut seen = self.seen();
        seen.asked = if begins { seen.asked + 1 } else { seen.asked.saturating_sub(1) };
    }

    /// Records a response to a pass-through request or health check.
    pub(super) fn answers(&self) {
        self.seen().answered = Some(Instant::now());
    }

    /// Whether the application has responded to other requests since `then`, or is busy with some. It counts
    /// as busy only if its last response is more recent than `overdue`.
    pub(super) fn answered_since(&self, then: Instant, overdue: Duration) -> bool {
        let seen = self.seen();
        let is_busy = seen.asked > 0 && seen.answered.is_some_and(|last| last.elapsed() < overdue);
        is_busy || seen.answered >= Some(then)
    }

    pub(super) fn delivery(&self, waits: Option<ApplicationHealth>) {
        self.delivery_refused(waits, None);
    }

    /// Like [`Self::delivery`], and also reports a command that may now be skipped.
    pub(super) fn delivery_refused(&self, waits: Option<ApplicationHealth>, refused: Option<Refused>) {
        let mut seen = self.seen();
        let changed = set(&mut seen.delivery, waits) | set(&mut seen.refused, refused);
        drop(seen);
        if changed {
            self.tick();
        }
    }

    /// Recomputes the derived and time-dependent fields of the progress.
    pub(super) fn tick(&self) {
        let mut seen = self.seen();
        self.progress.send_if_modified(|progress| derive_progress(&mut seen, progress));
    }

    fn seen(&self) -> MutexGuard<'_, Inner> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Derives `progress` from `seen` and the clock. Returns whether anything changed.
fn derive_progress(seen: &mut Inner, progress: &mut Progress) -> bool {
    let now = Instant::now();
    let mut news = set(&mut progress.application, application(seen));
    // An unhealthy application would refuse any command.
    let is_refusing = matches!(progress.application, ApplicationHealth::Refusing(_));
    news |= set(&mut progress.refused, seen.refused.filter(|_| is_refusing));
    news |= set(&mut progress.lag, progress.end.map(|end| end.0.saturating_sub(progress.next.0)));
    let lag_ms = match (progress.end, seen.log_time) {
        (Some(_), _) if progress.caught_up() => Some(0),
        (Some(_), Some(log_time)) => Some(now_ms().saturating_sub(log_time).max(0).unsigned_abs()),
        (None, _) | (_, None) => None,
    };
    news |= set(&mut progress.lag_ms, lag_ms);
    if let Some(head) = progress.start_head {
        news |= set(&mut progress.reached, progress.next >= head);
    }
    if progress.reached {
        seen.pace = None;
    }
    let remaining_ms = remaining_ms(seen, progress, now);
    news |= set(&mut progress.remaining_ms, remaining_ms);
    let (unknown, calls_for) = match &seen.unknown {
        Some((trouble, calls_for)) => (Some(trouble.clone()), *calls_for),
        None => (None, None),
    };
    news |= set(&mut progress.unknown, unknown);
    news |= set(&mut progress.calls_for, calls_for);
    let begun = seen.standing.begun.as_ref().filter(|_| seen.unknown.is_some());
    news |= set(&mut progress.in_doubt, begun.map(|begun| begun.position));
    let rebuild = match (&seen.pace, &seen.unknown) {
        (Some(pace), None) => Some(pace.at(progress.next, progress.start_head, now)),
        (None, _) | (_, Some(_)) => None,
    };
    news |= set(&mut progress.rebuild, rebuild);
    let state = state(seen, progress);
    news |= set(&mut progress.state, state);
    news |= set(
        &mut progress.shared,
        seen.halted.as_ref().is_some_and(|(_, shared)| *shared) && seen.contradiction.is_none(),
    );
    let trouble = trouble(seen, progress);
    news | set(&mut progress.trouble, trouble)
}

/// Estimated time to reach the head recorded at startup.
fn remaining_ms(seen: &mut Inner, progress: &Progress, now: Instant) -> Option<u64> {
    let head = progress.start_head.filter(|_| !progress.reached);
    let begun = seen.catch_up.map(|pace| pace.since_first(progress.next, now));
    seen.catch_up = head.map(|_| begun.unwrap_or_else(|| ReplayEstimator::new(progress.next, now)));
    seen.catch_up?.at(progress.next, head, now).remaining_ms
}

/// Assigns `value` and returns whether it differs from the old one.
fn set<T: PartialEq>(slot: &mut T, value: T) -> bool {
    let news = *slot != value;
    *slot = value;
    news
}

fn state(seen: &Inner, progress: &Progress) -> State {
    if seen.halted.is_some() || seen.contradiction.is_some() && progress.reached {
        State::Halted
    } else if seen.unknown.is_some() || seen.pace.is_some() {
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
fn trouble(seen: &Inner, progress: &Progress) -> Option<Trouble> {
    let unknown = seen.unknown.as_ref().map(|(trouble, _)| trouble);
    let halted = seen.halted.as_ref().map(|(trouble, _)| trouble);
    let contradiction = seen.contradiction.as_ref().filter(|_| progress.reached);
    let told = halted.or(unknown).or(contradiction).or(seen.waits.as_ref());
    told.cloned().or_else(|| progress.rebuild.as_ref().map(diagnosis::rebuilding))
}

fn application(seen: &Inner) -> ApplicationHealth {
    match (&seen.delivery, &seen.health) {
        (Some(ApplicationHealth::Overdue(overdue)), Some(Err(unwell))) => {
            ApplicationHealth::Unwell(diagnosis::overdue_and_unwell(overdue, unwell))
        }
        (_, Some(Err(trouble))) => ApplicationHealth::Unwell(trouble.clone()),
        (Some(waits), _) => waits.clone(),
        (None, Some(Ok(()))) => ApplicationHealth::Healthy,
        (None, None) => ApplicationHealth::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::instance::scripted::ScriptedDetector;

    fn told() -> watch::Receiver<Skips> {
        watch::channel(Skips::default()).1
    }

    #[tokio::test]
    async fn how_far_the_log_went_is_known_while_it_is_away() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let board =
            ReplicaState::new(store, Arc::new(ScriptedDetector::new(1)), RecordedState::default(), told());
        board.end(Position(300));
        board.unheard();
        board.at_least(Position(5)); // this agent's own position
        board.unheard();
        let progress = board.progress.borrow().clone();
        assert_eq!((progress.end, progress.went_to), (None, Some(Position(300))));
        board.end(Position(250));
        assert_eq!(board.progress.borrow().went_to, None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_catch_up_has_a_pace_from_its_first_entry_on_and_is_no_rebuild() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let board =
            ReplicaState::new(store, Arc::new(ScriptedDetector::new(1)), RecordedState::default(), told());
        board.start_head(Position(300));
        tokio::time::advance(Duration::from_secs(60)).await;
        board.tick();
        tokio::time::advance(Duration::from_secs(10)).await;
        let bookmark = Checkpoint::new(position::Incarnation("i".into()));
        let at = |next| {
            board.stands(&bookmark, Position(next), false);
            let progress = board.progress.borrow().clone();
            (progress.state, progress.remaining_ms, progress.rebuild)
        };
        assert_eq!(at(100), (State::CatchingUp, Some(20_000), None));
        assert_eq!(at(300), (State::Running, None, None));
    }

    #[tokio::test(start_paused = true)]
    async fn lag_and_pace_are_counted_from_where_the_log_begins() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
        let board =
            ReplicaState::new(store, Arc::new(ScriptedDetector::new(1)), RecordedState::default(), told());
        board.start_rebuild(Tally::default());
        let at = |index: u64| Position((1 << 40) + index);
        board.starts_at(at(0));
        board.start_head(at(300));
        assert_eq!(board.progress.borrow().lag, Some(300));
        tokio::time::advance(Duration::from_secs(10)).await;
        board.stands(&Checkpoint::new(position::Incarnation("i".into())), at(100), false);
        let progress = board.progress.borrow().clone();
        let rebuild = progress.rebuild.and_then(|rebuild| rebuild.remaining_ms);
        assert_eq!((progress.remaining_ms, rebuild), (Some(20_000), Some(20_000)));
    }
}
