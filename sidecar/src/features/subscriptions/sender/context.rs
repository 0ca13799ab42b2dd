//! What all parts of a sender share: one subscription's ledger, log and endpoint.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::sleep;

use super::attempt::Attempt;
use crate::features::subscriptions::backlog::Logged;
use crate::features::subscriptions::state::SendFailure;
use crate::features::subscriptions::{Host, Subscriptions};
use crate::log::Log;
use crate::protocol::subscriptions::controls::Controls;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::protocol::subscriptions::record::{ControlStep, Record, Step};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Sender<'a> {
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) log: &'a dyn Log,
    pub(crate) host: &'a dyn Host,
    pub(crate) agent: &'a str,
    pub(crate) name: &'a str,
}

impl Sender<'_> {
    pub(super) fn read<T>(&self, read: impl FnOnce(&ActiveSubscription) -> Option<T>) -> Option<T> {
        read(self.subscriptions.state().ledger.get(self.name)?)
    }

    pub(super) fn controls<T>(&self, read: impl FnOnce(&Controls) -> Option<T>) -> Option<T> {
        self.read(|active| read(active.controls.as_ref()?))
    }

    pub(super) fn has_controls(&self) -> bool {
        self.controls(|_| Some(())).is_some()
    }

    /// Whether the endpoint must not be called now.
    pub(super) fn is_held(&self) -> bool {
        self.host.is_paused(self.name) || self.read(|active| Some(active.is_stopped())) == Some(true)
    }

    pub(super) async fn post(&self, logged: &Logged) -> Attempt {
        Attempt::new(self.host.post(self.name, &logged.event).await)
    }

    /// Retries for as long as this agent is the sender.
    pub(super) async fn append(&self, step: Step) -> Position {
        let entry = Record { subscription: self.name.into(), agent: self.agent.into(), step }.entry();
        loop {
            match self.log.append(&entry).await {
                Ok(position) => return position,
                // An unavailable log is reported elsewhere.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns once the ledger includes `step`.
    pub(super) async fn commit(&self, step: ControlStep) {
        let position = self.append(Step::Control(step)).await;
        self.subscriptions.read_back(position).await;
    }

    pub(super) fn report(&self, failure: Option<SendFailure>) {
        self.subscriptions.0.send_if_modified(|state| {
            let was_stalled = state.send_failures.remove(self.name).is_some_and(|before| before.is_stalled);
            if let Some(failure) = failure {
                if failure.is_stalled && !was_stalled {
                    tracing::warn!(subscription = self.name, problem = failure.why, "cannot send events");
                }
                state.send_failures.insert(self.name.to_owned(), failure);
            }
            false
        });
    }
}
