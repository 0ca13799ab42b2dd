//! Cache of each engine's sidecar configuration Secret.
//!
//! Only the operator writes these Secrets, so an idle engine rarely needs to read its own again. A watch is
//! not an option: it would require RBAC permission to list all Secrets.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::labels;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{Api, Client};
use parking_lot::Mutex;

use crate::kubernetes::pods;
use crate::resources;

/// Cache TTL while no pod is waiting. Running pods have already mounted the Secret.
const IDLE_TTL: Duration = Duration::from_hours(6);
/// Cache TTL while a pod is not ready and may need the Secret to start.
const STARTUP_TTL: Duration = Duration::from_secs(10);

/// Recently read sidecar configuration Secrets, by engine.
#[derive(Debug, Default)]
pub struct SidecarConfigCache {
    read: Mutex<HashMap<EngineName, CachedSecret>>,
}

#[derive(Debug)]
struct CachedSecret {
    at: Instant,
    /// The Secret as JSON, which takes half the memory of the parsed struct.
    json: Box<[u8]>,
}

impl SidecarConfigCache {
    /// Returns the Secret with the engine's Secret name, whoever owns it. Set `needed` if a pod may be
    /// waiting for it, which shortens the TTL.
    ///
    /// # Errors
    /// Fails if the Secret cannot be read. A missing Secret is `None`.
    pub async fn get(
        &self,
        client: &Client,
        name: &EngineName,
        needed: bool,
        now: Instant,
    ) -> Result<Option<Secret>, kube::Error> {
        if let Some(secret) = self.remembered(name, needed, now) {
            return Ok(Some(secret));
        }
        let api = Api::<Secret>::namespaced(client.clone(), &name.namespace);
        let mut secret = api.get_opt(&labels::document_secret(&name.name)).await?;
        // Do not cache a foreign Secret: it blocks the engine, and may be deleted at any time.
        if let Some(secret) =
            secret.as_mut().filter(|secret| resources::belongs_to(&secret.metadata, &name.name))
        {
            secret.metadata.managed_fields = None;
            let json = serde_json::to_vec(secret).map_err(kube::Error::SerdeError)?;
            self.read.lock().insert(name.clone(), CachedSecret { at: now, json: json.into() });
        } else {
            self.forget(name);
        }
        Ok(secret)
    }

    /// Invalidates the entry, because the Secret was written or may have changed.
    pub fn forget(&self, name: &EngineName) {
        self.read.lock().remove(name);
    }

    fn remembered(&self, name: &EngineName, needed: bool, now: Instant) -> Option<Secret> {
        let believed = if needed { STARTUP_TTL } else { IDLE_TTL };
        let all = self.read.lock();
        let CachedSecret { at, json } = all.get(name)?;
        let believed = now.saturating_duration_since(*at) < believed;
        believed.then(|| serde_json::from_slice(json).ok()).flatten()
    }
}

/// Whether any pod may be about to mount the Secret, meaning that it is neither ready nor terminating nor
/// finished. That covers starting pods, and pods that remount their volumes after a node reboot.
#[must_use]
pub fn is_needed(pods: &[Arc<Pod>]) -> bool {
    let waits = |pod: &Arc<Pod>| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let ended = matches!(phase, Some("Succeeded" | "Failed"));
        pod.metadata.deletion_timestamp.is_none() && !ended && !pods::is_ready(pod)
    };
    pods.iter().any(waits)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Json;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::client::client_of;
    use crate::kubernetes::pods::example;

    /// A mock API server with one Secret managed by `whom`, and its request counter.
    async fn api_server(whom: &'static str) -> (Client, Arc<AtomicUsize>) {
        let asked = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&asked);
        let secret = move || {
            counted.fetch_add(1, Ordering::Relaxed);
            let labels = json!({labels::MANAGED_BY: whom, labels::ENGINE: "policy"});
            let metadata = json!({"name": "decree-policy", "uid": "one", "labels": labels});
            std::future::ready(Json(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})))
        };
        let app = axum::Router::new()
            .route("/api/v1/namespaces/shop/secrets/decree-policy", axum::routing::get(secret));
        (client_of(app).await, asked)
    }

    #[tokio::test]
    async fn at_rest_it_is_hardly_ever_asked_for_and_soon_where_a_pod_waits_or_it_was_written() {
        let (client, asked) = api_server(labels::FIELD_MANAGER).await;
        let (documents, start) = (SidecarConfigCache::default(), Instant::now());
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        let look = async |needed: bool, second: u64| {
            let secret = documents.get(&client, &name, needed, start + Duration::from_secs(second)).await;
            assert_eq!(secret.unwrap().unwrap().metadata.uid.as_deref(), Some("one"));
            asked.load(Ordering::Relaxed)
        };
        const DAY: u64 = 24 * 3600;
        let mut times = 0;
        for second in (0..DAY).step_by(60) {
            times = look(false, second).await;
        }
        assert_eq!(times, 4, "in a day of a look a minute");
        assert_eq!(look(true, DAY).await, 5);
        assert_eq!(look(true, DAY + 9).await, 5);
        assert_eq!(look(true, DAY + 10).await, 6);
        documents.forget(&name);
        assert_eq!(look(false, DAY + 11).await, 7);
    }

    #[tokio::test]
    async fn what_somebody_else_made_is_not_remembered() {
        let (client, asked) = api_server("another").await;
        let (documents, now) = (SidecarConfigCache::default(), Instant::now());
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        for times in 1..=2 {
            assert!(documents.get(&client, &name, false, now).await.unwrap().is_some());
            assert_eq!(asked.load(Ordering::Relaxed), times);
        }
    }

    #[test]
    fn who_runs_has_it_and_who_starts_needs_it() {
        let mut ended = example("a", false);
        ended.status.as_mut().unwrap().phase = Some("Succeeded".into());
        assert!(!is_needed(&[Arc::new(example("b", true)), Arc::new(ended)]));
        let mut starting = example("c", false);
        assert!(is_needed(&[Arc::new(example("b", true)), Arc::new(starting.clone())]));
        starting.status = None;
        assert!(is_needed(&[Arc::new(starting)]));
    }
}
