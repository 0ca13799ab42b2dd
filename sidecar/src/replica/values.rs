//! The values that a replica stores in a snapshot.

use std::fmt::Display;
use std::io::Read;
use std::sync::Arc;

use decree_wire::comparison::StateHash;
use decree_wire::position::Position;
use decree_wire::settings::Settings;
use serde::{Deserialize, Serialize};

use super::core::decision::{ActiveSettings, LogState};
use super::core::schedules::ActiveSchedules;
use super::core::totals::AppliedTotals;
use super::schema::{Chain, LastEntry, Retained};
use crate::log::StoredEntry;
use crate::protocol::call_entries::CallEntries;
use crate::protocol::erasure::Erasure;
use crate::protocol::pacing::Pacing;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::snapshot::error::Error;

/// The replicated part of a replica's checkpoint. Stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Values {
    pub(super) last: LastEntry,
    pub(crate) log_time: i64,
    pub(super) chain: Chain,
    pub(super) floor: Position,
    /// Empty below protocol level 23.
    #[serde(default, skip_serializing_if = "CallEntries::is_empty")]
    pub(super) call_entries: CallEntries,
    pub(super) kept: Retained,
    pub(crate) settings: Settings,
    pub(super) totals: AppliedTotals,
    #[serde(default, skip_serializing_if = "ActiveSchedules::is_empty")]
    pub(super) schedules: ActiveSchedules,
    #[serde(default, skip_serializing_if = "Ledger::is_empty")]
    pub(crate) subscriptions: Ledger,
    /// The result of `app.stateCheck` at the snapshot's position, on which a majority agreed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) state_hash: Option<StateHash>,
    /// Empty below protocol level 21.
    #[serde(default, skip_serializing_if = "Pacing::is_empty")]
    pub(super) pacing: Pacing,
    /// Absent below protocol level 23.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) erasure: Option<Erasure>,
}

impl Values {
    /// The values of a replica that has processed only `first`, which holds `settings`.
    pub(crate) fn initial(first: &StoredEntry, settings: Settings) -> Self {
        Self {
            last: LastEntry { position: first.entry.position, mark: first.mark },
            log_time: first.entry.log_time,
            chain: Chain::default(),
            floor: Position(0),
            call_entries: CallEntries::default(),
            kept: Retained::default(),
            settings,
            totals: AppliedTotals::default(),
            schedules: ActiveSchedules::default(),
            subscriptions: Ledger::default(),
            state_hash: None,
            pacing: Pacing::default(),
            erasure: None,
        }
    }

    /// The last entry that the snapshot includes.
    pub(crate) fn position(&self) -> Position {
        self.last.position
    }

    /// Whether `stored` is the last entry that the snapshot includes.
    pub(crate) fn ends_at(&self, stored: &StoredEntry) -> bool {
        stored.entry.position == self.last.position && stored.mark.hash == self.last.mark.hash
    }

    /// The state from which an agent of `class` decides the entries after the snapshot.
    pub(crate) fn log_state(&self, class: &str) -> LogState {
        let settings = ActiveSettings::new(self.settings.clone(), class);
        LogState {
            log_time: self.log_time,
            floor: self.floor,
            call_entries: self.call_entries.clone(),
            settings,
            totals: Arc::new(self.totals.clone()),
            schedules: Arc::new(self.schedules.clone()),
            subscriptions: self.subscriptions.clone(),
        }
    }

    pub(crate) fn read(mut from: impl Read) -> Result<Self, Error> {
        // Parsing from the reader would compile the parser again for each type of reader.
        let mut json = Vec::new();
        from.read_to_end(&mut json).map_err(unparsable)?;
        let values: Self = serde_json::from_slice(&json).map_err(unparsable)?;
        match values.settings.level() {
            level if level > decree_wire::PROTOCOL_LEVEL => {
                Err(Error::Failed(format!("it needs protocol level {level}; upgrade this sidecar")))
            }
            _ => Ok(values),
        }
    }
}

fn unparsable(error: impl Display) -> Error {
    Error::Failed(format!("cannot parse its values ({error}); upgrade this sidecar"))
}
