//! Checks that the cluster can provide the voters' volumes, before any claim is created.

use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::controller::api;
use crate::model::conditions::format_names;

const DEFAULT_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Returns a message if the `wanted` class does not exist, or if it is `None` and the cluster has no default.
pub(super) async fn check(wanted: Option<&str>, client: &Client) -> Result<(), String> {
    if wanted == Some("") {
        return Ok(());
    }
    let classes = Api::<StorageClass>::all(client.clone());
    let listed = api::with_timeout(classes.list(&ListParams::default())).await;
    let listed = listed.map_err(|error| format!("Failed to list the StorageClasses: {error}."))?;
    find(wanted, &listed.items)
}

fn find(wanted: Option<&str>, classes: &[StorageClass]) -> Result<(), String> {
    let is_wanted = |class: &StorageClass| match wanted {
        Some(wanted) => class.name_any() == wanted,
        None => DEFAULT_ANNOTATIONS
            .iter()
            .any(|key| class.annotations().get(*key).is_some_and(|value| value == "true")),
    };
    if classes.iter().any(is_wanted) {
        return Ok(());
    }
    let cause = match wanted {
        Some(wanted) => format!("StorageClass {wanted} does not exist"),
        None => "the cluster has no default StorageClass".to_owned(),
    };
    let remedy = match format_names(classes.iter().filter_map(|class| class.metadata.name.as_deref())) {
        names if names.is_empty() => "Install a volume provisioner.".to_owned(),
        names => format!("Set spec.storage.class on the ConsensusGroup to one of: {names}."),
    };
    Err(format!(
        "The voters need volumes for the log, but {cause}. {remedy} If the log may be lost with the application's pods, \
         set spec.storage.ephemeral instead."
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_missing_class_is_explained_with_those_that_exist() {
        let class = |name: &str, is_default: &str| -> StorageClass {
            let metadata = json!({"name": name, "annotations": {DEFAULT_ANNOTATIONS[0]: is_default}});
            serde_json::from_value(json!({"metadata": metadata, "provisioner": "p"})).unwrap()
        };
        let classes = [class("fast", "false"), class("slow", "true")];
        assert_eq!([find(None, &classes), find(Some("fast"), &classes)], [Ok(()), Ok(())]);
        let misspelled = find(Some("fats"), &classes).unwrap_err();
        assert!(misspelled.contains("fats does not exist") && misspelled.contains("one of: fast, slow."));
        assert!(find(None, &classes[..1]).unwrap_err().contains("no default StorageClass"));
        assert!(find(None, &[]).unwrap_err().contains("Install a volume provisioner"));
    }
}
