//! Hashes the application's state between two entries, for `app.stateCheck`.
//!
//! Agents must check at the same positions, without a log entry for it. Under load, they check wherever log time
//! crosses a multiple of the interval. Idle agents are all at the log's end, and check once per interval.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::entry::Entry;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::app::Outcome;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::Observation;
use crate::replica::handle::Handle;
use crate::replica::progress::ApplicationHealth;
use crate::replica::schema::Checkpoint;
use crate::replica::state_checker::StateChecker;
use crate::replica::{diagnosis, server_header};

impl ApplyLoop {
    /// Whether `entry` is the first one in a new interval of log time.
    pub(super) fn is_state_check_due(&self, entry: &Entry) -> bool {
        self.stands.as_ref().is_some_and(|(checkpoint, _)| self.is_state_check_due_after(checkpoint, entry))
    }

    /// Whether `entry` is in a later interval of log time than `checkpoint`.
    pub(super) fn is_state_check_due_after(&self, checkpoint: &Checkpoint, entry: &Entry) -> bool {
        let Some(interval) = self.state_checker.as_ref().and_then(StateChecker::interval_ms) else {
            return false;
        };
        let index = |log_time: i64| u64::try_from(log_time).ok()?.checked_div(interval);
        index(entry.log_time) > index(checkpoint.log_time) && self.board.reached()
    }

    /// Checks the state if no entry has arrived since the previous call, and the last check is an interval old.
    pub(super) async fn check_state_if_idle(&mut self, stop: &CancellationToken) {
        let position = self.position();
        let Some(checker) = &mut self.state_checker else { return };
        let is_idle = std::mem::replace(&mut checker.polled_at, position) == position;
        let Some(interval) = checker.interval_ms().map(Duration::from_millis) else {
            self.board.set_state_hash(None);
            self.board.clear_warning(reason::STATE_CHANGED);
            return self.board.clear_warning(reason::STATE_CHECK_FAILED);
        };
        self.board.clear_warning(reason::PRE_FORK_SERVER);
        if is_idle && self.board.reached() && checker.checked.is_none_or(|time| time.elapsed() >= interval) {
            self.check_state(stop).await;
        }
    }

    pub(super) async fn check_state(&mut self, stop: &CancellationToken) {
        let is_healthy =
            self.board.with_progress(|progress| progress.application == ApplicationHealth::Healthy);
        if let Some(position) = self.position().filter(|_| is_healthy) {
            // A failure has been reported as a warning.
            let _ = stop.run_until_cancelled(self.hash_state(position)).await;
        }
    }

    /// Hashes and publishes the state, which is that after `position`. Returns `None` without `app.stateCheck`.
    pub(super) async fn hash_state(&mut self, position: Position) -> Result<Option<StateHash>, String> {
        let Some(path) = self.state_checker.as_ref().and_then(StateChecker::path) else { return Ok(None) };
        let instance = self.settled_instance().ok_or("the application's state is unknown")?;
        // The application may serve only one connection at a time.
        self.courier.disconnect().await;
        let Some(checker) = &self.state_checker else { return Ok(None) };
        let hash = {
            let _busy = Handle::new(Arc::clone(&self.board)).asks();
            checker.hash(&path).await
        };
        // A restarted application would have returned an empty state.
        let has_restarted = self.settled_instance().as_ref() != Some(&instance);
        let Some(checker) = &mut self.state_checker else { return Ok(None) };
        checker.checked = Some(Instant::now());
        if has_restarted {
            return Err("the application restarted".into());
        }
        let hash = hash.inspect_err(|why| self.board.warn(diagnosis::state_check_failed(why)))?;
        let state = StateHash { position, path, hash };
        self.board.clear_warning(reason::STATE_CHECK_FAILED);
        let differs = |(same, before): &(InstanceId, StateHash)| {
            *same == instance && before.path == state.path && before.hash != state.hash
        };
        if checker.expected.as_ref().is_some_and(differs) {
            self.board.warn(diagnosis::state_changed(&state.path, position));
        }
        self.board.set_state_hash(Some(state.clone()));
        checker.expected = Some((instance, state.clone()));
        Ok(Some(state))
    }

    /// The listening instance, if it holds exactly the applied commands.
    fn settled_instance(&self) -> Option<InstanceId> {
        let instance = match Observation::of(self.board.life.current()) {
            Observation::Life(instance) => instance,
            Observation::Hidden => InstanceId::unseen(),
            Observation::Nobody => return None,
        };
        (!self.board.in_doubt() && self.check_instance().is_ok()).then_some(instance)
    }

    /// Allows the next check to have a different result.
    pub(super) fn expect_state_change(&mut self) {
        self.state_checker.iter_mut().for_each(|checker| checker.expected = None);
    }

    /// Warns if the response names a pre-fork server and no state check would notice a worker's restart.
    pub(super) fn warn_of_workers(&self, outcome: &Outcome) {
        if let Some(server) = server_header::pre_fork_server(outcome)
            && !self.board.has_warning(reason::PRE_FORK_SERVER)
            && self.state_checker.as_ref().and_then(StateChecker::interval_ms).is_none()
        {
            self.board.warn(diagnosis::pre_fork_server(server));
        }
    }
}
