//! API client for evictions and the checks that precede them. Reads bypass the cache, and requests are not
//! retried, so that the caller sees every refusal.

use std::sync::Arc;
use std::time::Duration;

use decree_crds::labels;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, Config};
use serde_json::{Value, json};

use crate::model::conditions::UNKNOWN_ENGINE;

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The nonexistent engine that the dry-run pod refers to. The chart's Role names it too.
const DRY_RUN_ENGINE: &str = "decree-injection-check";

/// Evicts pods. Client retries are disabled, because 429 is how a PodDisruptionBudget refuses an eviction.
#[derive(Clone)]
pub struct Evictor {
    client: Client,
    /// The operator's own namespace.
    namespace: String,
}

/// Why a pod was not evicted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A PodDisruptionBudget currently forbids the eviction.
    #[error("a PodDisruptionBudget does not allow the eviction yet: {0}")]
    Budget(String),
    /// The pod's group currently needs it.
    #[error("the group cannot spare this member yet: {0}")]
    Needed(String),
    /// The pod no longer exists, or its UID has changed.
    #[error("the pod no longer exists")]
    Gone,
    /// The request failed for another reason.
    #[error("eviction failed: {0}")]
    Api(#[source] Box<kube::Error>),
    /// The request timed out.
    #[error("eviction failed: no response from the API server within {REQUEST_TIMEOUT:?}")]
    Late,
}

impl Evictor {
    /// Creates an evictor with its own API client.
    ///
    /// # Errors
    /// If there is no kubeconfig and no service account.
    pub async fn new(namespace: String) -> Result<Self, kube::Error> {
        let mut config = Config::infer().await.map_err(kube::Error::InferConfig)?;
        config.default_retry = false;
        Ok(Self { client: Client::try_from(config)?, namespace })
    }

    /// Lists the engine's pods from the API server, because the watch may lag behind the last eviction.
    ///
    /// # Errors
    /// If the request fails or times out.
    pub async fn pods(&self, engine: &EngineName) -> Result<Vec<Arc<Pod>>, Error> {
        self.list(labels::ENGINE, engine).await
    }

    /// Like [`Self::pods`], for the engine's dedicated voters.
    ///
    /// # Errors
    /// If the request fails or times out.
    pub async fn voters(&self, engine: &EngineName) -> Result<Vec<Arc<Pod>>, Error> {
        self.list(labels::VOTER, engine).await
    }

    async fn list(&self, label: &str, engine: &EngineName) -> Result<Vec<Arc<Pod>>, Error> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &engine.namespace);
        let of_engine = ListParams::default().labels(&format!("{label}={}", engine.name));
        let list = with_timeout(api.list(&of_engine)).await?;
        Ok(list.items.into_iter().map(Arc::new).collect())
    }

    /// Evicts the pod, with its UID as a precondition.
    ///
    /// # Errors
    /// If the pod was not evicted.
    pub async fn evict(&self, namespace: &str, pod: &str, uid: &str) -> Result<(), Error> {
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": namespace},
            "deleteOptions": {"preconditions": {"uid": uid}},
        });
        let parameters = PostParams::default();
        with_timeout(api.create_subresource::<Value, Value>("eviction", pod, &parameters, &eviction))
            .await
            .map(drop)
    }

    /// Labels the pod with this UID as uninjected, which removes it from the group's budget.
    ///
    /// Uses the status subresource, because permission to patch whole pods would allow running arbitrary code
    /// in them.
    ///
    /// # Errors
    /// If the patch fails.
    pub(crate) async fn mark_uninjected(&self, namespace: &str, pod: &str, uid: &str) -> Result<(), Error> {
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let patch = json!({"metadata": {"uid": uid, "labels": {labels::UNINJECTED: "true"}}});
        patch_metadata(&api, pod, patch).await
    }

    /// Annotates the pod so that the kubelet refreshes its volumes now. The kubelet does so on every pod
    /// change, and otherwise only every minute or two.
    ///
    /// # Errors
    /// If the patch fails.
    pub(crate) async fn refresh_volumes(
        &self,
        namespace: &str,
        pod: &str,
        uid: &str,
        now: Timestamp,
    ) -> Result<(), Error> {
        let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
        let patch =
            json!({"metadata": {"uid": uid, "annotations": {labels::REFRESH_REQUESTED: now.to_string()}}});
        patch_metadata(&api, pod, patch).await
    }

    /// Checks that the API server sends new labeled pods to the webhook.
    ///
    /// Submits a dry-run pod that names a nonexistent engine, and expects the webhook to reject it. The dry
    /// run uses the operator's own namespace, so the operator needs no permission to create pods elsewhere.
    ///
    /// # Errors
    /// Returns a user-facing reason if the webhook was not called or the check was inconclusive.
    pub(crate) async fn check_injection(&self) -> Result<(), String> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": DRY_RUN_ENGINE, "labels": {labels::ENGINE: DRY_RUN_ENGINE}},
            "spec": {"containers": [{"name": "none", "image": "none"}]},
        });
        let pod: Pod =
            serde_json::from_value(pod).map_err(|error| format!("build the dry-run pod: {error}"))?;
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        match tokio::time::timeout(REQUEST_TIMEOUT, api.create(&dry_run, &pod)).await {
            Err(_) => Err(format!("no response from the API server within {REQUEST_TIMEOUT:?}")),
            Ok(Ok(_)) => Err("the API server admits labeled pods without calling the webhook; check the \
                              operator's MutatingWebhookConfiguration"
                .to_owned()),
            Ok(Err(kube::Error::Api(status))) if status.message.contains(UNKNOWN_ENGINE) => Ok(()),
            Ok(Err(error)) => Err(format!("the dry run of a labeled pod failed: {error}")),
        }
    }
}

/// Patches a pod's metadata through the status subresource.
async fn patch_metadata(api: &Api<Pod>, pod: &str, patch: Value) -> Result<(), Error> {
    let parameters =
        PatchParams { field_manager: Some(labels::FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    with_timeout(api.patch_status(pod, &parameters, &Patch::Merge(patch))).await.map(drop)
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Err(_) => Err(Error::Late),
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) if status.code == 429 => Err(Error::Budget(status.message.clone())),
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => Err(Error::Gone),
        Ok(Err(error)) => Err(Error::Api(Box::new(error))),
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use axum::{Json, Router, routing};
    use parking_lot::Mutex;

    use super::*;
    use crate::kubernetes::client::client_of;

    #[tokio::test]
    async fn an_uninjected_pod_is_labeled_through_the_status_subresource() {
        let received = Arc::new(Mutex::new(Value::Null));
        let written = Arc::clone(&received);
        let patch = move |Json(patch): Json<Value>| {
            *written.lock() = patch;
            ready(Json(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}})))
        };
        let app = Router::new().route("/api/v1/namespaces/shop/pods/a/status", routing::patch(patch));
        let evictor = Evictor { client: client_of(app).await, namespace: "decree-system".into() };
        evictor.mark_uninjected("shop", "a", "uid-a").await.unwrap();
        let marked = json!({"metadata": {"uid": "uid-a", "labels": {"decree.dev/bare": "true"}}});
        assert_eq!(*received.lock(), marked);
    }
}
