//! Hashes the application's state between two entries, for `app.stateCheck`.
//!
//! Agents must check at the same positions, without a log entry that tells them to. Under load, they check wherever log time
//! crosses a multiple of the interval. Idle agents are all at the log's end, and check once per interval. Reading a
//! volume can take seconds, so under load that is left to the snapshots.

use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::file_state;
use decree_wire::heartbeat::reason;
use decree_wire::hook::GENERATOR_5;
use decree_wire::position::Position;
use tokio::time::Instant;

use super::server_header;
use super::state_checker::{Ignored, StateChecker};
use super::worker::Occasion;
use crate::app::http::state::is_missing_route;
use crate::app::instance::InstanceId;
use crate::protocol::note::{Content, Note};
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::ActiveSettings;
use crate::replica::diagnosis;
use crate::replica::journal::Error;
use crate::replica::ports::observer::{Observer, Reset};
use crate::replica::status::Findings;
use crate::replica::status::publisher::Writer;

/// After reading a volume, an idle agent pauses this many times as long, so that few commands wait for a check.
const FILE_PAUSE_FACTOR: u32 = 100;
const CONTINUOUS_PAUSE_FACTOR: u32 = 2;

#[derive(Debug)]
pub(crate) struct StateChecks {
    findings: Writer<Findings>,
    checker: Option<StateChecker>,
    last_check: Option<Instant>,
    /// How long that check took to read the volume.
    read_time: Duration,
    /// The replica's position at the previous poll.
    polled_at: Option<Position>,
    /// The last result, until a delivery may have changed the state.
    expected: Option<(InstanceId, StateHash)>,
    /// The path of the last successful check.
    served_path: Option<String>,
    ignored: Ignored,
}

impl Observer for StateChecks {
    fn delivering(&mut self) {
        self.expected = None;
        self.forget_files();
    }

    fn applied(&mut self, applied: &Applied, _is_live: bool) -> Result<(), Error> {
        self.adopt(applied.entry.settings_after());
        if applied.entry.resets_digest() {
            self.forget_results();
        }
        // Idle agents check one after another, and each then appends a note. The operator compares only equal positions.
        if self.expected.is_some()
            && matches!(applied.note, Some(Note { content: Content::Comparison(_), .. }))
            && let Some(published) = &mut self.findings.lock().state_hash
        {
            published.position = applied.entry.position();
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
        match reset.current() {
            Some(current) => self.adopt(&current.settings),
            None => self.withdraw(),
        }
    }
}

fn has_process_check(settings: &ActiveSettings) -> bool {
    settings.class.extensions.deterministic.as_ref().is_some_and(|hook| hook.generator >= GENERATOR_5)
}

impl StateChecks {
    pub(crate) fn new(checker: Option<StateChecker>, findings: Writer<Findings>) -> Self {
        Self {
            findings,
            checker,
            last_check: None,
            read_time: Duration::ZERO,
            polled_at: None,
            expected: None,
            served_path: None,
            ignored: Ignored::default(),
        }
    }

    /// Follows the log's settings, so that all agents and snapshots hash the state at one position alike.
    fn adopt(&mut self, settings: &ActiveSettings) {
        let field_order = settings.class.extensions.ignore_field_order;
        let pointers = &settings.class.extensions.state_ignore;
        if (self.ignored.field_order, &self.ignored.pointers) != (field_order, pointers) {
            self.ignored = Ignored { field_order, pointers: pointers.clone() };
            self.expected = None;
            self.forget_files();
            // What has changed may be left out now.
            if self.compares_files() {
                self.withdraw();
            }
        }
    }

    fn forget_files(&mut self) {
        if let Some(files) = self.checker.as_mut().and_then(|checker| checker.files.as_mut()) {
            files.forget();
        }
    }

    fn compares_files(&self) -> bool {
        self.checker.as_ref().is_some_and(StateChecker::compares_files)
    }

    /// The interval between the checks that interrupt commands, if there are any.
    pub(crate) fn interval_under_load_ms(&self) -> Option<u64> {
        self.checker.as_ref().filter(|checker| checker.runs_under_load())?.interval_ms()
    }

    /// Makes the next idle check wait for a whole interval.
    pub(crate) fn postpone(&mut self) {
        self.last_check = Some(Instant::now());
    }

