//! Maintains the `caBundle` that the API server uses to verify the webhook.

use decree_crds::labels;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

/// Sets the `caBundle` of every webhook in `configuration` to `authorities` (concatenated PEM). Returns
/// whether a patch was needed.
///
/// # Errors
/// Fails if the configuration cannot be patched.
pub async fn ensure(
    client: &Client,
    configuration: &MutatingWebhookConfiguration,
    authorities: &str,
) -> Result<bool, kube::Error> {
    let Some(patch) = bundle_patch(configuration, authorities) else { return Ok(false) };
    let api: Api<MutatingWebhookConfiguration> = Api::all(client.clone());
    // A dedicated field manager owns only this field. The chart omits it, so the two never conflict.
    let params = PatchParams::apply(labels::CA_FIELD_MANAGER).force();
    api.patch(&configuration.name_any(), &params, &Patch::Apply(patch)).await?;
    Ok(true)
}

/// Whether the `caBundle` of every webhook in `configuration` contains `authority`.
pub(crate) fn trusts(configuration: &MutatingWebhookConfiguration, authority: &str) -> bool {
    let webhooks = configuration.webhooks.as_deref().unwrap_or_default();
    webhooks.iter().all(|webhook| {
        let bundle =
            webhook.client_config.ca_bundle.as_ref().map(|bundle| String::from_utf8_lossy(&bundle.0));
        bundle.is_some_and(|bundle| bundle.contains(authority))
    })
}

/// The server-side apply patch, or `None` if the bundle is up to date.
fn bundle_patch(configuration: &MutatingWebhookConfiguration, ca: &str) -> Option<Value> {
    let bundle = ByteString(ca.as_bytes().to_vec());
    let webhooks = configuration.webhooks.as_deref().unwrap_or_default();
    if webhooks.iter().all(|webhook| webhook.client_config.ca_bundle.as_ref() == Some(&bundle)) {
        return None;
    }
    let webhooks: Vec<_> = webhooks
        .iter()
        .map(|webhook| json!({"name": webhook.name, "clientConfig": {"caBundle": bundle}}))
        .collect();
    Some(json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": configuration.name_any()},
        "webhooks": webhooks,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configuration(bundle: Option<&str>) -> MutatingWebhookConfiguration {
        let mut webhook = json!({
            "name": "inject.decree.dev", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"name": "s", "namespace": "n"}}
        });
        if let Some(bundle) = bundle {
            webhook["clientConfig"]["caBundle"] = json!(ByteString(bundle.as_bytes().to_vec()));
        }
        serde_json::from_value(json!({"metadata": {"name": "decree"}, "webhooks": [webhook]})).unwrap()
    }

    #[test]
    fn a_ca_is_trusted_if_the_bundle_contains_it() {
        assert!(trusts(&configuration(Some("oursnext")), "next"));
        assert!(!trusts(&configuration(Some("ours")), "next"));
        assert!(!trusts(&configuration(None), "ours"));
    }

    #[test]
    fn a_missing_or_foreign_bundle_is_patched_and_no_other_field_is_set() {
        assert_eq!(bundle_patch(&configuration(Some("ours")), "ours"), None);
        for found in [None, Some("theirs")] {
            let patch = bundle_patch(&configuration(found), "ours").unwrap();
            let webhook = patch["webhooks"][0].as_object().unwrap();
            assert_eq!(webhook.keys().collect::<Vec<_>>(), ["clientConfig", "name"]);
            assert_eq!(webhook["clientConfig"], json!({"caBundle": "b3Vycw=="}));
        }
    }
}
