//! The commands that the log records as successes, and to which this application responded with a server error.
//!
//! A full disk causes that. The application then lacks an acknowledged write, although the replica has passed it.

use std::collections::BTreeMap;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

use super::limits::MAX_ITEMS;

/// This application's status for each of the first such commands. The journal stores this, so it is a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MissingWrites(BTreeMap<u64, u16>);

impl MissingWrites {
    /// Takes the `status` of a command, and whether the log's newest record of it `is_success`.
    pub(super) fn compare(&mut self, command: Position, status: u16, is_success: bool) {
        if status < 500 || !is_success {
            self.0.remove(&command.0);
        } else if self.0.len() < MAX_ITEMS {
            self.0.insert(command.0, status);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let (position, status) = self.0.first_key_value()?;
        let message = format!(
            "The application responded with status {status} to the command at position {position}, which the log records \
             as a success. It may lack that write, so this pod refuses barrier reads and reads with a token, and \
             provides no snapshots or events. Fix the cause, such as a full disk, and delete the pod to rebuild it."
        );
        Some(Trouble { reason: reason::WRITE_MISSING.into(), message })
    }
}
