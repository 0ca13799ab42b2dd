//! What agents write to the log for each other, and what follows from it. No I/O.
//!
//! Every agent derives the same result from the same entries, so a change here usually needs a protocol level.

pub(crate) mod acknowledgments;
pub(crate) mod call_entries;
pub(crate) mod call_request;
pub(crate) mod calls;
pub(crate) mod cloud_event;
pub(crate) mod erasure;
pub(crate) mod long_commands;
pub(crate) mod note;
pub(crate) mod pacing;
pub(crate) mod rank;
pub(crate) mod revisions;
pub(crate) mod rounds;
pub(crate) mod snapshot_key;
pub(crate) mod subscriptions;
pub(crate) mod vote;
