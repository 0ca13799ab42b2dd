//! Maintains the peer CA in its Secret. Every operator replica signs with it; only the leader creates and
//! rotates it.

use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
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
/// Delay after the first failure. Each further failure doubles it.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The current peer CA, or `None` until it is loaded.
pub type Authority = watch::Receiver<Option<Arc<Material>>>;

/// Maintains the peer CA and publishes each new version.
pub(crate) struct PeerCaManager {
    store: CaStore,
    current: watch::Sender<Option<Arc<Material>>>,
}

impl PeerCaManager {
    /// Uses the Secret `name` in `namespace`. Retries until the cluster's UID is known, and returns `None` if
    /// `stop` is cancelled first.
    pub(crate) async fn new(
        client: Client,
        namespace: String,
        name: String,
        leadership: Leadership,
        current: watch::Sender<Option<Arc<Material>>>,
        stop: &CancellationToken,
    ) -> Option<Self> {
        let mut delays = retry_delays();
        loop {
            match timeout(ca_store::REQUEST_TIMEOUT, client::uid(&client)).await {
                Ok(Ok(cluster)) => {
                    let profile = Profile::peers(Operator { cluster }.to_string());
                    let store = CaStore::new(client, namespace, name, profile, leadership);
                    return Some(Self { store, current });
                }
                Ok(Err(error)) => tracing::warn!(%error, "cannot read the cluster UID"),
                Err(_) => tracing::warn!("timed out reading the cluster UID"),
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return None,
                () = sleep(delays.next().unwrap_or(MAX_RETRY_DELAY)) => {}
            }
        }
    }

    /// Watches and maintains the CA until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut secrets = watch_object(self.store.secrets(), self.store.name()).default_backoff().boxed();
        // A failure waits at least twice as long as the poll for a missing CA below.
        let failure_delays = || retry_delays().skip(1);
        let mut latest = None::<Secret>;
        let mut pause = CHECK_INTERVAL;
        let mut delays = failure_delays();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(secret) = secrets.next() => match secret {
                    Ok(secret) => latest = secret,
                    Err(error) => tracing::warn!(%error, "cannot watch the peer CA Secret"),
                },
                () = sleep(pause) => {}
            }
            pause = match self.maintain(latest.clone()).await {
                Ok(()) => {
                    delays = failure_delays();
                    // Check often until a leader creates the CA, because no certificates can be issued before
                    // that.
                    if self.current.borrow().is_some() { CHECK_INTERVAL } else { MIN_RETRY_DELAY }
                }
                Err(error) => {
                    let cause = error.source().map(ToString::to_string);
                    tracing::warn!(%error, cause, "cannot maintain the peer CA");
                    delays.next().unwrap_or(MAX_RETRY_DELAY)
                }
            };
        }
    }

    async fn maintain(&self, secret: Option<Secret>) -> Result<(), ca_store::Error> {
        let secret = match secret {
            Some(secret) => secret,
            // The chart creates the Secret. Without it the CA is not persisted, so fail to warn the
            // administrator.
            None => self.store.fetch().await?,
        };
        let in_use = self.current.borrow().clone();
        let trusted = trusted(&secret, SystemTime::now());
        if let Some(material) = self.store.reconcile(secret, in_use.as_deref(), trusted).await? {
            self.current.send_if_modified(|current| {
                let differs = current.as_deref() != Some(&material);
                if differs {
                    *current = Some(Arc::new(material));
                }
                differs
            });
        }
        Ok(())
    }
}

fn retry_delays() -> ExponentialBackoff {
    ExponentialBuilder::new()
        .with_min_delay(MIN_RETRY_DELAY)
        .with_max_delay(MAX_RETRY_DELAY)
        .without_max_times()
        .build()
}

/// How long the Secret's next CA has been distributed. Sidecars receive the CA bundle with each certificate.
///
/// This reads the Secret, because the material in use may hold an older announcement.
fn trusted(stored: &Secret, now: SystemTime) -> Option<Duration> {
    now.duration_since(rotation::announced_at(&secret::read(stored)?)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::ca;
    use crate::pki::rotation::{Plan, PlanInputs};

    #[test]
    fn a_new_peer_ca_signs_only_after_all_earlier_certificates_have_expired() {
        let hour = Duration::from_secs(3600);
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let profile = Profile::peers("decree://c-1".into());
        let old = ca::generate(&profile, start).unwrap();
        let trusted = |found: &Material, now| trusted(&secret::with_material(Secret::default(), found), now);
        assert_eq!(trusted(&old, start), None);
        let plan_at = |found: &Material, now| {
            let trusted = trusted(found, now);
            rotation::plan(Some(found), &PlanInputs { profile: &profile, asked: false, trusted, now })
        };
        let announced = ca::announce(&old, &profile, start).unwrap();
        assert_eq!(plan_at(&announced, start + 24 * hour), Plan::Keep);
        assert_eq!(plan_at(&announced, start + 26 * hour), Plan::Swap);
        let swapped = ca::swap(&announced, &profile, start + 26 * hour).unwrap();
        assert_eq!(plan_at(&swapped, start + 50 * hour), Plan::Keep);
        assert_eq!(plan_at(&swapped, start + 52 * hour), Plan::Retire);
        assert_eq!(plan_at(&ca::retire(&swapped), start + 52 * hour), Plan::Keep);
    }
}
