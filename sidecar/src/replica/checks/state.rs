//! Hashes the application's state between two entries, for `app.stateCheck`.
//!
//! Agents must check at the same positions, without a log entry that tells them to. Under load, they check wherever log time
//! crosses a multiple of the interval. Idle agents are all at the log's end, and check once per interval. Reading a
//! volume can take seconds, so under load that is left to the snapshots.
//!
//! From protocol level 21, commands resume once the state is copied, and a background job hashes the copy. There is at most
//! one such job. Its result counts only for the instance, the position and the settings at which the copy was made.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::file_state;
use decree_wire::heartbeat::reason;
use decree_wire::hook::Capability;
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use tokio::time::Instant;

use super::check::{Check, Checked, Earlier, Occasion, Transition};
use super::file_checker::FileChecker;
use super::recorded::RecordedHash;
use super::server_header;
use super::state_checker::{Ignored, StateChecker};
use super::warnings::StateWarnings;
use crate::app::instance::InstanceId;
use crate::protocol::note::{Content, Note};
use crate::protocol::pacing::{Activity, Cost};
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::ActiveSettings;
use crate::replica::diagnosis;
use crate::replica::dispute::doubts::{Change, Doubts};
use crate::replica::journal::{Error, FindingStore};
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::schema::ApplyResult;
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;
use crate::snapshot::files::Scope;
use crate::snapshot::kept::Frozen;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::volume::content::Fingerprints;
use crate::util::background::{Finished, Job};

/// After reading a volume, an idle agent pauses this many times as long, so that few commands wait for a check.
const FILE_PAUSE_FACTOR: u32 = 100;
const CONTINUOUS_PAUSE_FACTOR: u32 = 2;
/// How fast a cloud's disk is read, in bytes per millisecond.
const ASSUMED_READ_RATE: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct StateChecks {
    findings: Writer<Findings>,
    pub(crate) warnings: StateWarnings,
    checker: Option<StateChecker>,
    last_check: Option<Instant>,
    /// The cost of that check.
    cost: Cost,
    /// The replica's position at the previous poll.
    polled_at: Option<Position>,
    /// The results so far, until a delivery may have changed the state.
    expected: Option<Expected>,
    /// The state that the log has recorded here, for just as long.
    recorded: Option<RecordedHash>,
    /// No check has been compared with that yet.
    is_replay_unchecked: bool,
    /// The instance has received a command from the log.
    has_commands: bool,
    /// The path of the last successful check.
    served_path: Option<String>,
    ignored: Ignored,
    /// The paths that snapshots of a volume lack.
    excluded: Vec<String>,
    /// The log's protocol level.
    level: u32,
    /// The check whose result is outstanding, unless that no longer counts.
    open: Option<OpenCheck>,
    late: Option<LateCheck>,
}

#[derive(Debug)]
struct Expected {
    instance: InstanceId,
    path: String,
    earlier: Earlier,
}

#[derive(Debug)]
struct OpenCheck {
    occasion: Occasion,
    recorded: Option<RecordedHash>,
    instance: InstanceId,
    /// Where to publish the result.
    position: Position,
    /// The instance has received no command since its state was copied.
    is_current: bool,
}

/// The background work of a check or a round.
#[derive(Debug)]
pub(super) struct LateCheck {
    pub(super) job: Job<Option<Checked>>,
    pub(super) pause: Duration,
    /// Set if the cost counts toward the class's pacing.
    pub(super) activity: Option<Activity>,
}

/// What a [`LateCheck`] has found and cost.
pub(super) struct LateResult {
    pub(super) checked: Option<Checked>,
    pub(super) cost: Cost,
    pub(super) activity: Option<Activity>,
}

