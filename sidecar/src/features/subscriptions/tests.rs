//! Tests of the ledger, and of whole sessions on paused time.

mod engine;
mod ledger;
mod refusals;
mod sessions;
