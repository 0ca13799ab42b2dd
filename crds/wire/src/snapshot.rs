//! How agents coordinate snapshots through the log, and what they report about them.

use serde::{Deserialize, Serialize};

use crate::group::{Genesis, LogId};
use crate::position::Position;

/// The value of a `snapshot` control entry. It changes no replica's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotEntry {
    /// The class whose state is captured.
    pub class: String,
    /// The pod that appended the entry.
    pub agent: String,
    /// What the agent announces.
    pub step: Step,
}

/// One step in taking a snapshot. `round` is the position of the [`Step::Start`] entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// The agent captures its state at this entry, unless another agent of the class started first.
    Start {
        /// The last position that the agent had processed. A `Start` entry after it takes precedence.
        after: Position,
        /// Identifies this request, so that a restarted sidecar does not mistake it for its own.
        token: String,
    },
    /// Another agent's digest at the `Start` entry. The snapshot is kept only if a majority agrees with it.
    Digest {
        /// The round.
        round: Position,
        /// The digest in hexadecimal. With `app.stateCheck`, it is followed by `/`, a hash of the check's path,
        /// `/` and the state's hash.
        hash: String,
    },
    /// The agent is still working, so the others keep waiting.
    Working {
        /// The round.
        round: Position,
    },
    /// The round is over.
    End {
        /// The round.
        round: Position,
        /// Whether the snapshot was stored.
        saved: bool,
    },
    /// Only on a decisions topic: the entries up to this one were purged before they could be published.
    Purged,
}

/// The stored snapshots of an agent's class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotReport {
    /// The newest snapshot's position.
    pub position: Position,
    /// Its compressed size in bytes.
    pub bytes: u64,
    /// When it was taken, in milliseconds since the Unix epoch.
    pub time: i64,
    /// The class does not need the entries before this position. `None` while the log's start is the only
    /// fallback for the newest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trim_before: Option<Position>,
    /// Nothing that was deleted before this time is still stored, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased_before: Option<i64>,
}

/// The copy of a group's log in S3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Archived {
    /// The epoch that last wrote to it.
    pub genesis: Genesis,
    /// Its last entry.
    pub last: LogId,
    /// Whether that entry is a seal that has not been consumed. If so, nothing was acknowledged after it.
    pub sealed: bool,
    /// Whether a group in another Kubernetes cluster wrote it.
    pub other_cluster: bool,
    /// When it was last updated, in milliseconds since the Unix epoch.
    pub time: i64,
}
