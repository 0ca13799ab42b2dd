//! Tells the proxy whether the application's state is known, so that it may serve a read.

use std::sync::Arc;

use decree_wire::heartbeat::Trouble;

use super::Handle;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::replica::diagnosis;
use crate::replica::state::traffic::PassThroughGuard;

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

    /// A number that changes when the application restarts or is rebuilt. `None` if no instance is known.
    pub(crate) fn instance_tag(&self) -> Option<u32> {
        self.state.instance_tag()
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
}
