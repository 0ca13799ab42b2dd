//! Changes an object in a way that GitOps tools keep.

use std::fmt::Debug;

use anyhow::Result;
use k8s_openapi::NamespaceResourceScope;
use kube::api::{Patch, PatchParams};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::client::cluster::Cluster;

/// Flux reverts changes to its objects, except those of this field manager.
const FLUX_LABEL: &str = "kustomize.toolkit.fluxcd.io/name";
const FLUX_FIELD_MANAGER: &str = "flux-client-side-apply";

/// Sets an annotation, unless the object was replaced since it was read.
pub(crate) async fn annotate<K>(cluster: &Cluster, object: &K, key: &str, value: &str) -> Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    merge(cluster, object, json!({"metadata": {"uid": object.uid(), "annotations": {key: value}}})).await
}

/// Applies a merge patch.
pub(crate) async fn merge<K>(cluster: &Cluster, object: &K, changes: Value) -> Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let manager = if object.labels().contains_key(FLUX_LABEL) { FLUX_FIELD_MANAGER } else { "decree-cli" };
    let params = PatchParams { field_manager: Some(manager.into()), ..PatchParams::default() };
    let patch = Patch::Merge(changes);
    cluster
        .call(cluster.api::<K>(&cluster.namespace).patch(&object.name_any(), &params, &patch))
        .await
        .map(drop)
}
