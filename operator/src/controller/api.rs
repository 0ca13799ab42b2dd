//! API server requests that both reconcilers make, each with a timeout.

use std::fmt::Debug;
use std::time::Duration;

use decree_crds::labels;
use decree_wire::position::EngineName;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::core::object::HasStatus;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::context::Context;

/// Timeout for one API server request. The client on its own would keep trying for an hour.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A namespaced Kubernetes resource.
pub(crate) trait Object:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned + 'static
{
}

impl<K> Object for K where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned
        + 'static
{
}

/// A failed API server request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected the request or was unreachable.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The request timed out.
    #[error("the API server did not respond within {REQUEST_TIMEOUT:?}")]
    Late,
}

impl Error {
    /// Whether the object was deleted, or changed since it was read.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if matches!(status.code, 404 | 409))
    }
}

pub(crate) async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(|_| Error::Late)??)
}

/// Like [`with_timeout`], but returns `None` if the object was deleted or the write conflicted.
pub(crate) async fn unless_gone<T>(
    request: impl Future<Output = kube::Result<T>>,
) -> Result<Option<T>, Error> {
    match with_timeout(request).await {
        Err(error) if error.is_gone() => Ok(None),
        result => result.map(Some),
    }
}

/// The object's resource version, or an empty string if it has none.
pub(crate) fn version(object: &impl Resource) -> &str {
    object.meta().resource_version.as_deref().unwrap_or_default()
}

/// The object in the watch cache, if `is_current` accepts its resource version.
pub(crate) fn cached<K: Object>(
    store: &Store<K>,
    namespace: &str,
    name: &str,
    is_current: impl Fn(&str) -> bool,
) -> Option<K> {
    let object = store.get(&ObjectRef::new(name).within(namespace))?;
    is_current(version(object.as_ref())).then(|| object.as_ref().clone())
}

/// What the API server says about a field that the CRD lacks.
const UNDECLARED: &str = "field not declared in schema";

/// Writes an object's status with server-side apply. Returns the object, or `None` if it is gone.
pub(crate) async fn apply_status<K>(object: &K, context: &Context) -> Result<Option<K>, Error>
where
    K: Object + HasStatus<Status: Serialize>,
{
    let namespace = object.namespace().unwrap_or_default();
    let name = object.name_any();
    let mut status = json!(object.status());
    match patch_status(&namespace, &name, status.clone(), context).await {
        // The operator may be upgraded before the CRDs. The conditions must be reported all the same.
        Err(Error::Api(kube::Error::Api(refusal))) if refusal.message.contains(UNDECLARED) => {
            tracing::warn!(%namespace, %name, error = %refusal.message, "the CRDs are outdated; upgrade them");
            remove_undeclared(&mut status, &refusal.message);
            patch_status(&namespace, &name, status, context).await
        }
        result => result,
    }
}

/// Removes the fields of `status` that the API server's `refusal` names.
fn remove_undeclared(status: &mut Value, refusal: &str) {
    if let Some(fields) = status.as_object_mut() {
        fields.retain(|field, _| !refusal.contains(&format!(".status.{field}: {UNDECLARED}")));
    }
}

async fn patch_status<K: Object>(
    namespace: &str,
    name: &str,
    status: Value,
    context: &Context,
) -> Result<Option<K>, Error> {
    let object = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {"name": name},
        "status": status,
    });
    let api = Api::<K>::namespaced(context.client.clone(), namespace);
    let parameters = PatchParams::apply(labels::FIELD_MANAGER).force();
    unless_gone(api.patch_status(name, &parameters, &Patch::Apply(object))).await
}

/// Writes an object with server-side apply.
///
/// # Errors
/// Returns a condition message if the request fails.
pub(crate) async fn put<K: Object + Serialize>(
    engine: &EngineName,
    object: &K,
    context: &Context,
) -> Result<(), String> {
    let api = Api::<K>::namespaced(context.client.clone(), &engine.namespace);
    let name = object.name_any();
    let parameters = PatchParams::apply(labels::FIELD_MANAGER).force();
    let written = with_timeout(api.patch(&name, &parameters, &Patch::Apply(object))).await;
    written.map(drop).map_err(|error| format!("Failed to write {} {name}: {error}", K::kind(&())))
}

/// Deletes an object, with its UID as a precondition. Succeeds if it is already gone.
///
/// # Errors
/// Returns a condition message if the request fails.
pub(crate) async fn delete<K: Object>(
    engine: &EngineName,
    name: &str,
    uid: &str,
    context: &Context,
) -> Result<(), String> {
    let api = Api::<K>::namespaced(context.client.clone(), &engine.namespace);
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    let deleted = unless_gone(api.delete(name, &parameters)).await;
    deleted.map(drop).map_err(|error| format!("Failed to delete {} {name}: {error}", K::kind(&())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_that_an_outdated_crd_lacks_are_left_out() {
        let mut status = json!({"conditions": [], "head": 9, "headroom": 1, "haltedAt": 7});
        let refusal = "failed to create typed patch object: errors:\n  .status.headroom: field not declared in schema\n  \
                       .status.haltedAt: field not declared in schema";
        remove_undeclared(&mut status, refusal);
        assert_eq!(status, json!({"conditions": [], "head": 9}));
    }
}
