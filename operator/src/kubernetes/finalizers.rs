//! Builds the JSON patch that adds or removes the engine's finalizer without affecting others. No I/O.

use decree_crds::{DecisionEngine, labels};
use json_patch::Patch;
use kube::ResourceExt;
use serde_json::json;

/// Returns the patch, or `None` if no change is needed. The patch tests the resource version, so it fails if
/// the engine has changed since it was read.
pub fn patch(object: &DecisionEngine, add: bool) -> Option<Patch> {
    let finalizers = object.finalizers();
    let index = finalizers.iter().position(|finalizer| finalizer == labels::FINALIZER);
    let version_test =
        json!({"op": "test", "path": "/metadata/resourceVersion", "value": object.resource_version()});
    let change = match index {
        None if add && finalizers.is_empty() => {
            json!({"op": "add", "path": "/metadata/finalizers", "value": [labels::FINALIZER]})
        }
        None if add => json!({"op": "add", "path": "/metadata/finalizers/-", "value": labels::FINALIZER}),
        Some(index) if !add => json!({"op": "remove", "path": format!("/metadata/finalizers/{index}")}),
        Some(_) | None => return None,
    };
    serde_json::from_value(json!([version_test, change])).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn engine(finalizers: &[&str]) -> DecisionEngine {
        serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": "policy", "namespace": "shop", "resourceVersion": "7", "finalizers": finalizers},
            "spec": {"kafka": {"bootstrapServers": ["a:1"]}, "agents": []},
        }))
        .unwrap()
    }

    fn patched(finalizers: &[&str], add: bool) -> Value {
        let object = engine(finalizers);
        let mut value = serde_json::to_value(&object).unwrap();
        if finalizers.is_empty() {
            value["metadata"].as_object_mut().unwrap().remove("finalizers");
        }
        json_patch::patch(&mut value, &patch(&object, add).unwrap()).unwrap();
        value["metadata"]["finalizers"].clone()
    }

    #[test]
    fn other_finalizers_are_kept() {
        let finalizer = labels::FINALIZER;
        assert_eq!(patched(&[], true), json!([finalizer]));
        assert_eq!(patched(&["a"], true), json!(["a", finalizer]));
        assert_eq!(patched(&["a", finalizer, "b"], false), json!(["a", "b"]));
        assert!(patch(&engine(&["a", finalizer]), true).is_none() && patch(&engine(&["a"]), false).is_none());
    }

    #[test]
    fn the_patch_fails_if_the_engine_has_changed() {
        let mut value = serde_json::to_value(engine(&["a"])).unwrap();
        value["metadata"]["resourceVersion"] = json!("8");
        assert!(json_patch::patch(&mut value, &patch(&engine(&["a"]), true).unwrap()).is_err());
    }
}
