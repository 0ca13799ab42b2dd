//! Stores heartbeats received from peers. Every agent reports to the Raft leader, and the operator polls the
//! leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State;
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use decree_wire::heartbeat::{Heartbeat, Told};
use decree_wire::identity::Peer;
use http::StatusCode;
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
    pub fn take(&self, heartbeat: Heartbeat) {
        let mut heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let oldest = heard.iter().min_by_key(|(_, (_, at))| *at).map(|(pod, _)| pod.clone());
        if let Some(oldest) =
            oldest.filter(|_| heard.len() >= MAX_PODS && !heard.contains_key(&heartbeat.pod))
        {
            heard.remove(&oldest);
        }
        heard.insert(heartbeat.pod.clone(), (heartbeat, Instant::now()));
    }

    /// Returns all stored heartbeats with their ages.
    #[must_use]
    pub fn all(&self) -> Vec<Told> {
        let heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let told = |(heartbeat, at): &(Heartbeat, Instant)| Told {
            heartbeat: heartbeat.clone(),
            age_ms: u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX),
        };
        heard.values().map(told).collect()
    }
}

/// Builds the router that receives heartbeats.
pub fn router(heard: HeartbeatStore) -> Router {
    Router::new().route(PATH, post(take)).with_state(heard)
}

async fn take(
    State(heard): State<HeartbeatStore>,
    Extension(peer): Extension<Peer>,
    body: Bytes,
) -> Result<(), (StatusCode, String)> {
    let refused = |why: String| (StatusCode::BAD_REQUEST, why);
    let heartbeat = Heartbeat::read(&body).map_err(|error| refused(format!("invalid heartbeat: {error}")))?;
    if heartbeat.pod != peer.pod {
        return Err(refused(format!("pod {} cannot send heartbeats for pod {}", peer.pod, heartbeat.pod)));
    }
    heard.take(heartbeat);
    Ok(())
}
