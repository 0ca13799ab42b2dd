//! What a replica has copied for a snapshot while commands waited. Completing it needs neither the replica nor the application.

use decree_wire::document::skips::Skips;

use super::export::ReplicaExport;
use crate::app::http::state::StateHeaders;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::vote::Vote;
use crate::replica::checks::check::Checked;
use crate::snapshot::capture::{Capture, CapturedState};
use crate::snapshot::deferred_writer::DeferredWriter;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::{AppState, SnapshotId};
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::Staging;

pub(super) struct Draft {
    pub(super) id: SnapshotId,
    pub(super) skips: Skips,
    pub(super) revisions: Option<Box<StoredRevisions>>,
    pub(super) staging: Staging,
    pub(super) state: DraftState,
    pub(super) export: Box<ReplicaExport>,
    /// An earlier check has found that data was altered without a command.
    pub(super) had_changed: bool,
    /// A resync keeps this state, even if it has changed.
    pub(super) is_chosen: bool,
}

pub(super) enum DraftState {
    Captured(CapturedState),
    /// An export that may still have to be compressed.
    Exported(Box<DeferredWriter<PartWriter>>, StateHeaders),
}

impl Draft {
    /// Adds the vote and the state check that went into it. Blocks while a buffered export is compressed, or a pinned
    /// database is copied.
    pub(super) fn complete(
        self,
        vote: Vote,
        checked: Option<&Checked>,
        may_lack_route: bool,
    ) -> Result<Capture, Error> {
        let Self { id, skips, revisions, staging, state, mut export, had_changed, is_chosen } = self;
        export.values.state_hash = match checked.map(|checked| checked.found.clone()).transpose() {
            Ok(hash) => hash,
            Err(_) if may_lack_route && vote.lacks_route() => None,
            Err(why) => return Err(Error::Failed(format!("cannot check the state: {why}"))),
        };
        let has_changed = had_changed || checked.is_some_and(Checked::has_altered_state);
        if has_changed && !is_chosen {
            return Err(Error::failed("the application's state changed without a command"));
        }
        let state = match state {
            DraftState::Captured(state) => {
                state.release_pins()?;
                state
            }
            DraftState::Exported(writer, StateHeaders { content_type, length, .. }) => {
                CapturedState::Copied(AppState::Http {
                    part: writer.finish()?.finish()?,
                    content_type,
                    length,
                })
            }
        };
        Ok(Capture { id, vote, skips, revisions, staging, state, export })
    }
}
