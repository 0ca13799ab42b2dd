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
    entries: Mutex<HashMap<EngineName, CachedSecret>>,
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
        if let Some(secret) = self.cached(name, needed, now) {
            return Ok(Some(secret));
        }
        let api = Api::<Secret>::namespaced(client.clone(), &name.namespace);
        let mut secret = api.get_opt(&labels::config_secret(&name.name)).await?;
        // Do not cache a foreign Secret: it blocks the engine, and may be deleted at any time.
        if let Some(secret) =
            secret.as_mut().filter(|secret| resources::belongs_to(&secret.metadata, &name.name))
        {
            secret.metadata.managed_fields = None;
            let json = serde_json::to_vec(secret).map_err(kube::Error::SerdeError)?;
            self.entries.lock().insert(name.clone(), CachedSecret { at: now, json: json.into() });
        } else {
            self.forget(name);
        }
        Ok(secret)
    }

    /// Invalidates the entry, because the Secret was written or may have changed.
    pub fn forget(&self, name: &EngineName) {
        self.entries.lock().remove(name);
    }

    fn cached(&self, name: &EngineName, needed: bool, now: Instant) -> Option<Secret> {
        let ttl = if needed { STARTUP_TTL } else { IDLE_TTL };
        let entries = self.entries.lock();
        let CachedSecret { at, json } = entries.get(name)?;
        let is_fresh = now.saturating_duration_since(*at) < ttl;
        is_fresh.then(|| serde_json::from_slice(json).ok()).flatten()
    }
}

/// Whether any pod may be about to mount the Secret, meaning that it is neither ready nor terminating nor
/// finished. That covers starting pods, and pods that remount their volumes after a node reboot.
pub fn is_needed(pods: &[Arc<Pod>]) -> bool {
    pods.iter().any(|pod| !pods::is_terminating(pod) && !pods::is_terminal(pod) && !pods::is_ready(pod))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::Json;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::client::client_of;
    use crate::kubernetes::pods::example;

    /// A mock API server with one Secret managed by `manager`, and its request counter.
    async fn api_server(manager: &'static str) -> (Client, Arc<AtomicUsize>) {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        let secret = move || {
            counter.fetch_add(1, Ordering::Relaxed);
            let labels = json!({labels::MANAGED_BY: manager, labels::ENGINE: "policy"});
            let metadata = json!({"name": "decree-policy", "uid": "one", "labels": labels});
            std::future::ready(Json(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})))
        };
        let app = axum::Router::new()
            .route("/api/v1/namespaces/shop/secrets/decree-policy", axum::routing::get(secret));
        (client_of(app).await, requests)
    }

    #[tokio::test]
    async fn the_secret_is_read_rarely_unless_a_pod_is_starting_or_it_was_written() {
        let (client, requests) = api_server(labels::FIELD_MANAGER).await;
        let cache = SidecarConfigCache::default();
        let start = Instant::now();
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        let count_requests = async |needed: bool, second: u64| {
            let secret = cache.get(&client, &name, needed, start + Duration::from_secs(second)).await;
            assert_eq!(secret.unwrap().unwrap().metadata.uid.as_deref(), Some("one"));
            requests.load(Ordering::Relaxed)
        };
        const DAY: u64 = 24 * 3600;
        let mut count = 0;
        for second in (0..DAY).step_by(60) {
            count = count_requests(false, second).await;
        }
        assert_eq!(count, 4, "one day with a reconcile every minute");
        assert_eq!(count_requests(true, DAY).await, 5);
        assert_eq!(count_requests(true, DAY + 9).await, 5);
        assert_eq!(count_requests(true, DAY + 10).await, 6);
        cache.forget(&name);
        assert_eq!(count_requests(false, DAY + 11).await, 7);
    }

    #[tokio::test]
    async fn a_foreign_secret_is_not_cached() {
        let (client, requests) = api_server("another").await;
        let cache = SidecarConfigCache::default();
        let now = Instant::now();
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        for count in 1..=2 {
            assert!(cache.get(&client, &name, false, now).await.unwrap().is_some());
            assert_eq!(requests.load(Ordering::Relaxed), count);
        }
    }

    #[test]
    fn only_starting_pods_need_the_secret() {
        let mut terminal = example("a", false);
        terminal.status.as_mut().unwrap().phase = Some("Succeeded".into());
        assert!(!is_needed(&[Arc::new(example("b", true)), Arc::new(terminal)]));
        let mut starting = example("c", false);
        assert!(is_needed(&[Arc::new(example("b", true)), Arc::new(starting.clone())]));
        starting.status = None;
        assert!(is_needed(&[Arc::new(starting)]));
    }
}
