//! Maintains the peer CA in its Secret. Every operator replica signs with it; only the leader creates and
//! rotates it.

use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use decree_wire::identity::Operator;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::watch_object;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::kubernetes::client;
use crate::kubernetes::lease::Leadership;
use crate::pki::ca::Material;
use crate::pki::ca_store::{self, CaStore};
use crate::pki::profile::Profile;
use crate::pki::{rotation, secret};

/// Interval between checks for a due renewal or rotation step. The check uses the cached Secret.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Initial and maximum delay after a failure.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The current peer CA, or `None` until it is loaded.
pub type Authority = watch::Receiver<Option<Arc<Material>>>;

/// Maintains the peer CA and publishes each new version.
#[derive(Debug)]
pub struct PeerCaManager {
    custody: CaStore,
    told: watch::Sender<Option<Arc<Material>>>,
}

impl PeerCaManager {
    /// Uses the Secret `name` in `namespace`. Retries until the cluster's UID is known, and returns `None` if
    /// `stop` is cancelled first.
    pub async fn new(
        client: Client,
        namespace: String,
        name: String,
        leads: Leadership,
        told: watch::Sender<Option<Arc<Material>>>,
        stop: &CancellationToken,
    ) -> Option<Self> {
        let mut pause = RETRY_BACKOFF.0;
        loop {
            match timeout(ca_store::REQUEST_TIMEOUT, client::uid(&client)).await {
                Ok(Ok(cluster)) => {
                    let profile = Profile::peers(Operator { cluster }.to_string());
                    let custody = CaStore::new(client, namespace, name, profile, leads);
                    return Some(Self { custody, told });
                }
                Ok(Err(error)) => tracing::warn!(%error, "cannot read the cluster UID"),
                Err(_) => tracing::warn!("timed out reading the cluster UID"),
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return None,
                () = sleep(pause) => pause = (pause * 2).min(RETRY_BACKOFF.1),
            }
        }
    }

    /// Watches and maintains the CA until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut secrets = watch_object(self.custody.secrets(), self.custody.name()).default_backoff().boxed();
        let (mut seen, mut pause, mut failures): (Option<Secret>, _, _) =
            (None, CHECK_INTERVAL, RETRY_BACKOFF.0);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(secret) = secrets.next() => match secret {
                    Ok(secret) => seen = secret,
                    Err(error) => tracing::warn!(%error, "cannot watch the peer CA Secret"),
                },
                () = sleep(pause) => {}
            }
            pause = match self.keep(seen.clone()).await {
                Ok(()) => {
                    failures = RETRY_BACKOFF.0;
                    // Check often until a leader creates the CA, because no certificates can be issued before
                    // that.
                    if self.told.borrow().is_some() { CHECK_INTERVAL } else { RETRY_BACKOFF.0 }
                }
                Err(error) => {
                    let cause = error.source().map(ToString::to_string);
                    tracing::warn!(%error, cause, "cannot maintain the peer CA");
                    failures = (failures * 2).min(RETRY_BACKOFF.1);
                    failures
                }
            };
        }
    }

    async fn keep(&self, secret: Option<Secret>) -> Result<(), ca_store::Error> {
        let secret = match secret {
            Some(secret) => secret,
            // The chart creates the Secret. Without it the CA is not persisted, so fail to warn the
            // administrator.
            None => self.custody.stored().await?,
        };
        let used = self.told.borrow().clone();
        let trusted = trusted(&secret, SystemTime::now());
        if let Some(material) = self.custody.provided(secret, used.as_deref(), trusted).await? {
            self.told.send_if_modified(|told| {
                let differs = told.as_deref() != Some(&material);
                if differs {
                    *told = Some(Arc::new(material));
                }
                differs
            });
        }
        Ok(())
    }
}

/// How long the Secret's next CA has been distributed. Sidecars receive the CA bundle with each certificate.
///
/// This reads the Secret, because the material in use may hold an older announcement.
fn trusted(stored: &Secret, now: SystemTime) -> Option<Duration> {
    now.duration_since(rotation::announced(&secret::read(stored)?)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::ca;
    use crate::pki::rotation::{Plan, PlanInputs};

    #[test]
    fn an_authority_signs_when_every_certificate_from_before_it_has_ended() {
        let hour = Duration::from_secs(3600);
        let begin = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let profile = Profile::peers("decree://c-1".into());
        let old = ca::generate(&profile, begin).unwrap();
        let trusted = |found: &Material, now| trusted(&secret::with_material(Secret::default(), found), now);
        assert_eq!(trusted(&old, begin), None);
        let at = |found: &Material, now| {
            let trusted = trusted(found, now);
            rotation::plan(Some(found), &PlanInputs { profile: &profile, asked: false, trusted, now })
        };
        let announced = ca::announce(&old, &profile, begin).unwrap();
        assert_eq!(at(&announced, begin + 24 * hour), Plan::Keep);
        assert_eq!(at(&announced, begin + 26 * hour), Plan::Swap);
        let swapped = ca::swap(&announced, &profile, begin + 26 * hour).unwrap();
        assert_eq!(at(&swapped, begin + 50 * hour), Plan::Keep);
        assert_eq!(at(&swapped, begin + 52 * hour), Plan::Retire);
        assert_eq!(at(&ca::retire(&swapped), begin + 52 * hour), Plan::Keep);
    }
}
