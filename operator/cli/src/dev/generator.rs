//! Gives a generator to each class of a local run that names none, by the operator's rule: the newest, unless the class
//! has one below 5, which only its owner may replace.

use decree_crds::DecisionEngineSpec;
use decree_sidecar::backup::Summary;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::hook::{Capability, choose_generator};
use serde_json::Value;

use super::state::StateDir;

/// Call this before the state directory stores this run's spec. `export` is the one from which the log starts.
pub(super) fn inherit(spec: &mut DecisionEngineSpec, state: &StateDir, export: Option<&Summary>) {
    let last_spec = state.last_spec();
    for agent in &mut spec.agents {
        let Some(hook) = &mut agent.app.deterministic else { continue };
        let current = last_spec
            .as_ref()
            .and_then(|last_spec| of_last_run(last_spec, &agent.class))
            .or_else(|| export?.generator(&agent.class))
            .unwrap_or(state.saved.generator);
        let kept = (!Capability::SignatureNonces.is_in(current)).then_some(current);
        let named = hook.generator.map(i32::unsigned_abs);
        hook.generator = Some(choose_generator(named, kept, PROTOCOL_LEVEL).cast_signed());
    }
}

fn of_last_run(spec: &Value, class: &str) -> Option<u32> {
    let agent = spec["agents"].as_array()?.iter().find(|agent| agent["class"] == class)?;
    agent["app"]["deterministic"]["generator"].as_u64()?.try_into().ok()
}