impl Observer for StateChecks {
    fn delivering(&mut self) {
        self.expected = None;
        self.recorded = None;
        if let Some(open) = &mut self.open {
            open.is_current = false;
        }
        if let Some(files) = self.files() {
            files.forget();
        }
    }

    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        self.has_commands |= matches!(applied.result, Some(ApplyResult::Applied(_)));
        if let Some(rules) = self.adopt(applied.entry.settings_after()) {
            self.warnings.set_not_reproduced(None)?;
            // What has changed may be left out now.
            if rules == NewRules::OfClass && self.compares_files() {
                self.warnings.clear_change()?;
            }
        }
        if applied.entry.resets_digest() {
            self.forget_results()?;
        }
        // Idle agents check one after another, and each then appends a note. The operator compares only equal positions.
        if matches!(applied.note, Some(Note { content: Content::Comparison(_) | Content::Pacing(_), .. })) {
            self.move_result_to(applied.entry.position());
        }
        // No state check would notice a worker's restart.
        if let Some(server) =
            applied.exchange().and_then(|(_, outcome)| server_header::pre_fork_server(outcome))
            && !self.findings.lock().has_warning(reason::PRE_FORK_SERVER)
            && self.interval_ms().is_none()
            && !has_process_check(applied.entry.settings_after())
        {
            self.findings.update(|findings| findings.warn(diagnosis::pre_fork_server(server)));
        }
        if has_process_check(applied.entry.settings_after())
            && self.findings.lock().has_warning(reason::PRE_FORK_SERVER)
        {
            self.findings.update(|findings| findings.clear_warning(reason::PRE_FORK_SERVER));
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        self.open = None;
        self.late = None;
        self.recorded = None;
        self.has_commands = false;
        if let Some(current) = reset.current() {
            self.adopt(&current.settings);
        } else {
            self.withdraw();
            self.warnings.resume(Doubts::default());
        }
    }
}

/// Why hashes are computed differently from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewRules {
    OfClass,
    OfLevel,
}

fn has_process_check(settings: &ActiveSettings) -> bool {
    settings
        .class
        .extensions
        .deterministic
        .as_ref()
        .is_some_and(|hook| Capability::Handlers.is_in(hook.generator))
}

impl StateChecks {
    pub(crate) fn new(
        checker: Option<StateChecker>,
        store: Arc<dyn FindingStore>,
        findings: Writer<Findings>,
    ) -> Self {
        Self {
            warnings: StateWarnings::new(store, findings.clone()),
            findings,
            checker,
            last_check: None,
            cost: Cost::default(),
            polled_at: None,
            expected: None,
            recorded: None,
            is_replay_unchecked: false,
            has_commands: false,
            served_path: None,
            ignored: Ignored::default(),
            excluded: Vec::new(),
            level: 0,
            open: None,
            late: None,
        }
    }

    /// Follows the log's settings, so that all agents and snapshots hash the state at one position alike.
    fn adopt(&mut self, settings: &ActiveSettings) -> Option<NewRules> {
        let field_order = settings.class.extensions.ignore_field_order;
        let pointers = &settings.class.extensions.state_ignore;
        let excluded = &settings.class.extensions.snapshot_exclude;
        let level = settings.log.level();
        let earlier_level = std::mem::replace(&mut self.level, level);
        let indexes = LogCapability::UnhashedIndexes;
        let rules = if (self.ignored.field_order, &self.ignored.pointers, &self.excluded)
            != (field_order, pointers, excluded)
        {
            NewRules::OfClass
        } else if indexes.is_in(earlier_level) != indexes.is_in(level) && self.files().is_some() {
            NewRules::OfLevel
        } else {
            return None;
        };
        self.ignored = Ignored { field_order, pointers: pointers.clone() };
        self.excluded.clone_from(excluded);
        self.expected = None;
        self.recorded = None;
        self.open = None;
        if let Some(files) = self.files() {
            files.set_scope(Scope::new(pointers, excluded, level));
        }
        if self.compares_files() {
            self.withdraw();
        }
        Some(rules)
    }

