//! Decides whether a new command may be ordered, and when.

use decree_wire::command::Command;
use decree_wire::heartbeat::State;
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use tokio::time::sleep_until;

use super::Submission;
use crate::proposal::error::Error;
use crate::proposal::places::Place;
use crate::proposal::queue::{RESERVED_PENDING, Ticket};
use crate::proposal::write_gate::{self, WritePermit};
use crate::proposal::{Proposer, Wait};
use crate::telemetry::metrics::queue::Refusal;

/// The position assumed for a command that is not ordered yet, so that every recorded call counts as earlier.
const AFTER_ALL: Position = Position(u64::MAX);

impl<'a> Submission<'a> {
    /// Checks the payload's size, and takes one of the places for pending proposals.
    pub(super) async fn enter(&mut self, limit: usize, command: &Command) -> Result<Place<'a>, Error> {
        let proposer = self.proposer;
        let size = command.payload.len();
        if size > limit {
            return Err(Error::TooLarge(format!("{size} bytes exceed the limit of {limit}")));
        }
        let max_pending = proposer.max_pending();
        let place = proposer
            .places
            .try_take(max_pending + RESERVED_PENDING)
            .ok_or_else(|| proposer.queue.refuse(Refusal::Full))?;
        self.proxied.uses_reserve |= proposer.outstanding() > max_pending;
        if let Wait::Applied(_) = self.wait
            && let Some(release) = proposer.linger.release_time(proposer.backlog())
            // With keys, a new command need not wait for the backlog.
            && !proposer.replica.log().has_keys()
        {
            sleep_until(release.min(self.deadline.instant())).await;
        }
        Ok(place)
    }

    /// Checks a new command against the limits on arrivals, and takes its ticket. Returns whether it must wait for its turn.
    pub(super) fn admit(&mut self, command: &Command, is_enriched: bool) -> Result<bool, Error> {
        let Proposer { queue, quota, replica, overload, .. } = self.proposer;
        // A write that would be refused anyway neither waits nor uses the quota.
        drop(self.proposer.begin_write()?);
        let overload = *overload.borrow();
        if let Wait::Ordered(_) = self.wait
            && let Some(limit) = overload.and_then(|overload| overload.max_async_backlog)
            && self.proposer.unprocessed_entries() >= limit
        {
            return Err(queue.refuse(Refusal::AsyncBacklog));
        }
        quota.admit(command)?;
        let has_queue = overload
            .map_or_else(|| replica.log().has(LogCapability::DefaultQueue), |overload| overload.queue);
        let has_default_wait = self.proxied.has_default_wait;
        let uses_reserve = self.proxied.uses_reserve;
        self.ticket = match self.wait {
            Wait::Applied(_) if has_queue => Some(queue.join(
                command,
                self.deadline.instant(),
                has_default_wait,
                is_enriched,
                uses_reserve,
            )?),
            Wait::Applied(_) if uses_reserve => return Err(queue.refuse(Refusal::Full)),
            Wait::Applied(_) | Wait::Ordered(_) => None,
        };
        Ok(self.ticket.as_ref().is_some_and(Ticket::is_queued))
    }

    /// Waits in the queue. Recorded calls may extend the deadline meanwhile.
    pub(super) async fn wait_for_turn(&mut self) -> Result<(), Error> {
        let proposer = self.proposer;
        if let Some(ticket) = &mut self.ticket {
            ticket.wait(self.deadline.passed(AFTER_ALL, &proposer.renewals)).await?;
        }
        self.deadline.keep_renewals(AFTER_ALL, &proposer.renewals);
        // A request that arrived before a rebuild waits through it, as it would in the log.
        if proposer.progress.borrow().state != State::Rebuilding {
            proposer.require_following(self.deadline.instant()).await?;
        }
        Ok(())
    }
}

impl Proposer {
    /// Passes the write gate, unless the engine takes no writes at present.
    pub(super) fn begin_write(&self) -> Result<WritePermit<'_>, Error> {
        let permit = self.gate.enter().map_err(Error::NotFollowing)?;
        if self.replica.log().is_read_only() {
            return Err(Error::NotFollowing(write_gate::read_only()));
        }
        self.queues.refusal().map_or(Ok(permit), |what| Err(Error::Busy { what }))
    }

    fn unprocessed_entries(&self) -> u64 {
        self.known_end().0.saturating_sub(self.next().0)
    }

    /// The number of pending proposals that wait for the log or the replica.
    fn backlog(&self) -> usize {
        self.outstanding().saturating_sub(self.enriching.taken())
    }
}
