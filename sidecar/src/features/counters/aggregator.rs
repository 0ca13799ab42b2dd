//! Appends the merged counters and sets to the log.
//!
//! A lease in Redis selects one agent. The lease only avoids redundant records: replicas merge by maximum, so
//! two aggregators are harmless.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::attributes::TYPE_TOTALS;
use decree_wire::command::{Command, engine_source};
use decree_wire::crdt::{Fields, Shards, Totals, TotalsRecord};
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
use crate::util::task;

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
    /// Appends records if this agent gets the lease and the log lacks part of `known`. Fails if Redis does.
    pub(super) async fn round(
        &mut self,
        access: &LogAccess,
        redis: &mut RedisStore,
        settings: &Settings,
        shard: &str,
        known: &Shards,
    ) -> Result<(), String> {
        self.has_lease = false;
        self.trouble = None;
        let is_busy = self.pending.as_ref().is_some_and(|append| !append.is_finished());
        let logged = access.replica.log().totals();
        let accepts_totals = logged.enabled.is_some() && !access.replica.log().is_read_only();
        if is_busy || !accepts_totals || access.replica.progress().borrow().state != State::Running {
            return Ok(());
        }
        let lease = (settings.interval() * LEASE_INTERVALS).max(MIN_LEASE);
        self.has_lease = redis.lease(shard, lease).await?;
        if self.has_lease {
            let records = next_records(known, &logged);
            match records.iter().map(|record| command(&settings.engine, record)).collect() {
                Ok(commands) => {
                    let task = task::spawn(append(access.clone(), commands, lease));
                    self.pending = Some(AbortOnDropHandle::new(task));
                }
                Err(trouble) => self.trouble = Some(trouble),
            }
        }
        Ok(())
    }
}

/// The records that give the log everything in `known`. None if nothing changed.
fn next_records(known: &Shards, logged: &LogTotals) -> Vec<TotalsRecord> {
    let missing = known.missing_from(&logged.applied.shards);
    // With a new `deliver`, the application needs the totals even if they are unchanged.
    let is_redirected = logged.applied.settings.is_some() && logged.applied.settings != logged.enabled;
    if missing.0.is_empty() && !is_redirected {
        return Vec::new();
    }
    let all = known.totals();
    let record = |shards: Shards| {
        // Repeating large, unchanged sets in every record would fill the log.
        let sets =
            shards.sets().filter_map(|(id, _)| Some((id.name.clone(), all.sets.get(&id.name)?.clone())));
        TotalsRecord { totals: Totals { counters: all.counters.clone(), sets: sets.collect() }, shards }
    };
    split(&missing).into_iter().map(record).collect()
}

/// Splits `changes` into at least one part. Live additions come before removals, and removed additions after them. No
/// part then shows a member that is already removed, or hides one that was added again.
fn split(changes: &Shards) -> Vec<Shards> {
    let mut parts = Vec::new();
    let mut part = Shards::default();
    let mut bytes = 0;
    for (id, fields) in &changes.0 {
        let removed: BTreeSet<_> = fields.removed_additions().collect();
        let (late, early): (Vec<_>, Vec<_>) = fields.0.iter().partition(|(field, _)| removed.contains(field));
        // Even an object without fields must reach the log.
        part.0.insert(id.clone(), Fields::default());
        bytes += id.name.len();
        for (field, value) in early.into_iter().chain(late) {
            if bytes >= MAX_CHANGE_BYTES {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
            bytes += json_size(field) + 17;
            part.0.entry(id.clone()).or_default().0.insert(field.clone(), *value);
        }
    }
    parts.push(part);
    parts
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

async fn append(LogAccess { log, replica }: LogAccess, commands: Vec<Command>, lease: Duration) {
    for command in commands {
        match log.append(&NewEntry::Command(command)).await {
            Ok(position) => _ = timeout(APPLY_TIMEOUT, replica.passed(position)).await,
            Err(error) => {
                tracing::warn!(%error, "cannot append the totals");
                // Let the lease expire, because another agent may be able to reach the log.
                return sleep(lease * 2).await;
            }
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
        LogTotals { applied: Arc::new(applied), enabled: Some(enabled), reclaims: false }
    }

    #[test]
    fn a_record_is_needed_only_after_a_change() {
        let shards = |text: &str| serde_json::from_str::<Shards>(text).unwrap();
        let before = shards(r#"{"counter:n":{"p":1,"q":2},"set:s":{"+p:a":1}}"#);
        let after = shards(r#"{"counter:n":{"p":1,"q":5},"set:s":{"+p:a":1}}"#);
        let unchanged = logged(&before, TotalsSettings::default());
        assert_eq!(next_records(&before, &unchanged), []);
        let record = serde_json::to_string(&next_records(&after, &unchanged)[0]).unwrap();
        assert_eq!(record, r#"{"totals":{"counters":{"n":6},"sets":{}},"shards":{"counter:n":{"q":5}}}"#);
        let deliver = Some(Deliver { method: "PUT".into(), path: "/".into() });
        assert_eq!(next_records(&before, &logged(&before, TotalsSettings { deliver })).len(), 1);
    }

    #[test]
    fn large_changes_are_split_without_showing_removed_members() {
        let fields = (0..4000).flat_map(|n| ["+", "-"].map(|sign| (format!("{sign}p:{n:0200}"), 1)));
        let known = Shards([("set:s".to_owned().try_into().unwrap(), Fields(fields.collect()))].into());
        let mut log = Shards::default();
        let mut records = 0;
        for record in next_records(&known, &logged(&log, TotalsSettings::default())) {
            assert!(serde_json::to_vec(&record).unwrap().len() < MAX_CHANGE_BYTES + 1024);
            log.merge(&record.shards);
            assert!(log.totals().sets["s"].is_empty());
            records += 1;
        }
        assert_eq!((log, records), (known, 7));
    }

    #[test]
    fn large_changes_are_split_without_hiding_members_that_were_added_again() {
        let set = |first: u64, range: Option<(String, u64)>| {
            let fields = (0..2000).map(|n| (format!("+p#{}:{n:0200}", first + n), 1)).chain(range);
            Shards([("set:s".to_owned().try_into().unwrap(), Fields(fields.collect()))].into())
        };
        let mut log = set(1, None);
        let known = set(2001, Some(("~p#1".into(), 2000)));
        let records = next_records(&known, &logged(&log, TotalsSettings::default()));
        for record in &records {
            log.merge(&record.shards);
            log.reclaim();
            assert_eq!(log.totals(), known.totals());
        }
        assert_eq!((log, records.len()), (known, 2));
    }
}
