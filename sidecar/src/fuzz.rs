//! Gives the `decree-fuzz` crate access to private decoders. Not a stable API.
//!
//! Unless documented otherwise, a function decodes its input and returns the value with its new encoding, or
//! `None` if the decoder rejects the input. It panics if the encoder or a temporary file fails.

use decree_wire::command::Command;
use decree_wire::entry::Entry;

use crate::protocol::subscriptions::ledger::Ledger;

pub use crate::backend::raft::archive::fuzz::{archive_head, encode_seal, import_archive_segment};
pub use crate::backend::raft::storage::log_store::fuzz::{raft_entry, raft_prefix, repair_raft_journal};
pub use crate::backup::fuzz::{
    encode_export_entry, export_entry, export_with_entries, export_with_files, export_with_header,
};
pub use crate::replica::fuzz::{
    apply_result, checkpoint, import_journal_rows, intent_slot, open_journal_rows, snapshot_values,
};
pub use crate::snapshot::fuzz::{block_index, encode_stored_command, manifest, part_records, stored_command};

/// The last command that the subscription records among `entries` become, if any does.
pub fn subscription_command(entries: &[Entry]) -> Option<Command> {
    let mut ledger = Ledger::default();
    let mut delivery = None;
    for entry in entries {
        delivery = ledger.observe(entry).and_then(|change| change.delivery).or(delivery);
    }
    delivery.map(|(_, command)| command)
}
