//! Proposal errors.

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;

use crate::{log, replica};

/// Why the replica applies nothing, if that is because its revision is not the active one.
pub(super) fn inactive(progress: &replica::Progress) -> Option<Trouble> {
    let reasons = [reason::AWAITING_HANDOVER, reason::CODE_CHANGED, reason::HANDOVER_FAILED, reason::RETIRED];
    let Trouble { reason, message } =
        progress.trouble.as_ref().filter(|trouble| reasons.contains(&trouble.reason.as_str()))?;
    Some(Trouble { reason: reason.clone(), message: format!("{message} Retry at a ready pod.") })
}

/// A failed proposal. The messages tell the client what to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Too many proposals are pending.
    #[error("{what} at this agent; try again in a moment")]
    Busy {
        /// The limit that was reached, phrased as a clause.
        what: &'static str,
    },
    /// The agent has used up its quota.
    #[error(
        "this agent's quota of {per_second} {unit} per second is used up; slow down, or raise spec.quota"
    )]
    OverQuota {
        /// The limit that was reached.
        per_second: u64,
        /// `commands` or `bytes`.
        unit: &'static str,
        /// The time until the command would be admitted.
        retry_after: std::time::Duration,
    },
    /// The command exceeds the log's size limit.
    #[error("the command is too large for the log: {0}; send less data, or a reference to it")]
    TooLarge(String),
    /// The agent is shutting down.
    #[error("this agent is shutting down; send the command to another agent with the same id")]
    Draining,
    /// The replica is not applying the log, so it could not produce an outcome.
    #[error("this agent is not applying the log: {}", .0.message)]
    NotFollowing(Trouble),
    /// A different command already has this identity.
    #[error(
        "id {id:?} belongs to the command at position {of}, whose method, target, type or body differs; if this is \
         a retry, that command is already committed and must not be sent under another id; only a different \
         command needs its own id"
    )]
    Reused {
        /// The command's id.
        id: String,
        /// The position of the other command.
        of: Position,
    },
    /// An identical command with this identity came from another client.
    #[error(
        "a command with id {id:?} was applied at position {of} for a client with other credentials, which alone gets \
         its response; if this is a retry, do not send it under another id; another client's command needs its own id"
    )]
    OtherCaller {
        /// The command's id.
        id: String,
        /// The position of the other command.
        of: Position,
    },
    /// The command was applied, but its outcome was evicted, too large to retain, or aborted by the application.
    #[error(
        "the command was applied at position {of}, but its outcome was not retained or the application aborted \
         the response; do not send it again"
    )]
    Gone {
        /// The command's id.
        id: String,
        /// The command's position.
        of: Position,
    },
    /// The command is void, so no replica of this class delivers it.
    #[error(
        "the command was committed at position {position} but is not delivered to applications of this class: {why}"
    )]
    Void {
        /// The command's id.
        id: String,
        /// The command's position.
        position: Position,
        /// Why the command is void.
        why: String,
    },
    /// The command was skipped as a poison command.
    #[error(
        "the command at position {of} was skipped on all agents because it failed or crashed the application \
         on every attempt; fix the cause, then send it with a new id"
    )]
    Skipped {
        /// The command's id.
        id: String,
        /// The command's position.
        of: Position,
    },
    /// The command may or may not have been committed.
    #[error("the command may or may not have been committed ({why}); it is safe to retry with id {id:?}")]
    NotOrdered {
        /// The command's id.
        id: String,
        /// The cause.
        why: String,
    },
    /// The command is committed, but this agent has not applied it yet.
    #[error(
        "the command is committed at position {position} but not yet applied by this agent ({why}); it is \
         safe to retry with id {id:?} in the Idempotency-Key header, which fetches the outcome; to wait longer, \
         send \"Prefer: wait=300\""
    )]
    NotApplied {
        /// The command's id.
        id: String,
        /// The command's position.
        position: Position,
        /// What the replica is waiting for.
        why: String,
    },
    /// The command was definitely not committed.
    #[error("the command was not committed: {source}; it is safe to retry with id {id:?}")]
    Log {
        /// The command's id.
        id: String,
        /// The log's error.
        source: log::Error,
    },
    /// The replica's store failed.
    #[error("cannot look up the command: {0}")]
    Replica(#[from] replica::Error),
}