    /// Publishes the last result at `position`, unless a command lies between.
    fn move_result_to(&mut self, position: Position) {
        if let Some(open) = self.open.as_mut().filter(|open| open.is_current) {
            open.position = position;
        }
        if self.expected.is_some()
            && let Some(published) = &mut self.findings.lock().state_hash
        {
            published.position = position;
        }
    }

    fn files(&mut self) -> Option<&mut FileChecker> {
        self.checker.as_mut()?.files.as_mut()
    }

    /// Whether commands resume before the result is known.
    pub(crate) fn finishes_late(&self, occasion: Occasion) -> bool {
        self.is_paced() && occasion.may_finish_late()
    }

    pub(super) fn is_paced(&self) -> bool {
        LogCapability::Pacing.is_in(self.level)
    }

    /// Whether a check would have to wait for earlier work.
    pub(super) fn is_busy(&mut self) -> bool {
        self.late.is_some() || self.compares_files() && self.files().is_some_and(|files| files.is_busy())
    }

    /// Prepares the copy of the volume, if there is one.
    pub(crate) fn warm(&mut self) {
        if let Some(files) = self.files() {
            files.warm();
        }
    }

    /// Notes that the volume was restored from a snapshot with this `state`, and that the application has not started.
    /// For as long as no byte changes, checks then read no rows.
    pub(crate) async fn restored(&mut self, state: &StateHash, fingerprints: Option<Fingerprints>) {
        if state.path == file_state::VOLUME
            && self.compares_files()
            && let Some(files) = self.files()
            && let Err(error) = files.restored(state.hash.clone(), fingerprints).await
        {
            tracing::info!(%error, "cannot read the restored volume; its check will hash every row");
        }
    }

    fn compares_files(&self) -> bool {
        self.checker.as_ref().is_some_and(StateChecker::compares_files)
    }

    /// The configured interval between the checks that interrupt commands, if there are any.
    pub(super) fn interval_under_load_ms(&self) -> Option<u64> {
        self.checker.as_ref().filter(|checker| checker.runs_under_load())?.interval_ms()
    }

    /// Makes the next idle check wait for a whole interval.
    pub(crate) fn postpone(&mut self) {
        self.last_check = Some(Instant::now());
    }

    /// Makes the next idle check wait as if one had just read a volume of this many `bytes`.
    pub(crate) fn postpone_for(&mut self, bytes: u64) {
        self.cost = Cost { pause: Duration::from_millis(bytes / ASSUMED_READ_RATE), work: Duration::ZERO };
        self.postpone();
    }

    /// Makes the next check of `instance` report any change since it had this state.
    pub(crate) fn expect(&mut self, instance: InstanceId, state: StateHash) {
        let outline = self.files().and_then(|files| files.restored.clone()).unwrap_or_default();
        self.expected =
            Some(Expected { instance, path: state.path, earlier: Earlier::new(state.hash, outline) });
    }

    /// Compares the checks before the next command with `recorded`. Returns `false` instead if nothing was replayed, or
    /// if the application has changed its state at start-up.
    pub(crate) fn compare_with(&mut self, recorded: RecordedHash) -> bool {
        let is_comparable = self.has_commands && self.warnings.doubts().change.is_none();
        self.recorded = is_comparable.then_some(recorded);
        self.is_replay_unchecked = is_comparable;
        is_comparable
    }

    /// The path to request, or `None` without `app.stateCheck`.
    pub(crate) fn path(&self) -> Option<String> {
        self.checker.as_ref()?.path()
    }

    pub(crate) fn interval_ms(&self) -> Option<u64> {
        self.checker.as_ref()?.interval_ms()
    }

