//! Continues the generators of an export that the operator would not raise by itself: those below 5. The operator never
//! sees the export, so they are written to the engine's spec.

use anyhow::Result;
use decree_crds::DecisionEngine;
use decree_sidecar::backup::Summary;
use decree_wire::PROTOCOL_LEVEL;
use decree_wire::hook::{Capability, choose_generator};
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, ResourceExt};
use serde_json::Value;

use crate::client::cluster::Cluster;

/// The new value of `spec.agents`, if a class that names no generator has one below 5 in the export.
pub(super) async fn changed_agents(
    cluster: &Cluster,
    engine: &DecisionEngine,
    export: &Summary,
) -> Result<Option<Value>> {
    // A merge patch replaces the whole list, which must keep the fields that this version does not know.
    let resource = ApiResource::erase::<DecisionEngine>(&());
    let api = Api::<DynamicObject>::namespaced_with(cluster.client.clone(), &cluster.namespace, &resource);
    let name = engine.name_any();
    let stored = cluster.call(api.get(&name)).await?;
    let mut agents = stored.data["spec"]["agents"].clone();
    Ok(inherit(&mut agents, |class| export.generator(class)).then_some(agents))
}

/// Returns whether it changed a class.
fn inherit(agents: &mut Value, exported: impl Fn(&str) -> Option<u32>) -> bool {
    let mut is_changed = false;
    for agent in agents.as_array_mut().into_iter().flatten() {
        let current = agent["class"].as_str().and_then(&exported);
        let generator = choose_generator(None, current, PROTOCOL_LEVEL);
        if let Some(Value::Object(hook)) = agent.pointer_mut("/app/deterministic")
            && !hook.contains_key("generator")
            && !Capability::SignatureNonces.is_in(generator)
        {
            hook.insert("generator".into(), generator.into());
            is_changed = true;
        }
    }
    is_changed
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_unset_generator_takes_one_below_5_from_the_export() {
        let agents = |hook: &Value| json!([{"class": "a", "app": {"deterministic": hook}}]);
        for (hook, exported, expected) in [
            (json!({}), Some(4), json!({"generator": 4})),
            (json!({}), Some(1), json!({"generator": 2})),
            (json!({}), Some(5), json!({})),
            (json!({}), Some(6), json!({})),
            (json!({}), Some(7), json!({})),
            (json!({}), None, json!({})),
            (json!({"generator": 5}), Some(2), json!({"generator": 5})),
            (Value::Null, Some(2), Value::Null),
        ] {
            let mut changed = agents(&hook);
            assert_eq!(inherit(&mut changed, |_| exported), hook != expected);
            assert_eq!(changed, agents(&expected));
        }
    }
}
