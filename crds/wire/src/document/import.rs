//! The source of an engine that starts from an export.

use serde::{Deserialize, Serialize};

use super::snapshots::S3;
use crate::position::Position;

/// How an engine starts from an export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Import {
    /// The position of the log's first entry, which is added to a topic's offsets. Agents wait until it is set. It must
    /// never change afterward.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_position: Option<Position>,
    /// The export in a bucket, whose key is [`S3::prefix`]. Without it, a client sends the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// When the engine was created, in Unix milliseconds. A group refuses a proposals topic that begins earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<i64>,
}
