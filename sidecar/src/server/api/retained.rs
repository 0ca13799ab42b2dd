//! The log for readers of old entries.

use std::sync::Arc;

use crate::agent::Agent;
use crate::backend::raft::archive::fallback::FallbackLog;
use crate::log::Log;

/// The engine's log, preceded by the entries that `snapshots.retain` keeps only in S3. `None` if there are no such
/// entries: without S3, and on Kafka and Pulsar, the engine's log itself covers the period.
pub(super) fn log(agent: &Agent) -> Option<Arc<dyn Log>> {
    let features = agent.features();
    let snapshots = &features.snapshots;
    snapshots.settings()?.retention?;
    let member = agent.member()?;
    let log =
        FallbackLog::new(member.log()?.clone(), snapshots.s3()?.ok()?, snapshots.staging().ok()?.clone());
    if !log.needs_archive() {
        return None;
    }
    let log: Arc<dyn Log> = Arc::new(log);
    Some(match features.import.get() {
        Some(import) => import.own_entries(log),
        None => log,
    })
}