    /// Returns whether no entry has arrived since the previous poll, and the last check is an interval old.
    pub(crate) fn poll(&mut self, position: Option<Position>) -> Result<bool, Error> {
        let is_idle = std::mem::replace(&mut self.polled_at, position) == position;
        let Some(interval) = self.interval_ms().map(Duration::from_millis) else {
            self.findings.lock().clear_warning(reason::STATE_CHECK_FAILED);
            self.withdraw();
            self.warnings.clear()?;
            return Ok(false);
        };
        self.findings.update(|findings| findings.clear_warning(reason::PRE_FORK_SERVER));
        Ok(is_idle && self.last_check.is_none_or(|time| time.elapsed() >= interval.max(self.idle_pause())))
    }

    /// The least time from the last check to an idle one. Idle agents are at the same position, so they need not agree.
    fn idle_pause(&self) -> Duration {
        let read_time = if self.compares_files() { self.cost.pause + self.cost.work } else { Duration::ZERO };
        match self.interval_under_load_ms() {
            None => read_time * FILE_PAUSE_FACTOR,
            Some(_) if self.is_paced() => self.cost.interval(),
            Some(_) => read_time * CONTINUOUS_PAUSE_FACTOR,
        }
    }

    /// Copies the state of `instance`, which is that after `position`, unless a snapshot has `frozen` it already. A
    /// response is buffered in `area`. Returns `None` without a state check.
    pub(super) async fn read(
        &mut self,
        instance: InstanceId,
        position: Position,
        occasion: Occasion,
        frozen: Option<Frozen>,
        area: Option<StagingArea>,
    ) -> Option<Check> {
        let finishes_late = self.finishes_late(occasion);
        let checker = self.checker.as_mut()?;
        let path = checker.path()?;
        let expected =
            self.expected.as_ref().filter(|expected| expected.instance == instance && expected.path == path);
        let earlier = expected.map(|expected| expected.earlier.clone());
        let started = Instant::now();
        let hashing = match &mut checker.files {
            Some(files) if path == file_state::VOLUME => files
                .read(occasion, finishes_late, frozen, earlier.clone())
                .await
                .map_err(|error| error.to_string()),
            _ => checker.request(&path, &self.ignored, area).await,
        };
        self.cost = Cost { pause: started.elapsed(), work: Duration::ZERO };
        // The other agents hear nothing of a replay's check, so it does not replace the first idle one.
        self.last_check = (occasion != Occasion::Replay).then(Instant::now);
        let recorded = self.recorded.clone();
        self.open = Some(OpenCheck { occasion, recorded, instance, position, is_current: true });
        Some(Check { position, had_route: self.served_path.as_ref() == Some(&path), path, hashing, earlier })
    }

    /// How long commands waited for [`Self::read`].
    pub(super) fn pause(&self) -> Duration {
        self.cost.pause
    }

    /// Makes the result of the last [`Self::read`] not count.
    pub(super) fn abandon(&mut self) {
        self.open = None;
    }

    pub(super) fn set_late(&mut self, late: LateCheck) {
        self.late = Some(late);
    }

    /// Cancels the background job if it is still copying a pinned database, which can take minutes.
    pub(crate) fn cancel_pin(&mut self) {
        if self.files().is_some_and(|files| files.is_pinned()) {
            self.cancel();
        }
    }

    /// Cancels the background job, unless it compares a replay: no later check would repeat that.
    pub(crate) fn cancel(&mut self) {
        if self.open.as_ref().is_none_or(|open| open.recorded.is_none()) {
            self.late = None;
            self.open = None;
        }
    }

    pub(super) fn job(&mut self) -> Option<&mut Job<Option<Checked>>> {
        self.late.as_mut().map(|late| &mut late.job)
    }

    /// Removes the background job, if it has ended.
    pub(super) fn take_late(&mut self) -> Option<LateResult> {
        let finished = self.job()?.take()?;
        let LateCheck { pause, activity, .. } = self.late.take()?;
        // A pin holds up the application's checkpoints, also while it waits for the disk.
        let pin_time = self.files().map(|files| files.take_pin_time()).unwrap_or_default();
        Some(match finished {
            Ok(Finished { output, cpu_time }) => {
                LateResult { checked: output, cost: Cost { pause, work: cpu_time + pin_time }, activity }
            }
            Err(error) => {
                let checked = self.path().map(|path| Checked::failed(path, error.to_string()));
                LateResult { checked, cost: Cost::default(), activity: None }
            }
        })
    }

