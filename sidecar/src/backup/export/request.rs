//! What to export. This is the body of `POST /v1/export`.

use std::collections::BTreeMap;

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// The part of the history to export, and what to store with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Request {
    /// The last point to include. Default: the log's end.
    pub until: Option<Point>,
    /// The entries should reach back to this point, or else as far as they can. Default: only to the newest snapshots.
    pub since: Option<Point>,
    /// For each class, the first position whose events were not emitted. A new engine emits the events from there.
    pub cursors: BTreeMap<String, Position>,
    /// What `decree` needs to run the engine locally. The sidecar stores it without reading it.
    pub spec: Option<serde_json::Value>,
}

/// A point in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Point {
    /// The entry at this position.
    Position(Position),
    /// The last entry with at most this log time, in milliseconds since the Unix epoch.
    Time(i64),
}

/// Whether the entry at `position` and `time` lies at or before `limit`, if there is one.
pub(super) fn is_within(limit: Option<Point>, position: Position, time: i64) -> bool {
    match limit {
        None => true,
        Some(Point::Position(last)) => position <= last,
        Some(Point::Time(last)) => time <= last,
    }
}
