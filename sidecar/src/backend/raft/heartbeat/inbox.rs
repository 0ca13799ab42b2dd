//! Stores heartbeats received from peers. Every agent reports to the Raft leader, and the operator polls the
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;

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

/// The latest heartbeat of each pod. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatStore(Arc<Mutex<BTreeMap<String, (Heartbeat, Instant)>>>);

impl HeartbeatStore {
    /// Stores a heartbeat. If the store is full, evicts the pod that has been silent the longest.
    pub fn insert(&self, heartbeat: Heartbeat) {
        let mut heartbeats = self.0.lock();
        let oldest = heartbeats.iter().min_by_key(|(_, (_, at))| *at).map(|(pod, _)| pod.clone());
        if let Some(oldest) = oldest
            && heartbeats.len() >= MAX_PODS
            && !heartbeats.contains_key(&heartbeat.pod)
        {
            heartbeats.remove(&oldest);
        }
        heartbeats.insert(heartbeat.pod.clone(), (heartbeat, Instant::now()));
    }

    /// Returns all stored heartbeats with their ages.
    #[must_use]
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
