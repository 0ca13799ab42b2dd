//! Stores heartbeats received from peers. Every agent reports to the Raft leader, and the operator polls the
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use decree_wire::heartbeat::{Heartbeat, ReceivedHeartbeat};
use decree_wire::identity::Peer;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The peer endpoint that receives heartbeats.
pub const PATH: &str = "/v1/heartbeat";
/// Maximum number of pods tracked, well above the size of any engine.
const MAX_PODS: usize = 4096;
/// A pod that has been silent for this long is forgotten, or else the removed ones would fill the operator's response.
/// That is ten of the longest heartbeat intervals. The operator keeps its own record of a silent pod that still exists.
const EXPIRY: Duration = Duration::from_secs(600);

/// The latest heartbeat of each pod. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatStore(Arc<Mutex<BTreeMap<String, (Heartbeat, Instant)>>>);

impl HeartbeatStore {
    /// Stores a heartbeat, and drops the expired ones. If the store is full, evicts the pod that has been silent the longest.
    pub fn insert(&self, heartbeat: Heartbeat) {
        let mut heartbeats = self.0.lock();
        heartbeats.retain(|_, (_, at)| at.elapsed() < EXPIRY);
        if heartbeats.len() >= MAX_PODS
            && !heartbeats.contains_key(&heartbeat.pod)
            && let Some(oldest) = heartbeats.iter().min_by_key(|(_, (_, at))| *at).map(|(pod, _)| pod.clone())
        {
            heartbeats.remove(&oldest);
        }
        heartbeats.insert(heartbeat.pod.clone(), (heartbeat, Instant::now()));
    }

    /// Returns all stored heartbeats with their ages.
    pub fn all(&self) -> Vec<ReceivedHeartbeat> {
        let heartbeats = self.0.lock();
        let with_age = |(heartbeat, at): &(Heartbeat, Instant)| ReceivedHeartbeat {
            heartbeat: heartbeat.clone(),
            age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        heartbeats.values().map(with_age).collect()
    }
}

/// Builds the router that receives heartbeats.
pub fn router(heartbeats: HeartbeatStore) -> Router {
    Router::new().route(PATH, post(receive)).with_state(heartbeats)
}

async fn receive(
    State(heartbeats): State<HeartbeatStore>,
    Extension(peer): Extension<Peer>,
    body: Bytes,
) -> Result<(), (StatusCode, String)> {
    let refused = |why: String| (StatusCode::BAD_REQUEST, why);
    let heartbeat = Heartbeat::read(&body).map_err(|error| refused(format!("invalid heartbeat: {error}")))?;
    if heartbeat.pod != peer.pod {
        return Err(refused(format!("pod {} cannot send heartbeats for pod {}", peer.pod, heartbeat.pod)));
    }
    heartbeats.insert(heartbeat);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn heartbeat(pod: &str) -> Heartbeat {
        let fields = json!({
            "level": 1, "pod": pod, "uid": pod, "class": "a", "sequence": 0, "version": 1, "state": "Draining",
            "ready": false,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_pod_is_reported_until_it_expires() {
        let store = HeartbeatStore::default();
        store.insert(heartbeat("removed"));
        for expected in [vec!["removed", "running"], vec!["running"]] {
            tokio::time::advance(EXPIRY / 2).await;
            store.insert(heartbeat("running"));
            let pods: Vec<_> = store.all().into_iter().map(|received| received.heartbeat.pod).collect();
            assert_eq!(pods, expected);
        }
    }
}
