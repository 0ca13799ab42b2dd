//! Removes from a spec whatever would let a replay reach another system, or do work that it does not need.

use std::time::Duration;

use decree_crds::engine::snapshots::Snapshots;
use decree_crds::{DecisionEngine, DecisionEngineSpec};

use super::options::Options;

/// The longest that the CRD allows.
const MAX_UPSTREAM_TIMEOUT: Duration = Duration::from_secs(3600);
/// Longer than any history.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Keeps only the listed fields, so that a new one is left out by default.
///
/// The log's own settings still say which calls are recorded and how totals and schedules are delivered. Only the
/// upstreams of `--upstream` remain. The sidecar has no address for any other, and fails its calls that have no record.
/// It has no endpoint for any subscription either.
pub(super) fn isolate(engine: &mut DecisionEngine, options: &Options) {
    let spec = &mut engine.spec;
    let DecisionEngineSpec {
        version,
        consensus_group,
        mut agents,
        snapshots,
        mut upstreams,
        restrict_local_api,
        ..
    } = std::mem::take(spec);
    upstreams.retain(|upstream| options.upstream.iter().any(|flag| flag.name == upstream.name));
    for upstream in &mut upstreams {
        upstream.record = false;
        upstream.stream = false;
        upstream.match_url = None;
        // An export does not have the timeouts, and a model can need more than the default.
        if options.filename.is_empty() {
            upstream.timeout = Duration::from_secs(options.command_timeout).min(MAX_UPSTREAM_TIMEOUT).into();
        }
    }
    for class in &mut agents {
        class.app.state_check = None;
        class.app.volume_check = None;
        class.rollout = None;
        if let Some(volume) = class.snapshot.as_mut().and_then(|source| source.volume.as_mut()) {
            volume.exclude.clear();
            volume.pin_sqlite = None;
        }
        if let Some(replicate) = &mut class.replicate {
            replicate.authorize = Some(decree_crds::engine::authorize::Authorize::anyone());
            replicate.read_your_writes = None;
            for rule in &mut replicate.rules {
                rule.enrich.clear();
            }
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
    *spec = DecisionEngineSpec {
        version,
        consensus_group,
        agents,
        snapshots,
        upstreams,
        restrict_local_api,
        ..DecisionEngineSpec::default()
    };
}
