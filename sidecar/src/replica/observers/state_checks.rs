//! Hashes the application's state between two entries, for `app.stateCheck`.
//!
//! Agents must check at the same positions, without a log entry for it. Under load, they check wherever log time
//! crosses a multiple of the interval. Idle agents are all at the log's end, and check once per interval.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use tokio::time::Instant;

use crate::app::instance::InstanceId;
use crate::app::instance::verdict::Observation;
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::ActiveSettings;
use crate::replica::delivery::Dispatcher;
use crate::replica::handle::Handle;
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};
use crate::replica::state::ReplicaState;
use crate::replica::state_checker::{Ignored, StateChecker};
use crate::replica::{diagnosis, server_header};

#[derive(Debug)]
pub(crate) struct StateChecks {
    state: Arc<ReplicaState>,
    restart: Restart,
    pub(crate) checker: Option<StateChecker>,
    last_check: Option<Instant>,
    /// The replica's position at the previous poll.
    polled_at: Option<Position>,
    /// The last result, until a delivery may have changed the state.
    expected: Option<(InstanceId, StateHash)>,
    ignored: Ignored,
}

impl Observer for StateChecks {
    fn delivering(&mut self) {
        self.expected = None;
    }

    fn applied(&mut self, applied: &Applied) -> Result<(), Error> {
        self.adopt(applied.entry.settings_after());
        if applied.entry.resets_digest() {
            self.expected = None;
        }
        // No state check would notice a worker's restart.
        if let Some(server) =
            applied.exchange().and_then(|(_, outcome)| server_header::pre_fork_server(outcome))
            && !self.state.has_warning(reason::PRE_FORK_SERVER)
            && self.interval_ms().is_none()
        {
            self.state.warn(diagnosis::pre_fork_server(server));
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        reset.current().into_iter().for_each(|current| self.adopt(&current.settings));
    }
}

impl StateChecks {
    pub(super) fn new(restart: Restart, state: Arc<ReplicaState>) -> Self {
        Self {
            state,
            restart,
            checker: None,
            last_check: None,
            polled_at: None,
            expected: None,
            ignored: Ignored::default(),
        }
    }

    /// Follows the log's settings, so that all agents and snapshots hash the state at one position alike.
    fn adopt(&mut self, settings: &ActiveSettings) {
        let (field_order, pointers) =
            (settings.class.extensions.ignore_field_order, &settings.class.extensions.state_ignore);
        if (self.ignored.field_order, &self.ignored.pointers) != (field_order, pointers) {
            self.ignored = Ignored { field_order, pointers: pointers.clone() };
            self.expected = None;
        }
    }

    /// The path to request, or `None` without `app.stateCheck`.
    pub(crate) fn path(&self) -> Option<String> {
        self.checker.as_ref()?.path()
    }

    fn interval_ms(&self) -> Option<u64> {
        self.checker.as_ref()?.interval_ms()
    }

    /// The interval between checks. There are none during a replay.
    pub(crate) fn active_interval_ms(&self) -> Option<u64> {
        self.interval_ms().filter(|_| self.state.reached())
    }

    /// Returns whether no entry has arrived since the previous poll, and the last check is an interval old.
    pub(crate) fn poll(&mut self, position: Option<Position>) -> bool {
        let is_idle = std::mem::replace(&mut self.polled_at, position) == position;
        let Some(interval) = self.interval_ms().map(Duration::from_millis) else {
            self.state.set_state_hash(None);
            self.state.clear_warning(reason::STATE_CHANGED);
            self.state.clear_warning(reason::STATE_CHECK_FAILED);
            return false;
        };
        self.state.clear_warning(reason::PRE_FORK_SERVER);
        is_idle && self.state.reached() && self.last_check.is_none_or(|time| time.elapsed() >= interval)
    }

    /// Hashes and publishes the state, which is that after `position`. Returns `None` without `app.stateCheck`.
    pub(crate) async fn hash(
        &mut self,
        position: Position,
        dispatcher: &mut Dispatcher,
    ) -> Result<Option<StateHash>, String> {
        let Some((checker, path)) = self.checker.as_ref().zip(self.path()) else { return Ok(None) };
        let instance = self.settled_instance().ok_or("the application's state is unknown")?;
        // The application may serve only one connection at a time.
        dispatcher.disconnect().await;
        let hash = {
            let _busy = Handle::new(Arc::clone(&self.state)).track_pass_through();
            checker.hash(&path, &self.ignored).await
        };
        self.last_check = Some(Instant::now());
        // A restarted application would have returned an empty state.
        if self.settled_instance().as_ref() != Some(&instance) {
            return Err("the application restarted".into());
        }
        let hash = hash.inspect_err(|why| self.state.warn(diagnosis::state_check_failed(why)))?;
        let found = StateHash { position, path, hash };
        self.state.clear_warning(reason::STATE_CHECK_FAILED);
        let differs = |(same, before): &(InstanceId, StateHash)| {
            *same == instance && before.path == found.path && before.hash != found.hash
        };
        if self.expected.as_ref().is_some_and(differs) {
            self.state.warn(diagnosis::state_changed(&found.path, position));
        }
        self.state.set_state_hash(Some(found.clone()));
        self.expected = Some((instance, found.clone()));
        Ok(Some(found))
    }

    /// The listening instance, if it holds exactly the applied commands.
    fn settled_instance(&self) -> Option<InstanceId> {
        let instance = match self.state.observe() {
            Observation::Life(instance) => instance,
            Observation::Hidden => InstanceId::unidentified(),
            Observation::Nobody => return None,
        };
        (!self.state.in_doubt() && self.state.is_instance_known(self.restart)).then_some(instance)
    }
}
