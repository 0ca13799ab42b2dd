//! What the log holds about recorded calls.

use decree_wire::hook::direct::DirectAddresses;
use decree_wire::hook::route::Routes;
use decree_wire::position::Position;

use super::note::CallId;

pub(crate) mod error_event;
pub(crate) mod ledger;
pub(crate) mod message;
pub(crate) mod records;
pub(crate) mod retry;
pub(crate) mod span;
pub(crate) mod stream;
pub(crate) mod transcript;
pub(crate) mod usage;

use records::Responses;
use span::CallSpan;

/// Which of a command's calls are recorded, and where.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recording<'a> {
    pub(crate) upstreams: &'a [String],
    /// Those of them that the hook reaches by their URL, if any.
    pub(crate) routed: Option<&'a Routes>,
    /// The hook routes every other HTTP call too, except those to the `direct` addresses.
    pub(crate) records_all: bool,
    pub(crate) direct: Option<&'a DirectAddresses>,
    /// Those of the upstreams whose streamed responses are recorded in pieces.
    pub(crate) streamed: &'a [String],
    /// Whether calls follow redirects and ignore multipart boundaries.
    pub(crate) normalizes: bool,
    /// Whether the renewals of several calls share an entry, and responses have the higher limits of that level.
    pub(crate) batches_notes: bool,
    /// A pod of this class took the command's request, and is the first to claim its calls.
    pub(crate) is_proposed_by_class: bool,
    /// The command is delivered with a generator.
    pub(crate) has_hook: bool,
    /// The class has `concurrency`, so a call must name its command.
    pub(crate) requires_mark: bool,
    /// The command may overlap earlier ones.
    pub(crate) has_key: bool,
    pub(crate) span: CallSpan,
    /// Its handler counts as ended at the response, and may still call upstreams.
    pub(crate) is_detached: bool,
    /// The responses in a snapshot. Otherwise they are in the log.
    pub(crate) stored: Option<&'a Responses>,
    /// In a snapshot, the status of the command's own response if the application aborted it.
    pub(crate) aborted_status: Option<u16>,
}

/// A call that failed in a way that may pass, and that the application did not repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailedCall {
    pub(crate) upstream: String,
    pub(crate) status: u16,
    /// The same call in the next attempt.
    pub(crate) retry: CallId,
}

/// The command that a `decree-command` header names, if any.
pub(crate) fn marked_position(mark: &[u8]) -> Option<Position> {
    std::str::from_utf8(mark).ok()?.parse().ok().map(Position)
}
