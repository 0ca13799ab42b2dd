//! Describes an export to its user.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use decree_wire::position::{EngineName, Position};
use decree_wire::settings::Settings;
use serde::{Deserialize, Serialize};

use super::classes::Classes;
use super::header::{Content, Header, Trailer};
use super::revisions::{ClassRevisions, Crossing, RevisionTracker};
use crate::backup::error::Error;
use crate::snapshot::manifest::AppState;

/// What a verified export holds. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Unique to this export.
    pub id: String,
    /// The exported engine. `None` if the export was built from an application's data.
    pub engine: Option<EngineName>,
    /// When the export was created.
    pub created: i64,
    /// The exported engine's classes at the export's end.
    pub classes: Vec<String>,
    /// The classes that only earlier entries have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed_classes: BTreeSet<String>,
    /// The snapshots that the entries follow. Without any, the entries begin at the log's start.
    pub snapshots: Vec<SnapshotSummary>,
    /// The revisions of each class that has used handovers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub revisions: BTreeMap<String, ClassRevisions>,
    /// The number of commands among the entries, including duplicates and the events that a class receives.
    pub commands: u64,
    /// The position up to which the history was exported.
    pub last: Position,
    /// The log time there.
    pub time: i64,
    /// Whether the engine was read-only there.
    pub read_only: bool,
    /// A command that may not have made all its recorded calls. If it is after `last`, the export ends early because of
    /// it. Otherwise a class had stopped at it, or has keys and was still working on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Position>,
    /// The number of refused events that only the exported engine can resend, because they precede the export's start.
    /// Only exports of 0.7.0 and earlier lack any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted_refusals: Option<NonZeroUsize>,
    /// For each class, the first position whose events were not emitted.
    pub cursors: BTreeMap<String, Position>,
    /// The lowest `spec.import.firstPosition` of an engine that imports it.
    pub first_position: Position,
    /// The size of the file.
    pub bytes: u64,
    /// See `Request::spec`.
    pub spec: Option<serde_json::Value>,
    /// The generator of each deterministic class at the export's end. Known only to the reader of the file.
    #[serde(skip)]
    generators: BTreeMap<String, u32>,
}

/// One class's snapshot in an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotSummary {
    /// `None` if it is for an engine's only class, whatever its name.
    pub class: Option<String>,
    /// The last entry that it includes.
    pub position: Position,
    /// `http`, `volume` or `commands`.
    pub source: String,
    /// Whether it is the state in which the class began, so that no export reaches further back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub initial: bool,
}

impl Summary {
    /// Checks that an engine with these classes can import the export.
    ///
    /// # Errors
    /// Fails if the export lacks one of them, unless its only class is renamed.
    pub fn check_classes(&self, classes: &[String]) -> Result<(), Error> {
        self.final_classes().check(classes)
    }

    /// Checks that an engine with these classes would not replay one revision's commands through another.
    ///
    /// # Errors
    /// Fails if the export crosses a handover or a resync of one of them, unless a replay up to there is `accepted`.
    pub fn check_revisions(&self, classes: &[String], accepted: Option<Position>) -> Result<(), Error> {
        let is_renamed = self.final_classes().renamed(classes).is_some();
        for (class, revisions) in
            self.revisions.iter().filter(|(class, _)| is_renamed || classes.contains(class))
        {
            if let Some(Crossing { position, change }) = revisions.last_crossing()
                && Some(position) > accepted
            {
                let last = self.last;
                return Err(Error::Refused(format!(
                    "the export crosses a {change} of class {class} at position {position}, so a replay could \
                     change earlier decisions; export again without --since, or accept the replay with the \
                     annotation decree.dev/accept-replay={last} (locally: --accept-replay {last})"
                )));
            }
        }
        Ok(())
    }

    /// The generator that an importing engine's `class` has at the export's end. An only class may have another name.
    pub fn generator(&self, class: &str) -> Option<u32> {
        let name = if let [only] = self.classes.as_slice() { only.as_str() } else { class };
        self.generators.get(name).copied()
    }

    pub(crate) fn final_classes(&self) -> Classes {
        Classes { current: self.classes.clone(), removed: self.removed_classes.clone() }
    }

    pub(super) fn new(
        header: &Header,
        Trailer { last, time, commands, read_only, unfinished, omitted_refusals }: Trailer,
        classes: Classes,
        revisions: &RevisionTracker,
        bytes: u64,
        settings: Option<&Settings>,
    ) -> Self {
        let describe = |class: Option<&String>, position, state: &AppState| {
            let source = match state {
                AppState::Http { .. } => "http",
                AppState::Volume { .. } | AppState::Blocks(_) => "volume",
                AppState::Commands { .. } => "commands",
            };
            SnapshotSummary { class: class.cloned(), position, source: source.into(), initial: false }
        };
        let snapshots = match &header.content {
            Content::Seed { class, state } => {
                state.iter().map(|state| describe(class.as_ref(), Position(0), state)).collect()
            }
            Content::History(history) => history
                .snapshots
                .iter()
                .map(|manifest| SnapshotSummary {
                    initial: manifest.is_start() || manifest.is_shared_start(),
                    ..describe(Some(&manifest.id.class), manifest.id.position, &manifest.state)
                })
                .collect(),
        };
        let history = header.history();
        Self {
            id: header.id.clone(),
            engine: history.map(|history| history.engine.clone()),
            created: header.created,
            revisions: revisions.up_to(last, &classes.current),
            classes: classes.current,
            removed_classes: classes.removed,
            snapshots,
            commands,
            last,
            time,
            read_only,
            unfinished,
            omitted_refusals,
            cursors: history.map(|history| history.cursors.clone()).unwrap_or_default(),
            first_position: header.first_position,
            bytes,
            spec: history.and_then(|history| history.spec.clone()),
            generators: settings.map(generators).unwrap_or_default(),
        }
    }
}

fn generators(settings: &Settings) -> BTreeMap<String, u32> {
    settings.classes.keys().filter_map(|class| Some((class.clone(), settings.generator(class)?))).collect()
}
