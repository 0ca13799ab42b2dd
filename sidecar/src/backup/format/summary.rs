//! Describes an export to its user.

use std::collections::BTreeMap;

use decree_wire::position::{EngineName, Position};
use serde::{Deserialize, Serialize};

use super::header::{Content, Header, Trailer};
use crate::snapshot::manifest::AppState;

/// What a verified export holds. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Summary {
    /// Unique to this export.
    pub id: String,
    /// The exported engine. `None` if the export was built from an application's data.
    pub engine: Option<EngineName>,
    /// When the export was created.
    pub created: i64,
    /// The exported engine's classes.
    pub classes: Vec<String>,
    /// The snapshots that the entries follow. Without any, the entries begin at the log's start.
    pub snapshots: Vec<SnapshotSummary>,
    /// The number of commands among the entries, including duplicates.
    pub commands: u64,
    /// The position up to which the history was exported.
    pub last: Position,
    /// The log time there.
    pub time: i64,
    /// Whether the engine was read-only there.
    pub read_only: bool,
    /// For each class, the first position whose events were not emitted.
    pub cursors: BTreeMap<String, Position>,
    /// The lowest `spec.import.firstPosition` of an engine that imports it.
    pub first_position: Position,
    /// The size of the file.
    pub bytes: u64,
    /// See `Request::spec`.
    pub spec: Option<serde_json::Value>,
}

/// One class's snapshot in an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SnapshotSummary {
    /// `None` if it is for an engine's only class, whatever its name.
    pub class: Option<String>,
    /// The last entry that it includes.
    pub position: Position,
    /// `http`, `volume` or `commands`.
    pub source: String,
}

impl Summary {
    pub(super) fn new(
        header: &Header,
        Trailer { last, time, commands, read_only }: Trailer,
        bytes: u64,
    ) -> Self {
        let describe = |class: Option<&String>, position, state: &AppState| {
            let source = match state {
                AppState::Http { .. } => "http",
                AppState::Volume { .. } => "volume",
                AppState::Commands { .. } => "commands",
            };
            SnapshotSummary { class: class.cloned(), position, source: source.into() }
        };
        let snapshots = match &header.content {
            Content::Seed { class, state } => {
                state.iter().map(|state| describe(class.as_ref(), Position(0), state)).collect()
            }
            Content::History(history) => history
                .snapshots
                .iter()
                .map(|own| describe(Some(&own.id.class), own.id.position, &own.state))
                .collect(),
        };
        let history = header.history();
        Self {
            id: header.id.clone(),
            engine: history.map(|history| history.engine.clone()),
            created: header.created,
            classes: history.map(|history| history.classes.clone()).unwrap_or_default(),
            snapshots,
            commands,
            last,
            time,
            read_only,
            cursors: history.map(|history| history.cursors.clone()).unwrap_or_default(),
            first_position: header.first_position,
            bytes,
            spec: history.and_then(|history| history.spec.clone()),
        }
    }
}
