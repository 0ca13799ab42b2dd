//! Maintains this agent's peer certificate, which is either provided as files or issued by the operator.
//! Reloads it on change, renews it before expiry and caches an issued one across restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use decree_wire::document::Document;
use decree_wire::identity::Peer;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::backend::raft::peers::certificate_cache::{self, CachedCertificate};
use crate::backend::raft::peers::identity::{Identity, Material, Scope};
use crate::backend::raft::peers::issuance::{Issuer, issue};
use crate::config::Locations;
use crate::config::watcher::State;
use crate::log::failures::Operation;

/// Initial and maximum backoff after a failed certificate request. Renewal starts long before expiry.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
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
    seen: Option<(Material, Scope)>,
    issued: Option<CachedCertificate>,
    /// The CA bundle last seen in the configuration.
    named: Option<String>,
    /// When to request the next certificate.
    due: Instant,
    pause: Duration,
}

impl Certificates {
    pub(super) fn new(
        agent: Agent,
        places: &Locations,
        identity: watch::Sender<Option<Arc<Identity>>>,
    ) -> Self {
        let (token, folder) = (places.token.clone(), places.identity.clone());
        let (due, pause) = (Instant::now(), BACKOFF.0);
        Self { agent, token, folder, identity, seen: None, issued: None, named: None, due, pause }
    }

    /// Publishes the newest usable identity until `stop` is canceled.
    pub(super) async fn keep(mut self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = self.resume() => {}
        }
        let mut documents = self.agent.documents();
        loop {
            let State { current, credentials, .. } = documents.borrow_and_update().clone();
            if let Some(document) = &current {
                self.check_ca_bundle(document);
            }
            self.check_age(SystemTime::now());
            let issuer = credentials.issuer.as_ref().filter(|_| credentials.identity.is_none());
            if let Some(issuer) = issuer.filter(|_| Instant::now() >= self.due) {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = self.ask(issuer) => {}
                }
            }
            let material =
                credentials.identity.clone().or_else(|| Some(self.issued.as_ref()?.material.clone()));
            if let Some((material, document)) = material.zip(current) {
                self.take(material, scope(&document));
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = documents.changed() => if changed.is_err() { return stop.cancelled().await },
                () = sleep_until(self.due.min(Instant::now() + AGE_CHECK_INTERVAL)), if issuer.is_some() => {}
            }
        }
    }

    /// Reuses the cached certificate if it is still valid, because the operator may be unavailable.
    async fn resume(&mut self) {
        let Some(document) = self.agent.document() else { return };
        let (pod, engine, now) = (self.agent.pod(), &document.engine, SystemTime::now());
        let own = Peer {
            cluster: document.cluster.clone(),
            namespace: engine.namespace.clone(),
            engine: engine.name.clone(),
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
        };
        match certificate_cache::load(&self.folder, &own, now).await {
            Ok(Some(kept)) => {
                self.due = Instant::now() + kept.due(now);
                self.issued = Some(kept);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot reuse the cached certificate; requesting a new one"),
        }
    }

    /// Schedules an immediate renewal if the CA bundle changed and no longer validates the certificate. The
    /// operator and peers with the new bundle would reject it.
    ///
    /// Acts once per bundle, because the configuration may be older than the certificate.
    fn check_ca_bundle(&mut self, document: &Document) {
        let named = document.group.as_ref().and_then(|group| group.authorities.as_ref());
        if named == self.named.as_ref() {
            return;
        }
        self.named = named.cloned();
        let (Some(named), Some(issued)) = (named, &self.issued) else { return };
        let material = Material { authorities: named.clone(), ..issued.material.clone() };
        let read = Identity::read(&material, scope(document), &self.agent.pod().name);
        if read.map_or(true, |identity| identity.vouched(SystemTime::now()).is_err()) {
            tracing::warn!("the peer CA bundle changed; requesting a new certificate");
            (self.due, self.pause) = (Instant::now(), BACKOFF.0);
        }
    }

    /// Brings renewal forward according to the wall clock, which peers validate against. The monotonic clock
    /// stops during suspend and ignores clock steps.
    fn check_age(&mut self, now: SystemTime) {
        // After a failed request, the backoff decides when to retry.
        if let Some(issued) = self.issued.as_ref().filter(|_| self.pause == BACKOFF.0) {
            self.due = self.due.min(Instant::now() + issued.due(now));
        }
    }

    async fn ask(&mut self, issuer: &Issuer) {
        match issue(issuer, &self.token).await {
            Ok((material, after)) => {
                let issued = CachedCertificate::new(material, after, SystemTime::now());
                (self.pause, self.due) = (BACKOFF.0, Instant::now() + after);
                if let Err(error) = certificate_cache::store(&self.folder, &issued).await {
                    tracing::warn!(%error, "cannot cache the certificate; a restart will need a new one");
                }
                self.issued = Some(issued);
            }
            Err(error) => {
                self.agent.refusals().note(Operation::Identity, Some(error.to_string()));
                self.due = Instant::now() + self.pause;
                self.pause = (self.pause * 2).min(BACKOFF.1);
            }
        }
    }

    fn take(&mut self, material: Material, scope: Scope) {
        let source = (material, scope);
        if self.seen.as_ref() == Some(&source) {
            return;
        }
        let read = Identity::read(&source.0, source.1.clone(), &self.agent.pod().name);
        self.agent.refusals().note(Operation::Identity, read.as_ref().err().map(ToString::to_string));
        if let Ok(read) = read {
            tracing::info!(own = %read.own(), "loaded a new peer certificate");
            self.identity.send_replace(Some(Arc::new(read)));
        }
        self.seen = Some(source);
    }
}

fn scope(document: &Document) -> Scope {
    let gone = document.group.iter().flat_map(|group| group.gone.iter().cloned());
    Scope {
        cluster: document.cluster.clone(),
        namespace: document.engine.namespace.clone(),
        engine: document.engine.name.clone(),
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

    const HOUR: Duration = Duration::from_secs(3600);

    /// An agent configured with only an issuer.
    fn agent(documents: &watch::Sender<State>) -> Agent {
        let issuer = Some(Issuer { address: "localhost:1".into(), authorities: String::new() });
        let credentials = Arc::new(Credentials { issuer, ..Credentials::default() });
        documents.send_replace(State { credentials, ..State::default() });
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
        };
        Agent::new(pod, documents.subscribe(), Metrics::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_has_slept_asks_for_another_one_when_the_clock_on_the_wall_says_so() {
        let (documents, nowhere) = (watch::Sender::default(), PathBuf::from("/nowhere"));
        let (agent, stop) = (agent(&documents), CancellationToken::new());
        let [authorities, certificate, key] = [const { String::new() }; 3];
        let material = Material { authorities, certificate, key };
        // Renewal was due after eight hours, and the machine was suspended for nine.
        let certificates = Certificates {
            agent: agent.clone(),
            token: nowhere.clone(),
            folder: nowhere,
            identity: watch::Sender::default(),
            seen: None,
            issued: Some(CachedCertificate::new(material, 8 * HOUR, SystemTime::now() - 9 * HOUR)),
            named: None,
            due: Instant::now() + 8 * HOUR,
            pause: BACKOFF.0,
        };
        let keeping = tokio::spawn(certificates.keep(stop.clone()));
        tokio::time::sleep(2 * AGE_CHECK_INTERVAL).await;
        let troubles = agent.refusals().troubles();
        assert!(troubles.iter().any(|trouble| trouble.message.contains("token at /nowhere")), "{troubles:?}");
        stop.cancel();
        keeping.await.unwrap();
    }
}
