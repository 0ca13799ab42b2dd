//! Maintains this agent's peer certificate, which is either provided as files or issued by the operator.
//! Reloads it on change, renews it before expiry and caches an issued one across restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use decree_wire::document::Document;
use decree_wire::identity::Peer;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::backend::raft::peers::certificate_cache::{self, CachedCertificate};
use crate::backend::raft::peers::identity::{Identity, Material, Scope};
use crate::backend::raft::peers::issuance::{Issuer, issue};
use crate::config::watcher::State;
use crate::log::failures::Operation;

/// Backoff after a failed certificate request. Renewal starts long before expiry.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(1))
    .with_max_delay(MAX_BACKOFF)
    .without_max_times();
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Interval between checks of the certificate's age.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Loads and renews the agent's peer certificate.
pub(super) struct Certificates {
    agent: Agent,
    token: PathBuf,
    /// Directory in which the issued certificate is cached.
    folder: PathBuf,
    identity: watch::Sender<Option<Arc<Identity>>>,
    /// The inputs of the last identity that was parsed.
    parsed: Option<(Material, Scope)>,
    issued: Option<CachedCertificate>,
    /// The CA bundle last seen in the configuration.
    ca_bundle: Option<String>,
    /// The issuer last seen in the configuration.
    issuer: Option<Issuer>,
    /// When to request the next certificate.
    due: Instant,
    /// Set while requests are failing.
    backoff: Option<ExponentialBackoff>,
}

impl Certificates {
    pub(super) fn new(
        agent: Agent,
        token: PathBuf,
        folder: PathBuf,
        identity: watch::Sender<Option<Arc<Identity>>>,
    ) -> Self {
        let due = Instant::now();
        Self {
            agent,
            token,
            folder,
            identity,
            parsed: None,
            issued: None,
            ca_bundle: None,
            issuer: None,
            due,
            backoff: None,
        }
    }

    /// Publishes the newest usable identity until `stop` is canceled.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = self.resume() => {}
        }
        let mut configs = self.agent.config_updates();
        loop {
            let State { current, credentials, .. } = configs.borrow_and_update().clone();
            if let Some(config) = &current {
                self.check_ca_bundle(config);
            }
            self.check_age(SystemTime::now());
            let issuer = if credentials.identity.is_none() { credentials.issuer.as_ref() } else { None };
            self.check_issuer(issuer);
            if let Some(issuer) = issuer
                && Instant::now() >= self.due
            {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = self.request(issuer) => {}
                }
            }
            let material =
                credentials.identity.clone().or_else(|| Some(self.issued.as_ref()?.material.clone()));
            if let Some((material, config)) = material.zip(current) {
                self.publish(material, scope(&config), credentials.identity.is_some());
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = configs.changed() => if changed.is_err() { return stop.cancelled().await },
                () = sleep_until(self.due.min(Instant::now() + AGE_CHECK_INTERVAL)), if issuer.is_some() => {}
            }
        }
    }

    /// Reuses the cached certificate if it is still valid, because the operator may be unavailable.
    async fn resume(&mut self) {
        let Some(config) = self.agent.document() else { return };
        let pod = self.agent.pod();
        let engine = &config.engine;
        let now = SystemTime::now();
        let own_peer = Peer {
            cluster: config.cluster.clone(),
            namespace: engine.namespace.clone(),
            engine: engine.name.clone(),
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
        };
        match certificate_cache::load(&self.folder, &own_peer, now).await {
            Ok(Some(cached)) => {
                self.due = Instant::now() + cached.due(now);
                self.issued = Some(cached);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot reuse the cached certificate; requesting a new one"),
        }
    }

    /// Schedules an immediate renewal if the CA bundle changed and no longer validates the certificate. The
    /// operator and peers with the new bundle would reject it.
    ///
    /// Acts once per bundle, because the configuration may be older than the certificate.
    fn check_ca_bundle(&mut self, config: &Document) {
        let ca_bundle = config.group.as_ref().and_then(|group| group.authorities.as_ref());
        if ca_bundle == self.ca_bundle.as_ref() {
            return;
        }
        self.ca_bundle = ca_bundle.cloned();
        let Some(ca_bundle) = ca_bundle else { return };
        let Some(issued) = &self.issued else { return };
        let material = Material { authorities: ca_bundle.clone(), ..issued.material.clone() };
        let read = Identity::read(&material, scope(config), &self.agent.pod().name);
        if read.map_or(true, |identity| identity.verify(SystemTime::now()).is_err()) {
            tracing::warn!("the peer CA bundle changed; requesting a new certificate");
            self.due = Instant::now();
            self.backoff = None;
        }
    }

    /// Ends a backoff if the issuer changed. Requests fail while the configuration lacks the operator's new CA.
    fn check_issuer(&mut self, issuer: Option<&Issuer>) {
        if issuer == self.issuer.as_ref() {
            return;
        }
        self.issuer = issuer.cloned();
        if self.backoff.take().is_some() {
            self.due = Instant::now();
        }
    }

    /// Brings renewal forward according to the wall clock, which peers validate against. The monotonic clock
    /// stops during suspend and ignores clock steps.
    fn check_age(&mut self, now: SystemTime) {
        // After a failed request, the backoff decides when to retry.
        if let Some(issued) = self.issued.as_ref()
            && self.backoff.is_none()
        {
            self.due = self.due.min(Instant::now() + issued.due(now));
        }
    }

    async fn request(&mut self, issuer: &Issuer) {
        match issue(issuer, &self.token).await {
            Ok((material, after)) => {
                let issued = CachedCertificate::new(material, after, SystemTime::now());
                self.backoff = None;
                self.due = Instant::now() + after;
                if let Err(error) = certificate_cache::store(&self.folder, &issued).await {
                    tracing::warn!(%error, "cannot cache the certificate; a restart will need a new one");
                }
                self.issued = Some(issued);
            }
            Err(error) => {
                self.agent.blocked_operations().record(Operation::Identity, Some(error.to_string()));
                let backoff = self.backoff.get_or_insert_with(|| BACKOFF.build());
                self.due = Instant::now() + backoff.next().unwrap_or(MAX_BACKOFF);
            }
        }
    }

    fn publish(&mut self, material: Material, scope: Scope, is_from_files: bool) {
        let source = (material, scope);
        if self.parsed.as_ref() == Some(&source) {
            return;
        }
        let read = Identity::read(&source.0, source.1.clone(), &self.agent.pod().name);
        self.agent
            .blocked_operations()
            .record(Operation::Identity, read.as_ref().err().map(ToString::to_string));
        if let Ok(read) = read {
            tracing::info!(own = %read.subject(), "loaded a new peer certificate");
            if let Some(member) = self.agent.member() {
                member.set_certificate(if is_from_files { read.validity() } else { None });
            }
            self.identity.send_replace(Some(Arc::new(read)));
        }
        self.parsed = Some(source);
    }
}

