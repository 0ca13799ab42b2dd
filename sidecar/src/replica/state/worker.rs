//! Knows which process of an application instance holds its state.
//!
//! A server can replace its worker process, or run several, behind one listening socket. Each command and each read
//! therefore names the process that must receive it, and the hook of any other refuses it. A probe then shows what has
//! happened. A replaced worker needs a restart of its container, because its predecessor may have left files behind.
//!
//! State in a snapshot volume belongs to no process, so its workers may be replaced, and several may serve. A hook knows
//! only the handlers of its own process, however. Commands name a process until a second one is found, so that the
//! agent can warn of that.

use std::fs;
use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use decree_wire::key::Key;
use decree_wire::position::Position;
use decree_wire::settings::ClassSettings;
use http::HeaderValue;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::handlers::{Handlers, key_field};
use super::lingering::Lingering;
use crate::app::HealthError;
use crate::app::http::hook::PROBE_TIMEOUT;
use crate::app::http::hook::clock::ReplayClock;
use crate::app::http::hook::report::Report;
use crate::app::instance::InstanceId;
use crate::hook::blocked;
use crate::hook::table::Table;
use crate::hook::warnings;
use crate::protocol::calls::Recording;
use crate::replica::ports::hook::HookAccess;

/// The probes with which a new worker is told from one of several.
const SURVEY_PROBES: usize = 4;
/// Interval between the probes of an idle application, and that of one whose workers are refused.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const CONTESTED_INTERVAL: Duration = Duration::from_secs(2);
/// Takes the place of the process in a command that every worker accepts.
const ANY_PROCESS: &str = "-";

