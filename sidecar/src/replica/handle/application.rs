//! Tells the proxy whether the application's state is known, so that it may serve a read.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use decree_wire::heartbeat::Trouble;
use http::HeaderValue;
use tokio::time::Instant;

use super::{Handle, Progress};
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::replica::diagnosis;
use crate::replica::state::traffic::PassThroughGuard;

/// How long writes share one check of the listening sockets.
const CONFIRMATION_TTL: Duration = Duration::from_millis(50);

impl Handle {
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
        self.with_recorded_instance(InstanceId::clone)
    }

    /// Whether `instance` is the [recorded one](Self::recorded_instance).
    pub(crate) fn is_recorded_instance(&self, instance: &InstanceId) -> bool {
        self.with_recorded_instance(|recorded| recorded == instance) == Some(true)
    }

    fn with_recorded_instance<T>(&self, read: impl FnOnce(&InstanceId) -> T) -> Option<T> {
        let value = match &self.state.status.read().delivery.recorded {
            RecordedState { life: Some(instance), begun: None, haunted: false, lost: None }
                if !instance.is_unidentified() =>
            {
                read(instance)
            }
            _ => return None,
        };
        self.unknown_state().is_none().then_some(value)
    }

    /// Whether no command has been applied and none is in doubt, so that every instance has the right state.
    pub(crate) fn accepts_any_instance(&self) -> bool {
        self.state.recorded() == RecordedState::default() && self.unknown_state().is_none()
    }

    /// A number that changes when the application restarts or is rebuilt. `None` if no instance is known.
    pub(crate) fn instance_tag(&self) -> Option<u32> {
        self.state.instance_tag()
    }

    /// The hook's header for a read, which makes every process refuse it but the one that holds the state of `instance`.
    pub(crate) fn read_guard(&self, instance: &InstanceId) -> Option<HeaderValue> {
        self.state.worker.get()?.read_header(instance)
    }

    /// The hook's token, if the hook can set a read's clock.
    pub(crate) fn read_clock_token(&self) -> Option<&str> {
        self.state.worker.get()?.read_clock_token()
    }

    /// The log time of the newest applied command, and the age of the oldest unapplied one that is younger than `limit`.
    /// All are in milliseconds.
    pub(crate) fn read_horizon(&self, now: i64, limit: i64) -> (i64, i64) {
        let newest = self.log().time().max(self.state.read_gate.newest_early.load(Ordering::Relaxed));
        let is_caught_up = self.with_progress(Progress::caught_up);
        let status = self.state.status.read();
        let next = status.catch_up.log_time.filter(|_| !is_caught_up).map(|time| now.saturating_sub(time));
        let running = status.delivery.lanes.values().map(|lane| lane.since.elapsed().as_millis() as i64);
        (newest, next.into_iter().chain(running).filter(|age| (0..limit).contains(age)).max().unwrap_or(0))
    }

    /// Another process has refused a read with that header.
    pub(crate) fn suspect_worker(&self) {
        if let Some(worker) = self.state.worker.get() {
            worker.suspect();
        }
    }

    /// The stores in the volume that its state check leaves out.
    pub(crate) fn uncompared_files(&self) -> Vec<String> {
        self.state.status.read().findings.uncompared.clone()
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
        let known = self.observe_known().and_then(|observation| match observation {
            Observation::Nobody => Err(diagnosis::nothing_listens()),
            Observation::Life(_) | Observation::Hidden => Ok(()),
        });
        *self.state.confirmed_at.lock() = known.is_ok().then(Instant::now);
        known
    }

    /// Like [`Self::application_known`], but reuses a recent success. That is enough to accept a write, because its
    /// delivery verifies the instance. If the application has just restarted, the write waits for the rebuild.
    pub(crate) fn application_recently_known(&self) -> Result<(), Trouble> {
        let is_recent = self.state.confirmed_at.lock().is_some_and(|at| at.elapsed() < CONFIRMATION_TTL);
        if is_recent && self.with_recorded_instance(|_| ()).is_some() {
            return Ok(());
        }
        self.application_known()
    }

    /// Repeats the check after the application has responded. A closed port is accepted here, because many
    /// servers stop listening before they drain their requests.
    ///
    /// # Errors
    /// The problem to return to the client with status 503.
    pub(crate) fn responder_known(&self) -> Result<(), Trouble> {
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
}
