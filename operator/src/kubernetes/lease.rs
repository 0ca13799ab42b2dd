//! Leader election among operator replicas, using a Lease in the operator's namespace and client-go's
//! algorithm.

pub mod record;

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use record::Observed;

/// The renew deadline. A leader that cannot renew for this long steps down, well before the Lease expires.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Interval between attempts to acquire or renew the Lease, plus up to 20% jitter.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Timeout for one attempt. The client's own retries would take much longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Leader election settings.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Name of the leader election Lease in the operator's namespace.
    #[arg(long, env = "DECREE_LEASE", default_value = "decree")]
    pub lease: String,
}

/// This process's leadership status. Clones share it.
#[derive(Clone, Debug)]
pub struct Leadership {
    until: watch::Receiver<Option<Instant>>,
}

impl Leadership {
    /// Whether this process is the leader. Turns false at the renew deadline, even if the election task is
    /// stuck.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.until.borrow().is_some_and(|until| Instant::now() < until)
    }

    /// Resolves when this process becomes the leader. Stays pending if the election ends first.
    pub async fn acquired(&self) {
        let mut until = self.until.clone();
        if until.wait_for(Option::is_some).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Resolves as soon as this process is not the leader.
    pub async fn lost(&self) {
        loop {
            let until = *self.until.borrow();
            match until {
                Some(until) if Instant::now() < until => sleep_until(until).await,
                Some(_) | None => return,
            }
        }
    }
}

/// The reason the election ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Leadership was lost.
    #[error("lost Lease {0}: it was taken over or could not be renewed within {RENEW_DEADLINE:?}")]
    Lost(String),
}

/// Acquires and renews the Lease.
pub struct Elector {
    api: Api<Lease>,
    name: String,
    identity: String,
    until: watch::Sender<Option<Instant>>,
}

impl std::fmt::Debug for Elector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Elector")
            .field("name", &self.name)
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

impl Elector {
    /// Creates an elector with `pod` as its holder identity. The election starts with [`Elector::run`].
    #[must_use]
    pub fn new(client: Client, namespace: &str, config: Config, pod: Option<&str>) -> (Self, Leadership) {
        let (until, receiver) = watch::channel(None);
        let identity = pod.map_or_else(|| format!("process-{}", std::process::id()), str::to_owned);
        let api = Api::namespaced(client, namespace);
        (Self { api, name: config.lease, identity, until }, Leadership { until: receiver })
    }

