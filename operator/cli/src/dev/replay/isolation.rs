//! Removes from a spec whatever would let a replay reach another system, or do work that it does not need.

use std::time::Duration;

use decree_crds::DecisionEngineSpec;
use decree_crds::engine::snapshots::Snapshots;

/// Longer than any history.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Keeps only the listed fields, so that a new one is left out by default.
///
/// The log's own settings still say which calls are recorded and how totals and schedules are delivered. A sidecar
/// without upstreams has no address to connect to, and fails every call that has no record.
pub(super) fn isolate(spec: &mut DecisionEngineSpec) {
    let DecisionEngineSpec { version, consensus_group, mut agents, snapshots, .. } = std::mem::take(spec);
    for class in &mut agents {
        class.app.state_check = None;
        if let Some(replicate) = &mut class.replicate {
            replicate.authorize = None;
            replicate.rules.iter_mut().for_each(|rule| rule.enrich.clear());
        }
        if let Some(apply) = &mut class.apply {
            apply.enrich.clear();
        }
    }
    // Only to restore the export's snapshot.
    let snapshots = snapshots.map(|_| Snapshots {
        every_commands: i64::MAX,
        every: NEVER.into(),
        ..Snapshots::default()
    });
    *spec =
        DecisionEngineSpec { version, consensus_group, agents, snapshots, ..DecisionEngineSpec::default() };
}
