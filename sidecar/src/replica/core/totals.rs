//! Applies totals records: merges their shards and builds the command that the application receives. No I/O.
//!
//! The application gets the totals of the merged state, not those in the record. They therefore never decrease,
//! even if two aggregators append records out of order.

use std::sync::Arc;

use decree_wire::command::{Command, Request};
use decree_wire::crdt::{Shards, TotalsRecord};
use decree_wire::level::LogCapability;
use decree_wire::settings::{Deliver, Settings, TotalsSettings};
use decree_wire::shown::truncate;
use serde::{Deserialize, Serialize};

/// The merge of every totals record up to the replica's position. Stored in the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppliedTotals {
    pub(crate) shards: Shards,
    /// The settings under which the last record was applied. `None` before the first.
    pub(crate) settings: Option<TotalsSettings>,
    /// The last record's log time.
    pub(crate) log_time: i64,
}

/// The log's totals, as seen by the rest of the sidecar.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogTotals {
    pub(crate) applied: Arc<AppliedTotals>,
    /// The settings in effect. `None` if the log does not accept totals records.
    pub(crate) enabled: Option<TotalsSettings>,
    /// Whether the log's protocol level allows reclaiming the fields of removed members.
    pub(crate) reclaims: bool,
}

/// The state after `record`, or the reason why the record is void.
pub(super) fn merge(
    before: &AppliedTotals,
    record: &Command,
    log: &Settings,
    log_time: i64,
) -> Result<AppliedTotals, String> {
    let settings = log.enabled_totals().ok_or("the log's settings do not enable totals")?;
    let record: TotalsRecord = serde_json::from_slice(&record.payload)
        .map_err(|error| format!("the totals record is invalid: {}", truncate(&error.to_string())))?;
    let mut shards = before.shards.clone();
    shards.merge(&record.shards);
    if log.has(LogCapability::SetReclamation) {
        shards.reclaim();
    }
    Ok(AppliedTotals { shards, settings: Some(settings.clone()), log_time })
}

/// The command that delivers the totals. `None` for a `replicate` class without `deliver`.
pub(super) fn delivery(record: &Command, merged: &AppliedTotals, replicates: bool) -> Option<Command> {
    let request = match replicates {
        false => None,
        true => {
            let Deliver { method, path } =
                merged.settings.as_ref()?.deliver.clone().filter(Deliver::is_valid)?;
            Some(Request { method, target: path, headers: Vec::new() })
        }
    };
    // Serializing strings and numbers cannot fail.
    let payload = serde_json::to_vec(&merged.shards.totals()).unwrap_or_default().into();
    Some(Command { request, payload, content_type: Some("application/json".into()), ..record.clone() })
}