    /// Acquires and renews the Lease until `stop` is cancelled. Then releases it, so that a successor need
    /// not wait for it to expire.
    ///
    /// # Errors
    /// Fails if the Lease was held and then lost.
    pub async fn run(self, stop: CancellationToken) -> Result<(), Error> {
        let mut observed = None;
        loop {
            self.attempt(&mut observed).await?;
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.expired() => return Err(self.lost()),
                () = sleep(jittered(RETRY_PERIOD)) => {}
            }
        }
        self.release().await;
        Ok(())
    }

    /// Makes one attempt to acquire or renew. A leader fails at its renew deadline even if the request is
    /// still pending.
    async fn attempt(&self, observed: &mut Option<Observed>) -> Result<(), Error> {
        let started = Instant::now();
        let result = tokio::select! {
            biased;
            () = self.expired() => return Err(self.lost()),
            result = timeout(REQUEST_TIMEOUT, self.try_acquire(observed)) => result,
        };
        let was_leader = self.until.borrow().is_some();
        match result {
            Ok(Ok(true)) => {
                // Count from before the request, so that this deadline starts no later than other replicas'
                // timers.
                self.until.send_replace(Some(started + RENEW_DEADLINE));
                if !was_leader {
                    tracing::info!(lease = self.name, me = self.identity, "became the leader");
                }
            }
            Ok(Ok(false)) if was_leader => return Err(self.lost()),
            Ok(Ok(false)) => {}
            Ok(Err(error)) => tracing::warn!(lease = self.name, %error, "cannot acquire or renew the Lease"),
            Err(_) => tracing::warn!(lease = self.name, "timed out acquiring or renewing the Lease"),
        }
        Ok(())
    }

    /// Tries to acquire or renew the Lease, and returns whether this process holds it.
    async fn try_acquire(&self, observed: &mut Option<Observed>) -> Result<bool, kube::Error> {
        let found = self.api.get_opt(&self.name).await?;
        let now = std::time::Instant::now();
        let found_spec = found.as_ref().map(|lease| lease.spec.clone().unwrap_or_default());
        *observed = found_spec.map(|spec| Observed::next(observed.take(), spec, now));
        let Some(spec) = record::claim(observed.as_ref(), &self.identity, now, Timestamp::now()) else {
            return Ok(false);
        };
        let written = match found {
            Some(lease) => self.replace(lease, spec).await,
            None => {
                let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
                self.api.create(&PostParams::default(), &Lease { metadata, spec: Some(spec) }).await.map(drop)
            }
        };
        match written {
            Ok(()) => Ok(true),
            // Another candidate won the race. A leader instead treats a conflict as a failed request, and
            // retries.
            Err(kube::Error::Api(status))
                if self.until.borrow().is_none() && (status.is_conflict() || status.is_already_exists()) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Updates with the resource version, so that one of two concurrent writers gets a conflict.
    async fn replace(&self, mut lease: Lease, spec: LeaseSpec) -> Result<(), kube::Error> {
        lease.spec = Some(spec);
        self.api.replace(&self.name, &PostParams::default(), &lease).await.map(drop)
    }

    async fn expired(&self) {
        let until = *self.until.borrow();
        match until {
            Some(until) => sleep_until(until).await,
            None => std::future::pending().await,
        }
    }

    fn lost(&self) -> Error {
        self.until.send_replace(None);
        Error::Lost(self.name.clone())
    }

    async fn release(&self) {
        if self.until.send_replace(None).is_none() {
            return;
        }
        let released = async {
            let Some(lease) = self.api.get_opt(&self.name).await? else { return Ok(()) };
            let spec = lease.spec.clone().unwrap_or_default();
            match record::release(&spec, &self.identity, Timestamp::now()) {
                Some(released_spec) => self.replace(lease, released_spec).await,
                None => Ok(()),
            }
        };
        match timeout(REQUEST_TIMEOUT, released).await {
            Ok(Ok(())) => tracing::info!(lease = self.name, "released the Lease"),
            Ok(Err(error)) => tracing::warn!(lease = self.name, %error, "cannot release the Lease"),
            Err(_) => tracing::warn!(lease = self.name, "timed out releasing the Lease"),
        }
    }
}

/// Forcibly takes the Lease for `duration`. The current leader steps down within [`RENEW_DEADLINE`].
///
/// # Errors
/// Fails if an API request fails.
pub async fn seize(
    client: Client,
    namespace: &str,
    config: &Config,
    duration: Duration,
) -> Result<(), kube::Error> {
    let api = Api::<Lease>::namespaced(client, namespace);
    let name = config.lease.as_str();
    loop {
        let Some(mut lease) = api.get_opt(name).await? else { return Ok(()) };
        let spec = record::seize(lease.spec.as_ref(), "uninstall", duration, Timestamp::now());
        lease.spec = Some(spec);
        match api.replace(name, &PostParams::default(), &lease).await {
            Ok(_) => return Ok(()),
            Err(kube::Error::Api(status)) if status.is_conflict() => sleep(Duration::from_millis(100)).await,
            Err(error) => return Err(error),
        }
    }
}

/// Adds up to 20% to `period`.
fn jittered(period: Duration) -> Duration {
    let per_mille = RandomState::new().hash_one(0_u8) % 200;
    period + period * u32::try_from(per_mille).unwrap_or(0) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leadership_ends_at_the_renew_deadline() {
        let (until, receiver) = watch::channel(None);
        let leadership = Leadership { until: receiver };
        assert!(!leadership.is_leader());
        until.send_replace(Some(Instant::now() + RENEW_DEADLINE));
        leadership.acquired().await;
        assert!(leadership.is_leader());
        let started = Instant::now();
        leadership.lost().await;
        assert_eq!(started.elapsed(), RENEW_DEADLINE);
        assert!(!leadership.is_leader());
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_extends_leadership() {
        let (until, receiver) = watch::channel(Some(Instant::now() + RENEW_DEADLINE));
        let leadership = Leadership { until: receiver };
        let lost = tokio::spawn(async move { leadership.lost().await });
        sleep(RENEW_DEADLINE / 2).await;
        until.send_replace(Some(Instant::now() + RENEW_DEADLINE));
        sleep(RENEW_DEADLINE * 3 / 4).await;
        assert!(!lost.is_finished());
        until.send_replace(None);
        sleep(RENEW_DEADLINE).await;
        assert!(lost.is_finished());
    }

    #[test]
    fn jitter_is_bounded() {
        for _ in 0..100 {
            let period = jittered(RETRY_PERIOD);
            assert!(period >= RETRY_PERIOD && period <= RETRY_PERIOD + RETRY_PERIOD / 5);
        }
    }
}
