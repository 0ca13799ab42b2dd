//! The peer endpoints through which members list and download each other's snapshots.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use decree_wire::position::Position;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::backend::raft::member::LocalMember;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::protocol::erasure::Erasure;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::snapshot::Snapshots;
use crate::snapshot::download::Download;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::Manifest;
use crate::snapshot::part::Part;
use crate::snapshot::store::Files;

const INVENTORY_PATH: &str = "/v1/snapshots/inventory";
const CHUNK_PATH: &str = "/v1/snapshots/chunk";
/// Small enough not to delay Raft's messages on the same connection.
const CHUNK_BYTES: usize = 512 << 10;
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(1);
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);

/// What a member knows that bounds the purging of other members' logs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Inventory {
    /// The snapshots on the member's volume.
    pub(super) snapshots: Vec<Manifest>,
    /// Why some of them failed their check, by the name of their manifest.
    pub(super) rejected: BTreeMap<String, String>,
    /// Leader only: all entries before this index are on the decisions topic.
    pub(super) published: Option<u64>,
    /// The member has no room for proposals.
    #[serde(default)]
    pub(super) is_full: bool,
    /// The last erasure before which the member's disk has nothing.
    #[serde(default)]
    pub(super) erasure: Option<Erasure>,
}

/// The body of a request for an inventory. For a snapshot without an origin, 0.7.0 sends only the position.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Announcement {
    Position(Position),
    Key(SnapshotKey),
}

impl Announcement {
    fn key(self) -> SnapshotKey {
        match self {
            Self::Position(position) => SnapshotKey::at(position),
            Self::Key(key) => key,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct ChunkRequest {
    name: String,
    offset: u64,
}

pub(crate) fn router(member: LocalMember, snapshots: Snapshots) -> Router {
    Router::new()
        .route(INVENTORY_PATH, post(inventory))
        .route(CHUNK_PATH, post(chunk))
        .with_state((member, snapshots))
}

/// The body names the last snapshot that the caller has heard of, if any. That is how the members of other
/// classes learn of a handover's snapshot.
async fn inventory(
    State((member, snapshots)): State<(LocalMember, Snapshots)>,
    body: Bytes,
) -> Result<Json<Inventory>, StatusCode> {
    let known = *snapshots.saved().borrow();
    if let Ok(saved) = serde_json::from_slice(&body).map(Announcement::key)
        && Some(saved) > known
    {
        snapshots.announce(saved);
    }
    let published = member.log().and_then(|log| log.view().mirrored.published);
    let erasure = snapshots.local_erasure();
    let (snapshots, rejected) = match snapshots.settings() {
        Some(settings) if !settings.has_bucket() => {
            let catalog = snapshots.catalog().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
            (catalog.snapshots.clone(), catalog.rejected.clone())
        }
        Some(_) | None => Default::default(),
    };
    let is_full = member.log().is_some_and(|log| log.check_disk_space().is_err());
    Ok(Json(Inventory { snapshots, rejected, published, is_full, erasure }))
}

async fn chunk(
    State((_, snapshots)): State<(LocalMember, Snapshots)>,
    body: Bytes,
) -> Result<Bytes, (StatusCode, String)> {
    let ChunkRequest { name, offset } =
        serde_json::from_slice(&body).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    snapshots
        .serve(&name, offset, CHUNK_BYTES)
        .await
        .map_err(|error| (StatusCode::CONFLICT, error.to_string()))
}

/// Another member.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) client: PeerClient,
    pub(super) target: Target,
}

impl Peer {
    /// Returns `None` if the member does not respond.
    pub(super) async fn inventory(&self, saved: Option<SnapshotKey>) -> Option<Inventory> {
        let request = serde_json::to_vec(&saved).ok()?;
        let body =
            self.client.call(&self.target, INVENTORY_PATH, request.into(), INVENTORY_TIMEOUT).await.ok()?;
        serde_json::from_slice(&body).ok()
    }
}

#[async_trait]
impl Files for Peer {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        let mut file = Download::create(to).await?;
        let mut offset = 0;
        while offset < part.bytes {
            let request = serde_json::to_vec(&ChunkRequest { name: part.name.clone(), offset })
                .map_err(Error::failed)?;
            let chunk = self.client.call(&self.target, CHUNK_PATH, request.into(), CHUNK_TIMEOUT).await;
            let chunk = chunk.map_err(|error| Error::Unavailable(error.to_string()))?;
            if chunk.is_empty() {
                return Err(Error::Damaged(part.name.clone()));
            }
            offset += chunk.len() as u64;
            file = file.append(chunk).await?;
        }
        Ok(file.finish().await?)
    }
}
