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
/// Interval between the starts of attempts to acquire or renew the Lease, plus up to 20% jitter.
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
    pub fn is_leader(&self) -> bool {
        self.until.borrow().is_some_and(|until| Instant::now() < until)
    }

    /// Resolves when this process becomes the leader. Stays pending if the election ends first.
    pub(crate) async fn acquired(&self) {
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

/// What earlier attempts found out about the Lease.
#[derive(Default)]
struct Known {
    observed: Option<Observed>,
    /// The result of the last attempt, if it succeeded. A renewal updates it without reading it first. That is safe
    /// because the update conflicts with any other change.
    written: Option<Lease>,
}

/// Acquires and renews the Lease.
pub(crate) struct Elector {
    api: Api<Lease>,
    name: String,
    identity: String,
    until: watch::Sender<Option<Instant>>,
}

impl Elector {
    /// Creates an elector with `pod` as its holder identity. The election starts with [`Elector::run`].
    pub(crate) fn new(
        client: Client,
        namespace: &str,
        config: Config,
        pod: Option<&str>,
    ) -> (Self, Leadership) {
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
    pub(crate) async fn run(self, stop: CancellationToken) -> Result<(), Error> {
        let mut known = Known::default();
        loop {
            // A slow attempt has already used up part of the renew deadline, so its duration counts as waiting.
            let next_attempt = Instant::now() + jittered(RETRY_PERIOD);
            self.attempt(&mut known).await?;
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.expired() => return Err(self.lost()),
                () = sleep_until(next_attempt) => {}
            }
        }
        self.release().await;
        Ok(())
    }

    /// Makes one attempt to acquire or renew. A leader fails at its renew deadline even if the request is
    /// still pending.
    async fn attempt(&self, known: &mut Known) -> Result<(), Error> {
        let started = Instant::now();
        let result = tokio::select! {
            biased;
            () = self.expired() => return Err(self.lost()),
            result = timeout(REQUEST_TIMEOUT, self.try_acquire(known)) => result,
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
    async fn try_acquire(&self, known: &mut Known) -> Result<bool, kube::Error> {
        if let Some(written) = known.written.take() {
            match self.claim(Some(written), known).await {
                Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {}
                result => return result,
            }
        }
        let found = self.api.get_opt(&self.name).await?;
        self.claim(found, known).await
    }

    /// Writes this process as the holder, unless the Lease as it was `found` belongs to another.
    async fn claim(&self, found: Option<Lease>, known: &mut Known) -> Result<bool, kube::Error> {
        let observed = &mut known.observed;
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
                self.api.create(&PostParams::default(), &Lease { metadata, spec: Some(spec) }).await
            }
        };
        match written {
            Ok(lease) => {
                known.written = Some(lease);
                Ok(true)
            }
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
    async fn replace(&self, mut lease: Lease, spec: LeaseSpec) -> Result<Lease, kube::Error> {
        lease.spec = Some(spec);
        self.api.replace(&self.name, &PostParams::default(), &lease).await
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
                Some(released_spec) => self.replace(lease, released_spec).await.map(drop),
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
pub(crate) async fn seize(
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
    use std::convert::Infallible;
    use std::sync::Arc;

    use http::{Method, Request, Response};
    use http_body_util::BodyExt;
    use kube::client::Body;
    use parking_lot::Mutex;
    use serde_json::{Value, json};

    use super::*;

    /// An API server with one Lease. A request takes effect at once, even if its response is late.
    #[derive(Default)]
    struct Server {
        spec: Value,
        version: u64,
        latency: Duration,
        /// Replaces `latency` for the next request.
        stall: Option<Duration>,
    }

    impl Server {
        fn respond(&mut self, method: &Method, body: &[u8]) -> (Duration, u16, Value) {
            let delay = self.stall.take().unwrap_or(self.latency);
            if *method == Method::PUT {
                let mut lease = serde_json::from_slice::<Value>(body).unwrap();
                let version = self.version.to_string();
                if lease["metadata"]["resourceVersion"] != version {
                    return (delay, 409, json!({"status": "Failure", "reason": "Conflict", "code": 409}));
                }
                self.spec = lease["spec"].take();
                self.version += 1;
            }
            let metadata = json!({"name": "decree", "resourceVersion": self.version.to_string()});
            (delay, 200, json!({"metadata": metadata, "spec": self.spec}))
        }
    }

    /// Elects a leader, changes the server, and returns whether the leader still leads after `duration`.
    async fn leads_after(duration: Duration, change: impl FnOnce(&mut Server)) -> bool {
        let server = Arc::new(Mutex::new(Server::default()));
        let shared = Arc::clone(&server);
        let service = tower::service_fn(move |request: Request<Body>| {
            let server = Arc::clone(&shared);
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.unwrap().to_bytes();
                let (delay, status, reply) = server.lock().respond(&head.method, &body);
                sleep(delay).await;
                let reply = Body::from(reply.to_string().into_bytes());
                Ok::<_, Infallible>(Response::builder().status(status).body(reply).unwrap())
            }
        });
        let client = Client::new(service, "default");
        let config = Config { lease: "decree".into() };
        let (elector, leadership) = Elector::new(client, "default", config, Some("a"));
        tokio::spawn(elector.run(CancellationToken::new()));
        timeout(RENEW_DEADLINE, leadership.acquired()).await.unwrap();
        change(&mut server.lock());
        sleep(duration).await;
        leadership.is_leader()
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_keeps_the_lease_while_requests_are_slow_but_not_once_they_time_out() {
        for (seconds, expected) in [(2, true), (4, true), (6, false)] {
            let slow_down = |server: &mut Server| server.latency = Duration::from_secs(seconds);
            assert_eq!(leads_after(RENEW_DEADLINE * 6, slow_down).await, expected, "{seconds} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_keeps_the_lease_after_a_renewal_that_was_written_but_timed_out() {
        let stall = |server: &mut Server| {
            server.stall = Some(RENEW_DEADLINE);
            server.latency = Duration::from_secs(1);
        };
        assert!(leads_after(RENEW_DEADLINE * 6, stall).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_steps_down_at_its_next_renewal_after_a_takeover() {
        let take_over = |server: &mut Server| {
            server.spec["holderIdentity"] = json!("b");
            server.version += 1;
        };
        assert!(!leads_after(RETRY_PERIOD * 3 / 2, take_over).await);
    }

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