fn scope(config: &Document) -> Scope {
    let gone = config.group.iter().flat_map(|group| group.gone.iter().cloned());
    Scope {
        cluster: config.cluster.clone(),
        namespace: config.engine.namespace.clone(),
        engine: config.engine.name.clone(),
        gone: gone.collect(),
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::probe::Restart;

    use super::*;
    use crate::config::Pod;
    use crate::config::credentials::Credentials;
    use crate::telemetry::metrics::Metrics;
    use crate::util::buffer::BufferPool;

    const HOUR: Duration = Duration::from_secs(3600);

    /// An agent configured with only an issuer.
    fn agent(configs: &watch::Sender<State>) -> Agent {
        let issuer = Some(Issuer { address: "localhost:1".into(), authorities: String::new() });
        let credentials = Arc::new(Credentials { issuer, ..Credentials::default() });
        configs.send_replace(State { credentials, ..State::default() });
        let pod = Pod {
            name: "a-0".into(),
            uid: "u".into(),
            namespace: "n".into(),
            class: None,
            app_port: None,
            apply_path: None,
            apply_batch: None,
            version: 1,
            restart: Restart::Container,
            liveness: None,
            grace_seconds: 30,
            linger_seconds: 0,
            ip: "127.0.0.1".into(),
            is_voter: false,
        };
        Agent::new(pod, configs.subscribe(), Metrics::default(), BufferPool::default())
    }

    fn certificates(agent: Agent) -> Certificates {
        Certificates::new(agent, "/nowhere".into(), "/nowhere".into(), watch::Sender::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_request_is_repeated_at_once_only_for_a_changed_issuer() {
        let configs = watch::Sender::default();
        let issuer =
            |authorities: &str| Issuer { address: "localhost:1".into(), authorities: authorities.into() };
        let mut certificates = Certificates { issuer: Some(issuer("old")), ..certificates(agent(&configs)) };
        certificates.request(&issuer("old")).await;
        certificates.check_issuer(Some(&issuer("old")));
        assert!(certificates.due > Instant::now());
        certificates.check_issuer(Some(&issuer("old and new")));
        assert_eq!(certificates.due, Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn renewal_follows_the_wall_clock_after_a_suspend() {
        let configs = watch::Sender::default();
        let agent = agent(&configs);
        let stop = CancellationToken::new();
        let [authorities, certificate, key] = [const { String::new() }; 3];
        let material = Material { authorities, certificate, key };
        // Renewal was due after eight hours, and the machine was suspended for nine.
        let issued = Some(CachedCertificate::new(material, 8 * HOUR, SystemTime::now() - 9 * HOUR));
        let certificates =
            Certificates { issued, due: Instant::now() + 8 * HOUR, ..certificates(agent.clone()) };
        let running = tokio::spawn(certificates.run(stop.clone()));
        tokio::time::sleep(2 * AGE_CHECK_INTERVAL).await;
        let troubles = agent.blocked_operations().troubles();
        assert!(troubles.iter().any(|trouble| trouble.message.contains("token at /nowhere")), "{troubles:?}");
        stop.cancel();
        running.await.unwrap();
    }
}
