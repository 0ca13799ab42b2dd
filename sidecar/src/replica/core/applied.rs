//! An entry with its result, and what that result adds to the digest.

use std::sync::Arc;

use decree_wire::comparison::ResponseFingerprint;
use decree_wire::level::LogCapability;
use decree_wire::position::Position;

use super::decision::Decided;
use crate::app::{Delivery, Outcome};
use crate::protocol::note::Note;
use crate::replica::schema::{ApplyResult, Chain};

/// A processed entry.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) entry: Arc<Decided>,
    /// `None` for a control entry.
    pub(crate) result: Option<ApplyResult>,
    /// The note for this class, if the entry is one.
    pub(crate) note: Option<Note>,
    /// The digest after the entry.
    pub(crate) chain: Chain,
    /// The part of the response that the digest covers, if any.
    pub(crate) response: Option<ResponseFingerprint>,
    /// The outcome may be the response to a second delivery of an idempotent command.
    pub(crate) is_redelivery: bool,
    /// Later commands did not wait for the entry, so the application may never have the state at its position.
    pub(crate) is_overtaken: bool,
}

impl Applied {
    /// `delivery` is the result of a command that was to be delivered. The position and the digest are those before
    /// the entry.
    pub(super) fn new(
        entry: Arc<Decided>,
        previous: Option<Position>,
        mut chain: Chain,
        delivery: Option<ApplyResult>,
        is_retry: bool,
    ) -> Self {
        let position = entry.position();
        let class = &entry.settings.class;
        let mut response = None;
        let mut is_redelivery = false;
        if let (Some(ApplyResult::Applied(outcome)), Some(command)) = (&delivery, entry.command()) {
            let coverage = class.treatment(command).digest;
            if entry.is_idempotent() {
                chain.skip_response(position, coverage);
                is_redelivery = is_retry;
            } else {
                let ignored = class.ignored_fields(command);
                let ignores_order = class.extensions.ignore_field_order;
                let ignores_comments = entry.settings.log.has(LogCapability::UnhashedComments);
                let uncommented = if ignores_comments { outcome.without_comments() } else { None };
                let outcome = uncommented.as_ref().unwrap_or(outcome);
                response = chain.add_outcome(position, outcome, coverage, ignored, ignores_order);
            }
        }
        if entry.resets_digest() {
            chain = Chain::default();
        }
        chain.mark_stride(previous, position);
        let result = entry.undelivered_result().or(delivery);
        Self {
            note: Note::read(entry.body(), &entry.role.class),
            entry,
            result,
            chain,
            response,
            is_redelivery,
            is_overtaken: false,
        }
    }

    /// What the application received and how it responded, if it did.
    pub(crate) fn exchange(&self) -> Option<(Delivery<'_>, &Outcome)> {
        match &self.result {
            Some(ApplyResult::Applied(outcome)) => Some((self.entry.delivery()?, outcome)),
            _ => None,
        }
    }
}
