//! Keeps the issuer CA bundle current for paused engines and engines with an invalid spec.
//!
//! The operator does not otherwise update their Secret. Their group keeps running, but with a stale bundle
//! the sidecars could not renew their certificates, and it would stop within a day.

use std::time::Instant;

use decree_crds::{DecisionEngine, labels};
use decree_wire::document::file;
use decree_wire::position::EngineName;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::apply;
use super::bound_group::{self, CaBundles};
use crate::controller::context::Context;
use crate::resources;

/// Updates the issuer CA bundle in the engine's Secret if it is outdated. Returns whether the engine uses
/// one.
///
/// # Errors
/// Fails if the Secrets cannot be read or the patch is rejected.
pub async fn renew(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<bool, apply::Error> {
    if object.spec.consensus_group.is_none() {
        return Ok(false);
    }
    let CaBundles { issuer, peers: _ } = bound_group::ca_bundles(context).await?;
    let secret = context.documents.get(&context.client, name, false, Instant::now()).await?;
    if let Some(patch) = secret.zip(issuer).and_then(|(secret, issuer)| patch(name, &secret, &issuer)) {
        let api = Api::<Secret>::namespaced(context.client.clone(), &name.namespace);
        let secret = labels::config_secret(&name.name);
        let written = api.patch(&secret, &PatchParams::default(), &Patch::Merge(patch)).await;
        context.documents.forget(name);
        written?;
        tracing::info!(engine = %name, "updated the sidecars' issuer CA bundle");
    }
    Ok(true)
}

fn patch(name: &EngineName, secret: &Secret, issuer: &str) -> Option<Value> {
    let written = secret.data.as_ref()?.get(file::ISSUER)?;
    let outdated = written.0 != issuer.as_bytes() && resources::belongs_to(&secret.metadata, &name.name);
    outdated.then(|| json!({"data": {file::ISSUER: ByteString(issuer.as_bytes().to_vec())}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outdated_ca_bundle_in_the_engines_own_secret_is_patched() {
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        let secret = |engine: &str, data: Value| -> Secret {
            let labels = json!({labels::MANAGED_BY: labels::FIELD_MANAGER, labels::ENGINE: engine});
            serde_json::from_value(json!({"metadata": {"labels": labels}, "data": data})).unwrap()
        };
        let old = json!({file::ISSUER: "b2xk", "document.json": "e30="});
        let written = patch(&name, &secret("policy", old.clone()), "new");
        assert_eq!(written, Some(json!({"data": {file::ISSUER: "bmV3"}})));
        assert_eq!(patch(&name, &secret("policy", old.clone()), "old"), None);
        assert_eq!(patch(&name, &secret("another", old), "new"), None);
        assert_eq!(patch(&name, &secret("policy", json!({})), "new"), None, "the Secret has no bundle yet");
    }
}
