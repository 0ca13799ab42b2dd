//! A replica's progress, as used for status, readiness, heartbeats and metrics.

use decree_wire::comparison::StateHash;
use decree_wire::heartbeat::{CallsFor, Digest, Rebuild, Refused, State, Trouble, Withheld};
use decree_wire::position::{Incarnation, Position};

use crate::replica::schema::Tally;

/// A snapshot of a replica's position and health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The replica's state. Never `Draining`, which only the sidecar as a whole reports.
    pub state: State,
    /// The incarnation of the log being applied, once known.
    pub incarnation: Option<Incarnation>,
    /// The last processed position, or `None` before the first entry.
    pub position: Option<Position>,
    /// The next position to process.
    pub next: Position,
    /// The log's version at this position, or `None` if it is unset or not known yet.
    pub version: Option<u32>,
    /// The log's end as last reported, or `None` if unknown.
    pub end: Option<Position>,
    /// The last known end while the log is unavailable. A lower bound on the real end.
    pub went_to: Option<Position>,
    /// The head recorded at sidecar startup, or `None` until the log has been reached.
    pub start_head: Option<Position>,
    /// Whether the replica has reached the startup head. While the log is unavailable: whether the previous
    /// sidecar process had reached it and the same application instance is still running.
    pub reached: bool,
    /// Estimated milliseconds to reach the startup head, once there is enough data for an estimate.
    pub remaining_ms: Option<u64>,
    /// Number of positions from `next` to `end`, if known.
    pub lag: Option<u64>,
    /// Age of the oldest unprocessed entry in milliseconds, if known.
    pub lag_ms: Option<u64>,
    /// The digest at [`Progress::position`], or `None` if the class has digests disabled.
    pub digest: Option<Digest>,
    /// The digest at the first entry past the last multiple of 256.
    pub compared: Option<Digest>,
    /// The class's digest generation at this position.
    pub digest_generation: u64,
    /// The result of the last state check, if any.
    pub state_hash: Option<StateHash>,
    /// The halt affects every agent alike, and the application's state is still consistent with the log.
    pub shared: bool,
    /// Why the replica is halted, waiting or disconnected.
    pub trouble: Option<Trouble>,
    /// A problem with the application that needs an administrator's judgment. The replica keeps running.
    pub suspicion: Option<Trouble>,
    /// Other findings about the application, at most one for each reason. The replica keeps running.
    pub warnings: Vec<Trouble>,
    /// Why the application's state is unknown. `None` if it is known or being rebuilt.
    pub unknown: Option<Trouble>,
    /// The restart or eviction needed to return the application to a known state.
    pub calls_for: Option<CallsFor>,
    /// The position of the delivery in doubt, if that is why the application's state is unknown.
    pub in_doubt: Option<Position>,
    /// The position of the poison command that halts the replica, if any.
    pub poisoned: Option<Position>,
    /// The command that the application has been refusing for longer than `overdueAfter`, if any.
    pub refused: Option<Refused>,
    /// Whether this agent has applied the held command. `None` if none is held or that is not settled yet.
    pub withheld: Option<Withheld>,
    /// Progress of the rebuild, if one is running.
    pub rebuild: Option<Rebuild>,
    /// The application's health.
    pub application: ApplicationHealth,
    /// Entry counts since the sidecar started.
    pub counts: Counts,
    /// Rebuild and in-doubt counts since the journal was created.
    pub tally: Tally,
}

/// The application's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplicationHealth {
    /// Not checked yet.
    Unknown,
    /// Its health check passes.
    Healthy,
    /// The health check fails, or the port refuses connections.
    Unwell(Trouble),
    /// It is healthy but rejects the next command, which is being retried.
    Refusing(Trouble),
    /// A delivery has had no response for `overdueAfter` and is still in flight.
    Overdue(Trouble),
}

/// Entries processed since the sidecar started, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Delivered, with an outcome.
    pub applied: u64,
    /// Applied commands whose status was 400 or higher.
    pub rejected: u64,
    /// Duplicates resolved from the deduplication window.
    pub duplicates: u64,
    /// Commands that reused another command's identity.
    pub reused: u64,
    /// Entries that were malformed, expired, unsuitable for this class, or skipped.
    pub void: u64,
    /// Control entries.
    pub control: u64,
    /// Delivery retries.
    pub retries: u64,
}

impl Progress {
    /// The command that the application keeps failing or refusing.
    pub(crate) fn blocked_at(&self) -> Option<Position> {
        self.poisoned.or(self.refused.map(|refused| refused.position))
    }

    /// Whether the replica has processed everything up to the reported end of the log.
    pub fn caught_up(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }

    /// The digest to send in heartbeat number `sequence`.
    ///
    /// Idle agents are compared at their current position, and busy ones at the last multiple of 256. Every
    /// second heartbeat prefers the latter, because agents under steady load rarely idle at the same
    /// position.
    pub(crate) fn reported_digest(&self, sequence: u64) -> Option<&Digest> {
        let here = if self.caught_up() { self.digest.as_ref() } else { None };
        let compared = self.compared.as_ref();
        if sequence.is_multiple_of(2) { here.or(compared) } else { compared.or(here) }
    }
}
