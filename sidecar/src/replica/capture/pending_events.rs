//! Puts the events that have not left yet into a resync's snapshot.
//!
//! Any other snapshot waits for its events. A resync's must not leave before the activation, which needs the snapshot.
//!
//! No replay can produce these events after the activation, so every agent that restores the snapshot queues them
//! again.

use decree_wire::level::LogCapability;
use decree_wire::settings::Settings;

use crate::protocol::revisions::StoredRevisions;
use crate::replica::context::Context;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::SnapshotId;
use crate::snapshot::part::{Part, PartWriter};
use crate::snapshot::staging::Staging;

/// Returns `None` unless the snapshot is that of a resync, or an origin that is made from one.
pub(super) async fn save(
    context: &Context,
    id: &SnapshotId,
    stored: Option<&StoredRevisions>,
    settings: &Settings,
    staging: &Staging,
) -> Result<Option<Part>, Error> {
    let (Some(_), Some(StoredRevisions { revisions, .. })) = (id.origin_of, stored) else { return Ok(None) };
    let follows_resync = settings.has(LogCapability::ConfirmedResyncs)
        && revisions.resynced.as_ref().is_some_and(|resynced| resynced.position == id.position);
    if revisions.tentative_resync().is_none() && !follows_resync {
        return Ok(None);
    }
    if context.queues.missing().any(|positions| context.state.may_have_delivered(positions)) {
        return Err(Error::failed("the sidecar has restarted, and lacks events that have not left yet"));
    }
    let queues = context.queues.clone();
    let out = PartWriter::create(staging, id.part_name("events"))?;
    blocking(move || queues.save_pending(out).map(Some)).await
}
