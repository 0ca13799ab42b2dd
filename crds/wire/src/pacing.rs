//! What an agent reports while long pauses make its class take snapshots or check its state less often.

use serde::{Deserialize, Serialize};

use crate::heartbeat::{Trouble, reason};

/// The intervals that pacing has lengthened. The others are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Paced {
    /// The time in milliseconds after a snapshot during which the number of commands makes no other one due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_ms: Option<u64>,
    /// The interval between state checks in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_ms: Option<u64>,
}

impl Paced {
    /// Returns whether the configured intervals apply.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The entry for a heartbeat's troubles, unless the configured intervals apply.
    pub fn report(&self) -> Option<Trouble> {
        let seconds = |interval_ms: u64| interval_ms.div_ceil(1000);
        let intervals = match (self.snapshot_ms.map(seconds), self.check_ms.map(seconds)) {
            (None, None) => return None,
            (Some(snapshots), None) => format!("snapshots are at least {snapshots}s apart"),
            (None, Some(checks)) => format!("state checks are {checks}s apart"),
            (Some(snapshots), Some(checks)) => {
                format!("snapshots are at least {snapshots}s apart, and state checks {checks}s")
            }
        };
        Some(Trouble { reason: reason::PACED.into(), message: format!("To limit pauses, {intervals}.") })
    }
}