/// What serves an instance's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Serving {
    /// Every process that serves has the state. The one that was probed runs the handlers with these labels.
    Intact(Vec<String>),
    /// Several processes, each with its own state.
    Several,
    /// The process that had the state has ended.
    Replaced,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Binding {
    instance: InstanceId,
    process: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum StoredBinding {
    V1(Binding),
}

#[derive(Debug, Default)]
struct Known {
    binding: Option<Binding>,
    /// The hook's header for a read, if that is guarded.
    read_header: Option<HeaderValue>,
    /// The instance that may receive commands without another probe.
    verified: Option<InstanceId>,
    /// When a probe, or a command that names a process, last went to it.
    asked_at: Option<Instant>,
    is_replaced: bool,
    /// A second process that has served requests, and may still run.
    rival: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Worker {
    access: HookAccess,
    known: Mutex<Known>,
    pub(crate) handlers: Mutex<Handlers>,
    pub(crate) lingering: Mutex<Lingering>,
    /// Signals a new lingering handler.
    pub(crate) handler_lingers: Notify,
}

impl Worker {
    pub(crate) fn new(access: HookAccess) -> Self {
        let stored = fs::read(&access.file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let lingering = Table::open(&access.table).map(Lingering::resume).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot open the hook's handler table; recreate the pod");
            Lingering::default()
        });
        let worker = Self {
            access,
            known: Mutex::default(),
            handlers: Mutex::default(),
            lingering: Mutex::new(lingering),
            handler_lingers: Notify::new(),
        };
        if let Some(StoredBinding::V1(binding)) = stored {
            worker.adopt(binding);
        }
        worker
    }

    pub(crate) fn clock(&self) -> &ReplayClock {
        &self.access.clock
    }

    pub(crate) fn hook_warning(&self) -> Option<Trouble> {
        warnings::current(&self.access.status)
    }

    /// The application is about to get, or already has, a state of `class` from this `log_time`.
    pub(crate) fn begin_state(&self, class: &ClassSettings, log_time: i64) {
        self.handlers.lock().have_ended = false;
        if let Some(hook) = &class.extensions.deterministic {
            self.clock().set(hook.generator, log_time);
        }
    }

    /// See [`Handlers::overdue`]. The time that a handler waits for recorded calls does not count.
    pub(crate) fn overdue<'a>(&self, running: &'a [String], limit: Duration) -> Vec<&'a str> {
        let lingering = self.lingering.lock();
        let mut handlers = self.handlers.lock();
        for handler in lingering.calling() {
            if let Some(wait) = handler.last_wait() {
                handlers.postpone(&handler.record.label, wait);
            }
        }
        handlers.overdue(running, limit)
    }

    /// The process that runs a handler for which a command with `key` must wait.
    pub(crate) fn blocking_process(&self, key: Option<Key>, limit: Duration) -> Option<String> {
        let lingering = self.lingering.lock();
        let key = key_field(key);
        let handler = lingering.find(|handler| handler.blocks(&key) && !handler.is_overdue(limit))?;
        Some(handler.record.process.clone())
    }

    /// Whether a probe proves that `process` has ended.
    pub(crate) async fn is_gone(&self, process: &str, limit: Duration) -> bool {
        let probed = self.access.hook.probe(Some(process), limit).await;
        matches!(probed, Ok(Some(report)) if report.process != process && !report.is_other_running)
    }

    pub(crate) fn has_volume(&self) -> bool {
        self.access.has_volume
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.known.lock().binding.is_some()
    }

    pub(crate) fn is_verified(&self, instance: &InstanceId) -> bool {
        self.known.lock().verified.as_ref() == Some(instance)
    }

    /// Whether several processes serve, each with its own state.
    pub(crate) fn is_contested(&self) -> bool {
        !self.access.has_volume && self.known.lock().rival.is_some()
    }

    /// Whether several processes serve from one snapshot volume.
    pub(crate) fn shares_volume(&self) -> bool {
        self.access.has_volume && self.known.lock().rival.is_some()
    }

    /// Whether `instance` has replaced the process that held its state.
    pub(crate) fn has_lost(&self, instance: &InstanceId) -> bool {
        let known = self.known.lock();
        known.is_replaced && known.process_of(instance).is_some()
    }

    /// Whether the replica should [`check`](Self::check) now.
    pub(crate) fn is_due(&self, instance: &InstanceId) -> bool {
        let known = self.known.lock();
        let is_verified = known.verified.as_ref() == Some(instance);
        let interval = if is_verified { IDLE_INTERVAL } else { CONTESTED_INTERVAL };
        known.asked_at.is_none_or(|time| time.elapsed() >= interval)
    }

    /// Another process has received a request.
    pub(crate) fn suspect(&self) {
        let mut known = self.known.lock();
        if known.verified.take().is_some() {
            known.asked_at = None;
        }
    }

    /// `process` has refused a command that named another one.
    pub(crate) fn note_refusal(&self, process: String) {
        if self.access.has_volume {
            // The refusal proves that both run. A probe might reach only the named one, again and again.
            self.known.lock().rival = Some(process);
        } else {
            self.suspect();
        }
    }

    pub(crate) fn read_header(&self, instance: &InstanceId) -> Option<HeaderValue> {
        let known = self.known.lock();
        known.process_of(instance).and(known.read_header.clone())
    }

    pub(crate) fn read_clock_token(&self) -> Option<&str> {
        self.access.hook.read_clock_token()
    }

    /// Makes the hook check the next delivery of `position`. `handler` has the fields that follow the process.
    pub(crate) fn guard(&self, instance: &InstanceId, position: Position, handler: &str) {
        if self.shares_volume() {
            return self.access.hook.guard(position, format!(" {ANY_PROCESS} {handler}"));
        }
        let mut known = self.known.lock();
        known.asked_at = Some(Instant::now());
        let Some(process) = known.process_of(instance) else { return };
        let unless_ended = if self.access.has_volume { "~" } else { "" };
        self.access.hook.guard(position, format!(" {unless_ended}{process} {handler}"));
    }

    /// Like [`Self::guard`], for a command that only `process` may accept.
    pub(crate) fn guard_for(&self, process: &str, position: Position, handler: &str) {
        self.access.hook.guard(position, format!(" {process} {handler}"));
    }

    /// Passes `routes` to the hook in the next delivery of `position`.
    pub(crate) fn route(&self, position: Position, recording: Recording<'_>) {
        self.access.hook.route(position, recording);
    }

    /// Whether the hook has refused a connection of the command at `position`.
    pub(crate) fn is_blocked(&self, position: Position) -> bool {
        blocked::is_marked(&self.access.blocked, position)
    }

    /// Forgets those commands, because the next application may get another log.
    pub(crate) fn clear_blocked(&self) {
        if let Err(error) = blocked::clear(&self.access.blocked) {
            tracing::warn!(%error, "cannot clear the hook's table of refused connections");
        }
    }

    /// The labels of the running handlers, if the application responds.
    pub(crate) async fn running(&self) -> Vec<String> {
        self.access.hook.probe(None, PROBE_TIMEOUT).await.ok().flatten().unwrap_or_default().running
    }

    /// Probes `instance`, which `has_state` if it may have received a command. The result counts only if the instance
    /// `is_listening` afterward.
    pub(crate) async fn check(
        &self,
        instance: &InstanceId,
        has_state: bool,
        limit: Duration,
        is_listening: &(dyn Fn() -> bool + Sync),
    ) -> Result<Serving, HealthError> {
        let (expected, rival) = {
            let mut known = self.known.lock();
            known.asked_at = Some(Instant::now());
            (known.process_of(instance).map(str::to_owned), known.rival.clone())
        };
        let confirmed = match &expected {
            Some(expected) => self.confirm(expected, rival, limit).await?,
            None => None,
        };
        let is_replaced = expected.is_some() && confirmed.is_none() && has_state && !self.access.has_volume;
        let found = match confirmed {
            None if !is_replaced => self.survey(limit).await?,
            confirmed => confirmed,
        };
        if !is_listening() {
            return Err(HealthError::Unhealthy { detail: "it has restarted".into() });
        }
        if let Some((report, _)) = &found
            && expected.as_ref() != Some(&report.process)
        {
            self.bind(Binding { instance: instance.clone(), process: report.process.clone() })?;
        }
        let (report, rival) = found.unwrap_or_default();
        let is_contested = rival.is_some() && !self.access.has_volume;
        let mut known = self.known.lock();
        known.is_replaced = is_replaced;
        known.verified = (!is_replaced && !is_contested).then(|| instance.clone());
        known.rival = rival;
        Ok(if is_replaced {
            Serving::Replaced
        } else if is_contested {
            Serving::Several
        } else {
            Serving::Intact(report.running)
        })
    }

    /// A report that names the `expected` process, and any rival that still runs. `None` if that process has ended.
    async fn confirm(
        &self,
        expected: &str,
        rival: Option<String>,
        limit: Duration,
    ) -> Result<Option<(Report, Option<String>)>, HealthError> {
        let Some(report) = self.access.hook.probe(Some(expected), limit).await? else { return Ok(None) };
        if report.process != expected {
            let own = Report { process: expected.to_owned(), running: report.running, ..Report::default() };
            return Ok(report.is_other_running.then_some((own, Some(report.process))));
        }
        let Some(rival) = rival else { return Ok(Some((report, None))) };
        let second = self.access.hook.probe(Some(&rival), limit).await?;
        let has_ended = second.is_some_and(|second| second.process == expected && !second.is_other_running);
        Ok(Some((report, (!has_ended).then_some(rival))))
    }

    /// The report of whichever process serves, and any rival. `None` if the hook is too old.
    async fn survey(&self, limit: Duration) -> Result<Option<(Report, Option<String>)>, HealthError> {
        let Some(mut last) = self.access.hook.probe(None, limit).await? else { return Ok(None) };
        let mut changes = 0;
        for _ in 1..SURVEY_PROBES {
            let Some(next) = self.access.hook.probe(Some(&last.process), limit).await? else {
                return Ok(None);
            };
            changes += usize::from(next.process != last.process);
            let forks_for_each_request = changes == SURVEY_PROBES - 1 && !self.access.has_volume;
            if next.is_other_running || forks_for_each_request {
                return Ok(Some((next, Some(last.process))));
            }
            last = next;
        }
        Ok(Some((last, None)))
    }

    /// Stores the binding before the process receives a command.
    fn bind(&self, binding: Binding) -> Result<(), HealthError> {
        let file = &self.access.file;
        let temporary = file.with_added_extension("new");
        let bytes = serde_json::to_vec(&StoredBinding::V1(binding.clone())).map_err(std::io::Error::other);
        bytes
            .and_then(|bytes| fs::write(&temporary, bytes))
            .and_then(|()| fs::rename(&temporary, file))
            .map_err(|error| HealthError::Hook(format!("cannot write {}: {error}", file.display())))?;
        self.adopt(binding);
        Ok(())
    }

    fn adopt(&self, binding: Binding) {
        let mut known = self.known.lock();
        if !self.access.has_volume {
            known.read_header = HeaderValue::try_from(format!("process {}", binding.process)).ok();
        }
        known.binding = Some(binding);
    }
}

