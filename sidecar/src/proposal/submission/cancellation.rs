//! Cancels what the command's rule asks for: the earlier commands of its key, or itself once its client has left.

use std::time::Duration;

use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;

use super::Submission;
use crate::app::request_summary;
use crate::proposal::cancel::{Canceler, Client, DisconnectGuard};
use crate::proposal::error::Error;

impl<'a> Submission<'a> {
    fn canceler(&self) -> Option<&'a Canceler> {
        self.proposer.canceler.as_ref().filter(|canceler| canceler.check_support().is_ok())
    }

    /// Cancels the commands that are in the log already. The request may then wait in the queue behind them.
    pub(super) async fn cancel_on_arrival(&self, stop: &Command) {
        let Some(canceler) = self.canceler() else { return };
        let of_any_caller = self.proxied.cancellation.cancels_any_caller;
        // A failure is reported when this is repeated, after the append.
        let _ = canceler.cancel_earlier(stop, of_any_caller, self.proposer.known_end()).await;
    }

    /// Cancels those that were ordered since, up to the request's own `position`.
    pub(super) async fn cancel_before(&self, stop: &Command, position: Position) -> Result<(), Error> {
        let Some(canceler) = self.canceler() else { return Ok(()) };
        let canceled = canceler.cancel_earlier(stop, self.proxied.cancellation.cancels_any_caller, position);
        canceled.await.map_err(|error| Error::NotApplied {
            id: stop.id.clone().unwrap_or_default(),
            position,
            why: format!("the earlier commands of its key may not be canceled: {error}"),
        })
    }

    /// Call it right before the append.
    pub(super) fn watch_client(&self, command: &Command, identity: &Identity) -> Option<DisconnectGuard> {
        let grace = Duration::from_millis(self.proxied.cancellation.cancel_on_disconnect_ms?);
        let client = Client {
            identity: identity.clone(),
            caller: request_summary::caller(command).cloned(),
            entry_from: self.proposer.known_end(),
        };
        Some(self.canceler()?.guard(client, grace))
    }
}
