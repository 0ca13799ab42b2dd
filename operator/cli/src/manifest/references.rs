//! Finds where an object of any kind refers to a Deployment.

use regex::Regex;
use serde_json::Value;

use super::workload::{items, text};

/// The paths of the fields that hold a Deployment's kind and name, such as an Argo Rollout's `spec.workloadRef`.
pub(crate) fn to_deployment(object: &Value, name: &str) -> Vec<String> {
    find(object, &|path, value| {
        // KEDA's default kind.
        let is_implied = path.ends_with("scaleTargetRef") && value["kind"].is_null();
        value["name"] == name && (value["kind"] == "Deployment" || is_implied)
    })
}

/// The paths of the fields that probably mean a Deployment: an RBAC rule, a command such as
/// `kubectl rollout restart deploy/NAME`, or a query such as `{deployment="NAME"}`.
pub(crate) fn mentions_of_deployment(object: &Value, name: &str) -> Vec<String> {
    let escaped = regex::escape(name);
    let pattern = format!(r#"\bdeploy(ments?)?(\.apps)?(/|\s+|=~?["']?){escaped}($|[^a-z0-9.-])"#);
    let Ok(mention) = Regex::new(&pattern) else { return Vec::new() };
    find(object, &|_, value| match value {
        Value::String(content) => mention.is_match(content),
        // A command's arguments.
        Value::Array(words) => mention.is_match(&words.iter().map(text).collect::<Vec<_>>().join(" ")),
        _ => {
            items(&value["resources"]).iter().any(|resource| text(resource).starts_with("deployments"))
                && items(&value["resourceNames"]).iter().any(|allowed| allowed == name)
        }
    })
}

type Predicate<'a> = &'a dyn Fn(&str, &Value) -> bool;

/// The paths of the outermost values in `object` that satisfy `is_match`.
fn find(object: &Value, is_match: Predicate<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (key, value) in object.as_object().into_iter().flatten() {
        if key != "metadata" && key != "status" {
            visit(key.clone(), value, is_match, &mut found);
        }
    }
    found
}

fn visit(path: String, value: &Value, is_match: Predicate<'_>, found: &mut Vec<String>) {
    if is_match(&path, value) {
        return found.push(path);
    }
    for (index, item) in items(value).iter().enumerate() {
        visit(format!("{path}[{index}]"), item, is_match, found);
    }
    for (key, field) in value.as_object().into_iter().flatten() {
        visit(format!("{path}.{key}"), field, is_match, found);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_references_to_that_deployment_are_found() {
        let object = json!({"spec": {
            "targets": [{"kind": "Service", "name": "shop"}, {"kind": "Deployment", "name": "shop"}],
            "other": {"kind": "Deployment", "name": "shop-cache"},
            "scaleTargetRef": {"name": "shop"},
            "backend": {"name": "shop"},
        }});
        assert_eq!(to_deployment(&object, "shop"), ["spec.scaleTargetRef", "spec.targets[1]"]);
    }

    #[test]
    fn commands_queries_and_roles_mention_a_deployment() {
        for (value, is_mention) in [
            (json!("kubectl rollout restart deploy/shop -n a"), true),
            (json!(["scale", "deployment", "shop"]), true),
            (json!("kube_deployment_spec_replicas{deployment=\"shop\"} < 2"), true),
            (json!({"resources": ["deployments/scale"], "resourceNames": ["shop"]}), true),
            (json!("kubectl rollout restart deployment/shop-cache"), false),
            (json!({"resources": ["services"], "resourceNames": ["shop"]}), false),
        ] {
            let found = mentions_of_deployment(&json!({"field": value}), "shop");
            assert_eq!(found == ["field"], is_mention, "{value}");
        }
    }
}