    /// Makes the next check of `instance` report any change since it had this state.
    pub(crate) fn expect(&mut self, instance: InstanceId, state: StateHash) {
        self.expected = Some((instance, state));
    }

    /// The path to request, or `None` without `app.stateCheck`.
    pub(crate) fn path(&self) -> Option<String> {
        self.checker.as_ref()?.path()
    }

    pub(crate) fn interval_ms(&self) -> Option<u64> {
        self.checker.as_ref()?.interval_ms()
    }

    /// Returns whether no entry has arrived since the previous poll, and the last check is an interval old.
    pub(crate) fn poll(&mut self, position: Option<Position>) -> bool {
        let is_idle = std::mem::replace(&mut self.polled_at, position) == position;
        let Some(interval) = self.interval_ms().map(Duration::from_millis) else {
            self.findings.lock().clear_warning(reason::STATE_CHECK_FAILED);
            self.withdraw();
            return false;
        };
        self.findings.update(|findings| findings.clear_warning(reason::PRE_FORK_SERVER));
        let factor =
            if self.interval_under_load_ms().is_some() { CONTINUOUS_PAUSE_FACTOR } else { FILE_PAUSE_FACTOR };
        is_idle && self.last_check.is_none_or(|time| time.elapsed() >= interval.max(self.read_time * factor))
    }

    /// Requests and hashes the state, which is that after `position`.
    pub(crate) async fn hash(
        &mut self,
        position: Position,
        path: String,
        occasion: Occasion,
    ) -> Result<StateHash, String> {
        if occasion == Occasion::Snapshot {
            self.forget_files();
        }
        let checker = self.checker.as_mut().ok_or("there is no state check")?;
        self.read_time = Duration::ZERO;
        let hash = match &mut checker.files {
            Some(files) if path == file_state::VOLUME => {
                let started = Instant::now();
                let found = files.hash(&self.ignored.pointers).await;
                self.read_time = started.elapsed();
                tracing::debug!(%position, took = ?self.read_time, "hashed the volume's files");
                found.map(|found| {
                    self.findings.lock().set_uncompared(found.uncompared);
                    found.hash
                })
            }
            _ => checker.hash(&path, &self.ignored).await,
        };
        self.last_check = Some(Instant::now());
        Ok(StateHash { position, path, hash: hash? })
    }

    /// Whether `instance` had another state at its previous check, and has received no command since.
    pub(crate) fn has_changed(&self, instance: &InstanceId, found: &StateHash) -> bool {
        self.expected.as_ref().is_some_and(|(same, before)| {
            same == instance && before.path == found.path && before.hash != found.hash
        })
    }

    /// Whether a check's `error` means that the application has no such route. A 404 after an earlier success does not,
    /// because the application may have lost its state.
    pub(crate) fn lacks_route(&self, error: &str) -> bool {
        is_missing_route(error) && self.served_path != self.path()
    }

    /// Publishes what [`Self::hash`] got from `instance`.
    pub(crate) fn report(
        &mut self,
        instance: InstanceId,
        found: Result<StateHash, String>,
    ) -> Result<StateHash, String> {
        let found = found.inspect_err(|why| {
            self.findings.update(|findings| findings.warn(diagnosis::state_check_failed(why)))
        })?;
        let has_changed = self.has_changed(&instance, &found);
        self.served_path = Some(found.path.clone());
        self.findings.update(|findings| {
            findings.clear_warning(reason::STATE_CHECK_FAILED);
            match &self.expected {
                Some((_, before)) if has_changed && found.path == file_state::VOLUME => {
                    findings.warn(diagnosis::files_changed(&before.hash, &found));
                }
                _ if has_changed => findings.warn(diagnosis::state_changed(&found.path, found.position)),
                _ => {}
            }
            findings.state_hash = Some(found.clone());
        });
        self.expected = Some((instance, found.clone()));
        Ok(found)
    }

    /// Makes the next check the first, so that it is compared with no earlier one.
    pub(crate) fn forget_results(&mut self) {
        self.withdraw();
        self.expected = None;
    }

    /// Withdraws the state of an earlier instance, digest generation or configuration.
    fn withdraw(&self) {
        self.findings.update(|findings| {
            findings.state_hash = None;
            findings.uncompared = Vec::new();
            findings.clear_warning(reason::STATE_CHANGED);
        });
    }
}
