//! What the log holds about subscriptions.

pub(crate) mod command;
pub(crate) mod controls;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod ledger;
pub(crate) mod record;
