//! The JSON frames of an export.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use decree_wire::origin::Origin;
use decree_wire::position::{EngineName, Position};
use serde::{Deserialize, Serialize};

use crate::backup::error::Error;
use crate::snapshot::manifest::{AppState, Manifest};
use crate::snapshot::part::Part;

/// The largest first position. Positions stay exact in JSON parsers for as long again.
const MAX_FIRST_POSITION: Position = Position(1 << 52);
const MAX_NAME_BYTES: usize = 200;

/// What an export holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Header {
    /// Random, so that no two exports start with the same frame.
    pub(crate) id: String,
    /// When it was created, in milliseconds since the Unix epoch.
    pub(crate) created: i64,
    /// The lowest position at which a new engine may continue.
    pub(crate) first_position: Position,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Content {
    History(Box<History>),
    /// An application's existing data. It takes the new engine's settings, at position 0.
    Seed {
        /// The class that gets `state`. `None` means the engine's only class.
        class: Option<String>,
        /// Without it, the entries are the requests, from position 1 on.
        state: Option<AppState>,
    },
}

/// An engine's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct History {
    pub(crate) engine: EngineName,
    /// The protocol level of the sidecar that wrote it.
    pub(crate) level: u32,
    /// The origin for a new engine, still without the gap of its import.
    pub(crate) origin: Origin,
    /// The classes at the export's start. Its settings entries can change them.
    pub(crate) classes: Vec<String>,
    /// One for each class, or none if the entries begin at the log's start.
    pub(crate) snapshots: Vec<Manifest>,
    /// For each class, the first position whose events were not emitted.
    pub(crate) cursors: BTreeMap<String, Position>,
    /// What `decree` needs to run the engine locally. The sidecar does not read it.
    pub(crate) spec: Option<serde_json::Value>,
}

/// Announces what the following data frames hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Section {
    /// Entries from this position on.
    Entries(Position),
    /// The next of [`Header::parts`], by name.
    Part(String),
}

/// Where an export ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trailer {
    /// The position of the chosen point. Later entries are only notes about earlier commands and handovers.
    pub(crate) last: Position,
    /// The log time there.
    pub(crate) time: i64,
    /// The number of commands among the entries.
    pub(crate) commands: u64,
    /// Whether the engine was read-only there.
    pub(crate) read_only: bool,
    /// See `Summary::unfinished`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unfinished: Option<Position>,
    /// See `Summary::omitted_refusals`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) omitted_refusals: Option<NonZeroUsize>,
}

/// How a part's content is structured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartKind {
    Values,
    /// Outcomes or stored commands.
    Records,
    Window,
    /// The body for the `load` endpoint or a pack of blocks, with its length.
    Body(u64),
    /// A tar archive of a volume.
    Files,
    /// The index of a volume's blocks.
    Index,
}

impl Header {
    pub(crate) fn history(&self) -> Option<&History> {
        if let Content::History(history) = &self.content { Some(history) } else { None }
    }

    pub(crate) fn snapshots(&self) -> &[Manifest] {
        self.history().map_or(&[], |history| &history.snapshots)
    }

    /// The position from which the export has every entry.
    pub(crate) fn start(&self) -> Position {
        match &self.content {
            Content::Seed { state: Some(_), .. } => Position(1),
            _ => {
                self.snapshots().iter().map(|manifest| manifest.id.position.next()).min().unwrap_or_default()
            }
        }
    }

    /// From here to the start, the export has only the subscriptions' records, for their unsent and refused events.
    pub(crate) fn backlog_start(&self) -> Position {
        self.snapshots().iter().map(Manifest::first_read).fold(self.start(), Position::min)
    }

    /// Moves the [backlog's start](Self::backlog_start) back to `first`.
    pub(crate) fn extend_backlog(&mut self, first: Position) {
        let Content::History(history) = &mut self.content else { return };
        for manifest in &mut history.snapshots {
            manifest.events.unsent_from = Some(first);
        }
    }

    /// The position before which the export cannot end, if it has snapshots.
    pub(crate) fn earliest_end(&self) -> Option<Position> {
        self.snapshots().iter().map(Manifest::needed_until).max()
    }

    /// The parts, in the order of the file.
    pub(crate) fn parts(&self) -> Vec<(&Part, PartKind)> {
        let mut parts = Vec::new();
        for Manifest { values, outcomes, window, state, events, .. } in self.snapshots() {
            parts.extend([(values, PartKind::Values), (outcomes, PartKind::Records)]);
            parts.extend(window.iter().map(|segment| (&segment.part, PartKind::Window)));
            parts.extend(state_parts(state));
            parts.extend(events.pending.iter().map(|part| (part, PartKind::Records)));
        }
        if let Content::Seed { state: Some(state), .. } = &self.content {
            parts.extend(state_parts(state));
        }
        parts
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        if let Some(History { level, .. }) =
            self.history().filter(|history| history.level > decree_wire::PROTOCOL_LEVEL)
        {
            return Err(Error::Invalid(format!(
                "the export needs protocol level {level}, but this version of Decree has {}; upgrade Decree",
                decree_wire::PROTOCOL_LEVEL
            )));
        }
        let mut names = BTreeSet::new();
        let is_name = |name: &str| {
            name.len() <= MAX_NAME_BYTES && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'+')
        };
        if !self
            .parts()
            .into_iter()
            .all(|(part, _)| is_name(&part.name) && part.name.contains('/') && names.insert(&part.name))
        {
            return Err(Error::malformed("a snapshot's file has an invalid or repeated name"));
        }
        let is_in_range = (self.start().max(Position(1))..=MAX_FIRST_POSITION).contains(&self.first_position);
        if is_in_range { Ok(()) } else { Err(Error::malformed("its first position is out of range")) }
    }
}

fn state_parts(state: &AppState) -> Vec<(&Part, PartKind)> {
    match state {
        AppState::Http { part, length, .. } => vec![(part, PartKind::Body(*length))],
        AppState::Volume { part } => vec![(part, PartKind::Files)],
        AppState::Blocks(blocks) => {
            let packs = blocks.packs.iter().map(|pack| (&pack.part, PartKind::Body(pack.length)));
            std::iter::once((&blocks.index, PartKind::Index)).chain(packs).collect()
        }
        AppState::Commands { segments } => {
            segments.iter().map(|segment| (&segment.part, PartKind::Records)).collect()
        }
    }
}
