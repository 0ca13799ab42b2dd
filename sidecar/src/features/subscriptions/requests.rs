//! Appends people's requests to skip or resend a subscription's events, or to resume it. The sender carries them out.

use std::time::Duration;

use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use decree_wire::subscription::{Action, Request};
use tokio::time::{sleep, timeout};

use super::state::State;
use super::{Host, Subscriptions};
use crate::log::{self, Log};
use crate::protocol::subscriptions::record::{ControlStep, Record, Step};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request would have no effect.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Log(#[from] log::Error),
}

/// The events that a request concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Accepted {
    pub(crate) events: usize,
    /// Further events that cannot be sent again, because the log no longer has them.
    pub(crate) trimmed: usize,
}

pub(crate) struct Requests<'a> {
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) log: &'a dyn Log,
    pub(crate) agent: &'a str,
    pub(crate) name: &'a str,
}

impl Requests<'_> {
    /// Returns once `action` is in the log.
    pub(crate) async fn submit(&self, action: Action) -> Result<Accepted, Error> {
        let earliest = self.log.earliest_event().await?;
        let accepted = self.check(&action, earliest).map_err(Error::Refused)?;
        self.append(ControlStep::Action(action)).await?;
        Ok(accepted)
    }

    /// `earliest` is the position from which the log has events.
    fn check(&self, action: &Action, earliest: Position) -> Result<Accepted, String> {
        let state = self.subscriptions.state();
        let active = state.ledger.get(self.name).ok_or("the subscription was removed")?;
        if let Some(class) = &active.class {
            return Err(format!(
                "its events go to class {class}. Only an endpoint's can be skipped or sent again"
            ));
        }
        let controls = active.controls.as_ref().ok_or_else(|| {
            let level = LogCapability::EventControls.first_level();
            format!("this needs protocol level {level}. ProtocolLevelPending says what the log waits for")
        })?;
        controls.check(action, active.next_event())?;
        match action {
            Action::Resend(numbers) => {
                let selected = controls.select(numbers)?;
                let trimmed = selected.iter().filter(|event| event.entry < earliest).count();
                if trimmed == selected.len() {
                    return Err("the log no longer has these events".into());
                }
                Ok(Accepted { events: selected.len() - trimmed, trimmed })
            }
            Action::Skip(_) => Ok(Accepted { events: 1, trimmed: 0 }),
            _ => Ok(Accepted { events: usize::try_from(active.backlog()).unwrap_or(usize::MAX), trimmed: 0 }),
        }
    }

    /// Appends each new request from the configuration. Every agent does, and only the first counts. Runs until dropped.
    pub(super) async fn forward_configured(&self, host: &dyn Host) {
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(request) = host.request(self.name) else { continue };
            // An unavailable log is reported elsewhere.
            if self.is_new(&self.subscriptions.state(), &request) {
                let _ = self.append(ControlStep::Request(request)).await;
            }
        }
    }

    fn is_new(&self, state: &State, request: &Request) -> bool {
        let endpoint = state.ledger.get(self.name).filter(|active| active.class.is_none());
        let Some(controls) = endpoint.and_then(|active| active.controls.as_ref()) else { return false };
        // An agent that has not joined may still be reading the history.
        state.quorum.has_joined()
            && controls.last_request.as_ref().is_none_or(|last| last.request.number < request.number)
    }

    async fn append(&self, step: ControlStep) -> Result<(), log::Error> {
        let record =
            Record { subscription: self.name.into(), agent: self.agent.into(), step: Step::Control(step) };
        let position = self.log.append(&record.entry()).await?;
        // The request is committed, even if this agent is slow to read it.
        let _ = timeout(READ_BACK_TIMEOUT, self.subscriptions.read_back(position)).await;
        Ok(())
    }
}