impl Known {
    fn process_of(&self, instance: &InstanceId) -> Option<&str> {
        self.binding.as_ref().filter(|binding| binding.instance == *instance).map(|binding| &*binding.process)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, VecDeque};
    use std::sync::Arc;

    use async_trait::async_trait;

    use super::*;
    use crate::replica::ports::hook::Hook;

    /// The running processes, which take turns, and the last guard.
    #[derive(Debug, Default)]
    struct Server(Mutex<VecDeque<&'static str>>, Mutex<String>);

    #[async_trait]
    impl Hook for Server {
        async fn probe(&self, other: Option<&str>, _: Duration) -> Result<Option<Report>, HealthError> {
            let mut processes = self.0.lock();
            processes.rotate_left(1);
            let is_other_running = processes.iter().skip(1).any(|process| Some(*process) == other);
            Ok(Some(Report { process: processes[0].into(), is_other_running, running: Vec::new() }))
        }

        fn guard(&self, _: Position, fields: String) {
            *self.1.lock() = fields;
        }

        fn route(&self, _: Position, _: Recording<'_>) {}
    }

    struct Pod {
        server: Arc<Server>,
        directory: tempfile::TempDir,
        has_volume: bool,
    }

    impl Pod {
        fn new(has_volume: bool) -> Self {
            Self { server: Arc::default(), directory: tempfile::tempdir().unwrap(), has_volume }
        }

        fn start_sidecar(&self) -> Worker {
            let file = self.directory.path().join("worker.json");
            Worker::new(HookAccess {
                hook: self.server.clone(),
                file,
                table: self.directory.path().join("handlers"),
                blocked: self.directory.path().join("blocked"),
                status: self.directory.path().join("status"),
                clock: Arc::default(),
                has_volume: self.has_volume,
            })
        }

        async fn check(
            &self,
            worker: &Worker,
            socket: u32,
            processes: &[&'static str],
            has_state: bool,
        ) -> Serving {
            *self.server.0.lock() = processes.iter().copied().collect();
            worker.check(&instance(socket), has_state, Duration::MAX, &|| true).await.unwrap()
        }

        fn guard(&self, worker: &Worker, socket: u32) -> String {
            worker.guard(&instance(socket), Position(1), "- * 0");
            self.server.1.lock().clone()
        }
    }

    fn instance(socket: u32) -> InstanceId {
        InstanceId { boot: "b".into(), listeners: BTreeSet::from([socket]) }
    }

    const INTACT: Serving = Serving::Intact(Vec::new());

    #[tokio::test]
    async fn a_worker_with_state_that_is_replaced_is_lost_even_while_the_sidecar_is_down() {
        let pod = Pod::new(false);
        let worker = pod.start_sidecar();
        assert_eq!(pod.check(&worker, 1, &["a"], false).await, INTACT);
        assert_eq!(pod.check(&worker, 1, &["b"], false).await, INTACT, "it had no state");
        assert_eq!(pod.guard(&worker, 1), " b - * 0");

        let worker = pod.start_sidecar();
        assert_eq!(worker.read_header(&instance(1)).unwrap(), "process b");
        assert_eq!(pod.check(&worker, 1, &["c"], true).await, Serving::Replaced);
        assert!(worker.has_lost(&instance(1)) && !worker.is_verified(&instance(1)));

        assert_eq!(pod.check(&worker, 2, &["d"], false).await, INTACT);
        assert!(!worker.has_lost(&instance(2)) && worker.is_verified(&instance(2)));
    }

    #[tokio::test]
    async fn a_volume_outlives_its_worker() {
        let pod = Pod::new(true);
        let worker = pod.start_sidecar();
        assert_eq!(pod.check(&worker, 1, &["a"], false).await, INTACT);
        assert_eq!(pod.check(&worker, 1, &["b"], true).await, INTACT);
        assert_eq!(pod.guard(&worker, 1), " ~b - * 0");
        assert_eq!(worker.read_header(&instance(1)), None);
    }

    #[tokio::test]
    async fn several_workers_are_refused_until_only_the_one_with_the_state_remains() {
        let pod = Pod::new(false);
        let worker = pod.start_sidecar();
        assert_eq!(pod.check(&worker, 1, &["a", "b"], false).await, Serving::Several);

        assert_eq!(pod.check(&worker, 2, &["c"], false).await, INTACT);
        for processes in [["c", "d"], ["d", "c"]] {
            assert_eq!(pod.check(&worker, 2, &processes, true).await, Serving::Several);
            assert!(worker.is_contested() && !worker.shares_volume() && !worker.is_verified(&instance(2)));
        }
        assert_eq!(pod.check(&worker, 2, &["c"], true).await, INTACT);
    }

    #[tokio::test]
    async fn workers_share_a_volume_until_any_one_of_them_remains() {
        for survivor in ["a", "b", "c"] {
            let pod = Pod::new(true);
            let worker = pod.start_sidecar();
            for processes in [["a", "b"], ["b", "a"], ["a", "c"], ["c", "b"]] {
                assert_eq!(pod.check(&worker, 1, &processes, true).await, INTACT);
                assert!(worker.shares_volume() && worker.is_verified(&instance(1)) && !worker.is_contested());
                assert_eq!(pod.guard(&worker, 1), " - - * 0");
            }
            assert_eq!(pod.check(&worker, 1, &[survivor], true).await, INTACT);
            assert!(!worker.shares_volume());
            assert_eq!(pod.guard(&worker, 1), format!(" ~{survivor} - * 0"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_reveals_a_shared_volume_and_commands_do_not_postpone_the_next_probe() {
        let pod = Pod::new(true);
        assert_eq!(pod.check(&pod.start_sidecar(), 1, &["a"], false).await, INTACT);
        let worker = pod.start_sidecar();
        assert_eq!(pod.check(&worker, 1, &["b", "a"], true).await, INTACT);
        assert_eq!(pod.guard(&worker, 1), " ~a - * 0", "the probe reached the stored process");

        worker.note_refusal("b".into());
        assert!(worker.shares_volume() && worker.is_verified(&instance(1)) && !worker.is_due(&instance(1)));
        tokio::time::advance(IDLE_INTERVAL).await;
        assert_eq!(pod.guard(&worker, 1), " - - * 0");
        assert!(worker.is_due(&instance(1)));
    }
}
