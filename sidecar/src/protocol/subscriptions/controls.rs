//! The part of a subscription's ledger that people see and change: refused events, resends and stops. No I/O.

use std::sync::Arc;

use decree_wire::position::Position;
use decree_wire::subscription::{Action, HandledRequest, Refusal};
use serde::{Deserialize, Serialize};

use super::record::{Reason, Refused, Stop};

/// The list forgets the oldest refusals beyond this.
const MAX_LISTED: usize = 1000;
/// Only this many of the newest keep their details, because the journal and every snapshot store the list.
const MAX_DETAILED: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Controls {
    pub(crate) stop: Option<Stop>,
    /// The last entry that changed what the sender does next.
    pub(crate) requested_at: Position,
    pub(crate) last_request: Option<HandledRequest>,
    /// The event that the sender must pass over.
    pub(crate) skip: Option<u64>,
    /// The last refused event, while the endpoint has accepted none since.
    pub(crate) tentative: Option<u64>,
    /// The number of refused events that the endpoint has accepted since.
    recovered: u64,
    pub(crate) refused: Arc<RefusedEvents>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RefusedEvents {
    /// The last entry that changed them.
    pub(crate) changed_at: Position,
    /// In the order of their refusal.
    pub(crate) listed: Vec<Listed>,
    /// They are sent in this order, before the backlog.
    pub(crate) resends: Vec<Resend>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Listed {
    pub(crate) event: Refused,
    /// The log time of the refusal.
    pub(crate) time: i64,
    /// A resend found that the log no longer has the event.
    pub(crate) is_trimmed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Resend {
    pub(crate) listed: Listed,
    /// Its entry is a new copy, which no trim deletes.
    pub(crate) is_copied: bool,
    /// Nobody asked for it. Its refusal was withdrawn.
    pub(crate) is_automatic: bool,
}

impl Controls {
    /// `position` is that of the settings entry from which the subscription has them.
    pub(crate) fn new(position: Position) -> Self {
        let refused = RefusedEvents { changed_at: position, ..RefusedEvents::default() };
        Self { refused: Arc::new(refused), ..Self::default() }
    }

    /// The number of refused events that are queued again or have been accepted.
    pub(crate) fn resent(&self) -> u64 {
        self.recovered + self.refused.resends.len() as u64
    }

    /// The newest refusal that nobody asked for.
    pub(crate) fn last_refusal(&self) -> Option<Refusal> {
        let Listed { event, time, .. } =
            self.refused.listed.iter().rfind(|listed| listed.event.reason != Reason::Skipped)?;
        let refusal = Refusal {
            cause: event.cause,
            status: event.reason.status(),
            time: *time,
            event: Some(event.number),
        };
        Some(refusal)
    }

    /// The event whose refusal is tentative.
    pub(crate) fn tentative_event(&self) -> Option<&Refused> {
        let number = self.tentative?;
        self.refused.listed.iter().map(|listed| &listed.event).rfind(|event| event.number == number)
    }

    /// The first entry with a refused event that is sent again, or may be without a request.
    ///
    /// A requested resend counts only once it is copied, because the log may have lost the original long ago.
    pub(crate) fn needed_from(&self) -> Option<Position> {
        let resends = self.refused.resends.iter().filter(|resend| resend.is_copied || resend.is_automatic);
        let events = resends.map(|resend| &resend.listed.event).chain(self.tentative_event());
        events.map(|event| event.entry).min()
    }

    /// Whether the sender has something to do even while the endpoint is paused or stopped.
    pub(crate) fn has_open_request(&self) -> bool {
        self.skip.is_some() || self.refused.resends.iter().any(|resend| !resend.is_copied)
    }

    fn change(&mut self, position: Position) -> &mut RefusedEvents {
        let refused = Arc::make_mut(&mut self.refused);
        refused.changed_at = position;
        refused
    }

    pub(crate) fn list(&mut self, listed: Listed, position: Position) {
        let all = &mut self.change(position).listed;
        all.push(listed);
        all.drain(..all.len().saturating_sub(MAX_LISTED));
        let undetailed = all.len().saturating_sub(MAX_DETAILED);
        for listed in &mut all[..undetailed] {
            listed.event.details = None;
        }
    }

    /// An endpoint's response can quote its event, so an erasure covers it if the event's cause precedes `before`.
    pub(crate) fn erase_details(&mut self, before: Position, position: Position) {
        if let Some(stop) = &mut self.stop {
            stop.excerpt.clear();
        }
        let RefusedEvents { listed, resends, .. } = self.change(position);
        let all = listed.iter_mut().chain(resends.iter_mut().map(|resend| &mut resend.listed));
        for listed in all.filter(|listed| listed.event.cause < before) {
            listed.event.details = None;
        }
    }

    /// The listed events that `numbers` select, or why they cannot be sent again. No numbers select all.
    pub(crate) fn select(&self, numbers: &[u64]) -> Result<Vec<&Refused>, String> {
        let mut selected = Vec::new();
        for Listed { event, is_trimmed, .. } in &self.refused.listed {
            let is_named = numbers.contains(&event.number);
            if is_named && *is_trimmed {
                return Err(format!("the log no longer has event {}", event.number));
            }
            if is_named || numbers.is_empty() && !is_trimmed {
                selected.push(event);
            }
        }
        match numbers.iter().find(|number| selected.iter().all(|event| event.number != **number)) {
            Some(number) => Err(format!("event {number} is not listed as refused")),
            None if selected.is_empty() => Err("the log has no refused event".into()),
            None => Ok(selected),
        }
    }

    /// Returns why `action` would have no effect. `next` is the event that is sent next.
    pub(crate) fn check(&self, action: &Action, next: Option<u64>) -> Result<(), String> {
        match (action, next) {
            (Action::Skip(number), Some(next)) if *number == next => Ok(()),
            (Action::Skip(number), Some(next)) => {
                Err(format!("only the next event can be skipped, and that is {next}, not {number}"))
            }
            (Action::Skip(_), None) => Err("no event is waiting".into()),
            (Action::Resend(numbers), _) => self.select(numbers).map(drop),
            (Action::Resume, _) => Ok(()),
        }
    }

    /// Takes the action in the entry at `position`, unless [`Self::check`] fails.
    pub(crate) fn act(
        &mut self,
        action: &Action,
        next: Option<u64>,
        position: Position,
    ) -> Result<(), String> {
        self.check(action, next)?;
        match action {
            Action::Skip(number) => self.skip = Some(*number),
            Action::Resend(numbers) => {
                let mut numbers: Vec<_> = self.select(numbers)?.iter().map(|event| event.number).collect();
                numbers.sort_unstable();
                self.queue(&numbers, false, position);
            }
            _ => self.stop = None,
        }
        self.requested_at = position;
        Ok(())
    }

    /// Queues the tentatively refused event again.
    pub(crate) fn withdraw(&mut self, number: u64, position: Position) -> Option<()> {
        self.tentative.take_if(|tentative| *tentative == number)?;
        self.queue(&[number], true, position);
        self.requested_at = position;
        Some(())
    }

    /// `numbers` are sorted.
    fn queue(&mut self, numbers: &[u64], is_automatic: bool, position: Position) {
        self.tentative.take_if(|tentative| numbers.contains(tentative));
        let refused = self.change(position);
        let is_selected = |listed: &mut Listed| numbers.binary_search(&listed.event.number).is_ok();
        let selected = refused.listed.extract_if(.., is_selected);
        refused.resends.extend(selected.map(|listed| Resend { listed, is_copied: false, is_automatic }));
        refused.resends.sort_by_key(|resend| resend.listed.event.number);
    }

    fn resend_index(&self, number: u64, entry: Position) -> Option<usize> {
        let mut events = self.refused.resends.iter().map(|resend| &resend.listed.event);
        events.position(|event| event.number == number && event.entry == entry)
    }

    /// Removes the resend of the event in `entry`, if there is one.
    pub(crate) fn end_resend(&mut self, number: u64, entry: Position, position: Position) -> Option<Listed> {
        let index = self.resend_index(number, entry)?;
        Some(self.change(position).resends.remove(index).listed)
    }

    pub(crate) fn mark_copied(&mut self, number: u64, entry: Position, position: Position) -> Option<()> {
        let index = self.resend_index(number, entry)?;
        let resend = &mut self.change(position).resends[index];
        resend.listed.event.entry = position;
        resend.is_copied = true;
        Some(())
    }

    pub(crate) fn mark_trimmed(&mut self, number: u64, entry: Position, position: Position) -> Option<()> {
        let listed = self.end_resend(number, entry, position)?;
        self.list(Listed { is_trimmed: true, ..listed }, position);
        Some(())
    }

    pub(crate) fn mark_resent(&mut self, number: u64, entry: Position, position: Position) -> Option<()> {
        self.end_resend(number, entry, position)?;
        self.recovered += 1;
        self.tentative = None;
        Some(())
    }
}
