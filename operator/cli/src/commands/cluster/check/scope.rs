//! Finds engines in namespaces that no operator watches.

use k8s_openapi::api::apps::v1::Deployment;

use crate::client::health::finding::Finding;

/// A failure if every operator is limited to other namespaces. A missing operator has its own finding.
pub(super) fn check(operators: &[Deployment], namespace: &str) -> Option<Finding> {
    let lists: Vec<&str> = operators.iter().map(watch_list).collect::<Option<_>>()?;
    let watched: Vec<&str> = lists.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    if watched.is_empty() || watched.contains(&namespace) {
        return None;
    }
    let message = format!(
        "The operator watches only {}. It ignores this engine, and injects no sidecar into its pods.",
        watched.join(", ")
    );
    let fix = format!("Add {namespace} to the Helm value watchNamespaces.");
    Some(Finding::failure("NamespaceNotWatched", message, fix))
}

/// The operator's namespaces, separated by commas, or `None` if it watches all.
fn watch_list(operator: &Deployment) -> Option<&str> {
    let pod = operator.spec.as_ref()?.template.spec.as_ref()?;
    let mut variables = pod.containers.iter().flat_map(|container| container.env.iter().flatten());
    let variable = variables.rfind(|variable| variable.name == "DECREE_WATCH_NAMESPACE")?;
    variable.value.as_deref().filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn operator(list: &str) -> Deployment {
        let container =
            json!({"name": "operator", "env": [{"name": "DECREE_WATCH_NAMESPACE", "value": list}]});
        let spec = json!({"selector": {}, "template": {"spec": {"containers": [container]}}});
        serde_json::from_value(json!({"spec": spec})).unwrap()
    }

    #[test]
    fn an_engine_is_reported_only_if_every_operator_excludes_its_namespace() {
        let finding = check(&[operator("bank,shop-test")], "shop").unwrap();
        assert!(finding.message.contains("only bank, shop-test."), "{}", finding.message);
        assert!(check(&[], "shop").is_none());
        for other in [operator("mail,shop"), operator(""), Deployment::default()] {
            assert!(check(&[operator("bank"), other], "shop").is_none());
        }
    }
}
