//! Chooses the event that is sent next: first those that are sent again, and then the backlog.

use decree_wire::position::Position;

use super::context::{POLL_INTERVAL, Sender};
use crate::features::subscriptions::backlog::{self, Backlog, Logged};
use crate::features::subscriptions::state::State;
use crate::log;
use crate::protocol::subscriptions::controls::Resend;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::protocol::subscriptions::record::{ControlStep, Refused};

/// Why an event is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    InOrder,
    /// Its refusal was withdrawn.
    Withdrawn,
    /// Somebody asked for it.
    Requested,
}

#[derive(Debug)]
pub(super) struct Next {
    pub(super) logged: Logged,
    pub(super) turn: Turn,
    /// The last request before the event was chosen.
    pub(super) requested_at: Position,
}

impl Next {
    /// Whether the event is still the one to send. A request or an earlier sender may have changed that.
    pub(super) fn is_due(&self, active: &ActiveSubscription) -> bool {
        let is_waiting = match self.turn {
            Turn::InOrder => active.sent < self.logged.number,
            Turn::Withdrawn | Turn::Requested => active.next_event() == Some(self.logged.number),
        };
        is_waiting
            && active.controls.as_ref().is_none_or(|controls| controls.requested_at == self.requested_at)
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    backlog: Option<Backlog>,
}

impl Queue {
    /// Returns `None` if there is no event yet. `count` is the number of events that are known to be finished.
    pub(super) async fn next(&mut self, sender: &Sender<'_>, count: u64) -> Result<Option<Next>, log::Error> {
        let requested_at = sender.controls(|controls| Some(controls.requested_at)).unwrap_or_default();
        // Every resend is copied before any is sent, so that no trim can delete one while it waits.
        let resend = sender.controls(|controls| {
            let resends = &controls.refused.resends;
            resends.iter().find(|resend| !resend.is_copied).or(resends.first()).cloned()
        });
        if let Some(resend) = resend {
            let turn = if resend.is_automatic { Turn::Withdrawn } else { Turn::Requested };
            let logged = load_resend(sender, &resend).await?;
            return Ok(logged.map(|logged| Next { logged, turn, requested_at }));
        }
        if let Some(backlog) = &mut self.backlog {
            let logged = backlog.after(sender.log, count).await?;
            return Ok(logged.map(|logged| Next { logged, turn: Turn::InOrder, requested_at }));
        }
        if let Some(from) = sender.read(|active| active.unsent_from) {
            self.backlog = Some(Backlog::open(sender.log, sender.name, from).await?);
        } else {
            let has_backlog =
                |state: &State| state.ledger.get(sender.name).is_some_and(|active| active.backlog() > 0);
            sender.subscriptions.wait(POLL_INTERVAL, has_backlog).await;
        }
        Ok(None)
    }
}

/// Returns `None` if it had to append a copy first.
async fn load_resend(sender: &Sender<'_>, resend: &Resend) -> Result<Option<Logged>, log::Error> {
    let Refused { number, entry, .. } = resend.listed.event;
    match backlog::load(sender.log, sender.name, number, entry).await? {
        Some(event) if resend.is_copied => Ok(Some(Logged { number, entry, event })),
        mut event => {
            if let Some(event) = &mut event {
                event.release();
            }
            sender.commit(ControlStep::Copy { number, entry, event }).await;
            Ok(None)
        }
    }
}
