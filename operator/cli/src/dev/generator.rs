//! Gives a generator to each class of a local run that names none, by the operator's rule.
//!
//! A class gets the newest. It keeps its own if that is below 5, or if the engine has `decree.dev/max-protocol-level`.

use decree_crds::{DecisionEngine, labels};
use decree_sidecar::backup::Summary;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::hook::{Capability, choose_generator};
use serde_json::Value;

use super::state::StateDir;

/// Call this before the state directory stores this run's spec. `export` is the one from which the log starts.
pub(super) fn inherit(engine: &mut DecisionEngine, state: &StateDir, export: Option<&Summary>) {
    let last_spec = state.last_spec();
    let is_pinned =
        engine.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(labels::MAX_PROTOCOL_LEVEL));
    for agent in &mut engine.spec.agents {
        let Some(hook) = &mut agent.app.deterministic else { continue };
        let current = last_spec
            .as_ref()
            .and_then(|last_spec| of_last_run(last_spec, &agent.class))
            .or_else(|| export?.generator(&agent.class))
            .unwrap_or(state.saved.generator);
        let kept = (is_pinned || !Capability::SignatureNonces.is_in(current)).then_some(current);
        let named = hook.generator.map(i32::unsigned_abs);
        hook.generator = Some(choose_generator(named, kept, PROTOCOL_LEVEL).cast_signed());
    }
}

fn of_last_run(spec: &Value, class: &str) -> Option<u32> {
    let agent = spec["agents"].as_array()?.iter().find(|agent| agent["class"] == class)?;
    agent["app"]["deterministic"]["generator"].as_u64()?.try_into().ok()
}
