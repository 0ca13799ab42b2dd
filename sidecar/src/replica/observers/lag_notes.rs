//! Records when the replica passes the note of a lagging agent, so that this agent can reply.

use std::sync::Arc;

use tokio::time::Instant;

use crate::log::note::{Content, Note};
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::Observer;
use crate::replica::state::ReplicaState;

#[derive(Debug)]
pub(super) struct LagNotes {
    pub(super) class: String,
    pub(super) state: Arc<ReplicaState>,
}

impl Observer for LagNotes {
    fn applied(&mut self, Applied { entry, .. }: &Applied) -> Result<(), Error> {
        // This agent's own notes count too. Its reply withdraws them.
        if let Some(Note { content: Content::KeepsUp(false), .. }) = Note::read(entry.body(), &self.class) {
            *self.state.lag_note_passed.lock() = Some(Instant::now());
        }
        Ok(())
    }
}
