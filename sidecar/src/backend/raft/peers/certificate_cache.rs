//! Caches the issued certificate in the pod, so that a restarted sidecar can use it even while the operator
//! is unavailable.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_wire::identity::Peer;
use serde::{Deserialize, Serialize};
use tokio::fs;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::identity::{self, Identity, Material, Scope};
use super::issuance::RENEWAL_BOUNDS;
use super::rejection::Refusal;

const CACHE_FILE: &str = "issued.json";
const TEMP_FILE: &str = "issued.new";
/// I/O timeout, so that a hung disk cannot keep the agent from connecting to its peers.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// An issued certificate and its renewal time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CachedCertificate {
    /// The certificate and its key.
    pub material: Material,
    /// Unix time in seconds.
    issued_at: u64,
    renew_after_seconds: u64,
}

/// Why the cached certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cache file is unreadable or malformed.
    #[error("cannot read the cached certificate: {0}")]
    Unreadable(#[from] io::Error),
    /// The material is not a valid identity for this agent.
    #[error("cannot use the cached certificate: {0}")]
    Unusable(#[from] identity::Error),
    /// The certificate belongs to an earlier pod with the same name.
    #[error("cannot use the cached certificate: it belongs to {0}, an earlier pod with the same name")]
    OtherPod(Box<Peer>),
    /// Peers would reject the certificate, for example because it has expired.
    #[error("cannot use the cached certificate because peers would reject it: {0}")]
    Refused(Refusal),
}

impl CachedCertificate {
    /// Records a certificate that was issued at `now` and is due for renewal after `renew_after`.
    pub fn new(material: Material, renew_after: Duration, now: SystemTime) -> Self {
        Self { material, issued_at: seconds(now), renew_after_seconds: renew_after.as_secs() }
    }

    /// Time until renewal. Never exceeds the original interval, even if the clock was set back.
    pub fn due(&self, now: SystemTime) -> Duration {
        let elapsed = seconds(now).saturating_sub(self.issued_at);
        Duration::from_secs(self.renew_after_seconds.saturating_sub(elapsed)).min(RENEWAL_BOUNDS.1)
    }
}

/// Writes the cache atomically.
///
/// # Errors
/// Fails if the write fails or times out.
pub async fn store(folder: &Path, cached: &CachedCertificate) -> io::Result<()> {
    timeout(IO_TIMEOUT, write(folder, &serde_json::to_vec(cached)?)).await?
}

async fn write(folder: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp = folder.join(TEMP_FILE);
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&temp).await?;
    file.write_all(bytes).await?;
    // Tokio reports the error of a buffered write on flush.
    file.flush().await?;
    file.sync_all().await?;
    fs::rename(temp, folder.join(CACHE_FILE)).await
}

/// Loads the cached certificate of `own`, if there is one, and checks that peers would accept it at `now`.
///
/// # Errors
/// Fails if it is unreadable or unusable. The caller should then request a new one.
pub async fn load(
    folder: &Path,
    own_peer: &Peer,
    now: SystemTime,
) -> Result<Option<CachedCertificate>, Error> {
    let bytes = match timeout(IO_TIMEOUT, fs::read(folder.join(CACHE_FILE))).await.map_err(io::Error::from)? {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let cached: CachedCertificate = serde_json::from_slice(&bytes).map_err(io::Error::from)?;
    let Peer { cluster, namespace, engine, pod, uid: _ } = own_peer.clone();
    let scope = Scope { cluster, namespace, engine, ..Scope::default() };
    let identity = Identity::read(&cached.material, scope, &pod)?;
    if identity.subject() != own_peer {
        return Err(Error::OtherPod(Box::new(identity.subject().clone())));
    }
    identity.verify(now).map_err(Error::Refused)?;
    Ok(Some(cached))
}

fn seconds(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