    /// Publishes the result of the last [`Self::read`], whose hash took `work`. Returns the state, if it is a vote.
    pub(super) fn report<'a>(
        &mut self,
        checked: &'a Checked,
        work: Duration,
    ) -> Result<Option<&'a StateHash>, Error> {
        let Some(OpenCheck { occasion, recorded, instance, position, is_current }) = self.open.take() else {
            return Ok(None);
        };
        self.cost.work = work;
        tracing::debug!(%position, pause = ?self.cost.pause, ?work, "checked the state");
        let found = match &checked.found {
            Ok(found) => found,
            Err(why) => {
                // A timeout says nothing about the state's size, and the warning should clear soon.
                if checked.path != file_state::VOLUME {
                    self.cost = Cost::default();
                }
                self.findings.update(|findings| findings.warn(diagnosis::state_check_failed(why)));
                return Ok(None);
            }
        };
        self.served_path = Some(found.path.clone());
        if let Some(recorded) = recorded {
            self.judge_replay(&recorded, found, checked.outline.schema_sum())?;
        }
        if occasion == Occasion::Replay {
            return Ok(None);
        }
        self.judge_change(&checked.transition, found)?;
        self.findings.update(|findings| {
            findings.clear_warning(reason::STATE_CHECK_FAILED);
            findings.set_uncompared(checked.uncompared.clone());
            // Under load, only the check's own position is the same for all agents.
            let position = if is_current { position } else { found.position };
            findings.state_hash = Some(StateHash { position, ..found.clone() });
        });
        if is_current && checked.transition == Transition::First {
            let earlier = Earlier::new(found.hash.clone(), checked.outline.clone());
            self.expected = Some(Expected { instance, path: found.path.clone(), earlier });
        } else if let Some(expected) = &mut self.expected {
            expected.earlier.last.clone_from(&found.hash);
        }
        Ok(Some(found))
    }

    /// A later check can still match, if the application writes its files with a delay.
    fn judge_replay(&mut self, recorded: &RecordedHash, found: &StateHash, schema: u32) -> Result<(), Error> {
        let is_first = std::mem::take(&mut self.is_replay_unchecked);
        match recorded.matches(found, schema) {
            Some(true) => self.warnings.set_not_reproduced(None),
            Some(false) if is_first => self.warnings.set_not_reproduced(Some(recorded.position)),
            Some(false) | None => Ok(()),
        }
    }

    fn judge_change(&mut self, transition: &Transition, found: &StateHash) -> Result<(), Error> {
        match transition {
            Transition::First => self.warnings.first_check(),
            Transition::Unchanged => {}
            Transition::Returned => self.warnings.returned()?,
            Transition::Changed { first, only_adds } => {
                let trouble = match found.path == file_state::VOLUME {
                    true => diagnosis::files_changed(first, found, *only_adds),
                    false => diagnosis::state_changed(&found.path, found.position),
                };
                self.warnings.changed(Change { message: trouble.message, only_adds: *only_adds })?;
            }
        }
        Ok(())
    }

    /// Makes the next check the first, so that it is compared with no earlier one.
    pub(crate) fn forget_results(&mut self) -> Result<(), Error> {
        self.withdraw();
        self.expected = None;
        self.recorded = None;
        self.open = None;
        self.warnings.clear()
    }

    /// Withdraws the state of an earlier instance, digest generation or configuration.
    fn withdraw(&self) {
        self.findings.update(|findings| {
            findings.state_hash = None;
            findings.uncompared = Vec::new();
        });
    }
}
