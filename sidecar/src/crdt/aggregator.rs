//! Appends the merged counters and sets to the log.
//!
//! A lease in Redis selects one agent. The lease only avoids redundant records: replicas merge by maximum, so
//! two aggregators are harmless.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::attributes::TYPE_TOTALS;
use decree_wire::command::{Command, engine_source};
use decree_wire::crdt::{Fields, Kind, ObjectId, Shards, TotalsRecord};
use decree_wire::heartbeat::State;
use decree_wire::position::EngineName;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::redis_store::RedisStore;
use super::settings::Settings;
use super::view::json_size;
use crate::log::{Log, NewEntry};
use crate::proposal::MAX_PAYLOAD;
use crate::replica::{self, LogTotals};

/// Size limit for the changed shards in one record. The rest follows in the next records.
const MAX_CHANGE_BYTES: usize = 256 << 10;
/// The lease lasts this many intervals, and at least [`MIN_LEASE`].
const LEASE_INTERVALS: u32 = 3;
const MIN_LEASE: Duration = Duration::from_secs(1);
/// How long an aggregator waits for its own replica to apply a record before it may append another.
const APPLY_TIMEOUT: Duration = Duration::from_secs(300);

/// The engine's log and this agent's replica of it.
#[derive(Clone, Debug)]
pub(crate) struct LogAccess {
    pub(crate) log: Arc<dyn Log>,
    pub(crate) replica: replica::Handle,
}

#[derive(Debug, Default)]
pub(super) struct Aggregator {
    /// The latest append. The agent does not renew its lease until that has been applied.
    pending: Option<AbortOnDropHandle<()>>,
    /// Whether this agent held the lease in the latest round.
    pub(super) has_lease: bool,
    /// Why the latest record could not be built.
    pub(super) trouble: Option<String>,
}

impl Aggregator {
    /// Appends a record if this agent gets the lease and the log lacks part of `known`. Fails if Redis does.
    pub(super) async fn round(
        &mut self,
        access: &LogAccess,
        redis: &mut RedisStore,
        (settings, shard): (&Settings, &str),
        known: &Shards,
    ) -> Result<(), String> {
        (self.has_lease, self.trouble) = (false, None);
        let is_busy = self.pending.as_ref().is_some_and(|append| !append.is_finished());
        let logged = access.replica.totals();
        if is_busy || logged.enabled.is_none() || access.replica.progress().borrow().state != State::Running {
            return Ok(());
        }
        let lease = (settings.interval() * LEASE_INTERVALS).max(MIN_LEASE);
        self.has_lease = redis.lease(shard, lease).await?;
        if let Some(record) = self.has_lease.then(|| next_record(known, &logged)).flatten() {
            match command(&settings.engine, &record) {
                Ok(command) => {
                    let task = tokio::spawn(append(access.clone(), command, lease));
                    self.pending = Some(AbortOnDropHandle::new(task));
                }
                Err(trouble) => self.trouble = Some(trouble),
            }
        }
        Ok(())
    }
}

/// The record that brings the log closer to `known`, or `None` if nothing changed.
fn next_record(known: &Shards, logged: &LogTotals) -> Option<TotalsRecord> {
    let missing = known.missing_from(&logged.applied.shards);
    // With a new `deliver`, the application needs the totals even if they are unchanged.
    let is_redirected = logged.applied.settings.is_some() && logged.applied.settings != logged.enabled;
    if missing.0.is_empty() && !is_redirected {
        return None;
    }
    let (mut totals, shards) = (known.totals(), truncated(missing));
    // Repeating large, unchanged sets in every record would fill the log.
    totals.sets.retain(|name, _| shards.0.contains_key(&ObjectId { kind: Kind::Set, name: name.clone() }));
    Some(TotalsRecord { totals, shards })
}

fn truncated(changes: Shards) -> Shards {
    let mut bytes = 0;
    let mut fits = |size: usize| {
        let fits_limit = bytes < MAX_CHANGE_BYTES;
        bytes += size;
        fits_limit
    };
    let objects = changes.0.into_iter().map_while(|(id, fields)| {
        // In reverse order, a set's removals come before its additions. A partial record then never shows a
        // member that is already removed.
        let fields = fields.0.into_iter().rev();
        fits(id.name.len())
            .then(|| (id, Fields(fields.take_while(|(f, _)| fits(json_size(f) + 17)).collect())))
    });
    Shards(objects.collect())
}

fn command(engine: &EngineName, record: &TotalsRecord) -> Result<Command, String> {
    let payload = serde_json::to_vec(record).map_err(|error| error.to_string())?;
    if payload.len() > MAX_PAYLOAD {
        return Err(format!(
            "The totals exceed the record size limit of {MAX_PAYLOAD} bytes. Remove set members."
        ));
    }
    Ok(Command {
        id: Some(uuid::Uuid::now_v7().to_string()),
        source: Some(engine_source(engine)),
        kind: Some(TYPE_TOTALS.into()),
        content_type: Some("application/json".into()),
        payload: payload.into(),
        ..Command::default()
    })
}

async fn append(LogAccess { log, replica }: LogAccess, command: Command, lease: Duration) {
    match log.append(&NewEntry::Command(command)).await {
        Ok(position) => _ = timeout(APPLY_TIMEOUT, replica.resolved(position)).await,
        Err(error) => {
            tracing::warn!(%error, "cannot append the totals");
            // Let the lease expire, because another agent may be able to reach the log.
            sleep(lease * 2).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::settings::{Deliver, TotalsSettings};

    use super::*;
    use crate::replica::AppliedTotals;

    fn logged(shards: &Shards, enabled: TotalsSettings) -> LogTotals {
        let applied =
            AppliedTotals { shards: shards.clone(), settings: Some(TotalsSettings::default()), log_time: 0 };
        LogTotals { applied: Arc::new(applied), enabled: Some(enabled) }
    }

    #[test]
    fn a_record_is_needed_only_after_a_change() {
        let shards = |text: &str| serde_json::from_str::<Shards>(text).unwrap();
        let (before, after) = (
            shards(r#"{"counter:n":{"p":1,"q":2},"set:s":{"+p:a":1}}"#),
            shards(r#"{"counter:n":{"p":1,"q":5},"set:s":{"+p:a":1}}"#),
        );
        let unchanged = logged(&before, TotalsSettings::default());
        assert_eq!(next_record(&before, &unchanged), None);
        let record = serde_json::to_string(&next_record(&after, &unchanged).unwrap()).unwrap();
        assert_eq!(record, r#"{"totals":{"counters":{"n":6},"sets":{}},"shards":{"counter:n":{"q":5}}}"#);
        let deliver = Some(Deliver { method: "PUT".into(), path: "/".into() });
        assert!(next_record(&before, &logged(&before, TotalsSettings { deliver })).is_some());
    }

    #[test]
    fn large_changes_are_split_without_showing_removed_members() {
        let fields = (0..4000).flat_map(|n| ["+", "-"].map(|sign| (format!("{sign}p:{n:0200}"), 1)));
        let known = Shards([("set:s".to_owned().try_into().unwrap(), Fields(fields.collect()))].into());
        let (mut log, mut records) = (Shards::default(), 0);
        while let Some(record) = next_record(&known, &logged(&log, TotalsSettings::default())) {
            assert!(serde_json::to_vec(&record).unwrap().len() < MAX_CHANGE_BYTES + 1024);
            log.merge(&record.shards);
            assert!(log.totals().sets["s"].is_empty());
            records += 1;
        }
        assert_eq!((log, records), (known, 7));
    }
}
