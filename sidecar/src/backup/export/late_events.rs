//! Keeps the last events of a class in an export that ends while the class is paused for a handover or a resync.
//!
//! Such an export must start from the origin, so no replay produces the events of the commands in it. Those events may
//! enter the log after the chosen point. The export then has their records too, but no other entry between them.

use decree_wire::document::skips::Place;
use decree_wire::entry::Entry;

use super::reader::EntryReader;
use super::source::Source;
use crate::backup::error::Error;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::{Record, Step};
use crate::snapshot::manifest::Manifest;

/// Whether `entry` appends events that a restore of `snapshot` needs.
pub(super) fn is_needed(entry: &Entry, snapshot: &Manifest, subscriptions: &Ledger) -> bool {
    entry.position <= snapshot.needed_until()
        && Record::read(&entry.body).is_some_and(|Record { subscription, step, .. }| {
            matches!(step, Step::Append(_))
                && subscriptions.get(&subscription).is_some_and(|active| active.source == snapshot.id.class)
        })
}

/// A copy of `origin` that needs the log only up to the last such entry.
pub(super) async fn narrow(
    source: &Source,
    origin: &Manifest,
    subscriptions: &Ledger,
) -> Result<Manifest, Error> {
    let mut reader = EntryReader::open(&source.log, origin.id.position.next()).await?;
    let mut last = origin.id.position;
    while let Some(entry) = reader.next_before(origin.needed_until().next()).await? {
        if is_needed(&entry, origin, subscriptions) {
            last = entry.position;
        }
    }
    let mut narrowed = origin.clone();
    if let Some(Place { position, .. }) = &mut narrowed.events.appended_by {
        *position = last;
    }
    Ok(narrowed)
}
