//! What an instance's own state checks have found against it. No I/O.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

use crate::protocol::vote::Standing;

/// The journal stores this, so the fields are a format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Doubts {
    pub(crate) change: Option<Change>,
    /// The position at which a replay did not reproduce the recorded state.
    pub(crate) not_reproduced: Option<Position>,
}

/// A change of the state without a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Change {
    pub(crate) message: String,
    /// Every earlier file, table and column has kept its content.
    pub(crate) only_adds: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StoredDoubts {
    V1(Doubts),
}

impl Doubts {
    pub(crate) fn standing(&self) -> Standing {
        match (&self.change, self.not_reproduced) {
            (Some(_), _) => Standing::Changed,
            (None, Some(_)) => Standing::NotReproduced,
            (None, None) => Standing::Sound,
        }
    }
}
