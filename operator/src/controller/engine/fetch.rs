//! Reconcile step 1: gathers the observed state from the API server, the brokers and the agents' heartbeats.

mod pulsar;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::{DecisionEngine, labels};
use decree_kafka::Connection;
use decree_wire::document::file;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};

use super::bound_group::{self, CaBundles, GroupView};
use super::mirror;
use crate::backend::kafka::topic_config;
use crate::backend::kafka::topics::{self, Clusters, Scan, Topics};
use crate::controller::cache::engines::{
    CreateRequest, EngineCache, ObservedTopics, QueryPermit, SettingsScan, TopicsResult, TrimAttempts,
};
use crate::controller::cache::sidecar_configs;
use crate::controller::context::Context;
use crate::kubernetes::client;
use crate::kubernetes::evictor;
use crate::model::conditions::Problem;
use crate::model::credentials::{self, Credentials};
use crate::model::{self, feature_files, validate};
use crate::remediation::detector::suspect::View;
use crate::resources::{self, revoked};

/// Timeout for inspecting an engine's topics.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of retries before a missing log topic that the status records counts as lost. Metadata for a new
/// topic reaches the brokers at different times.
const MISSING_TOPIC_RETRIES: u32 = 4;

/// The observed state of an engine.
#[derive(Debug)]
pub struct Fetched {
    /// The resource, at least as recent as our last write to it.
    pub object: DecisionEngine,
    /// The UID of `kube-system`, which identifies the cluster.
    pub cluster: String,
    /// The engine's pods.
    pub pods: Vec<Arc<Pod>>,
    /// The Secret with the name of the sidecar configuration Secret, whoever owns it.
    pub secret: Option<Secret>,
    /// Services that Decree created for the engine, and any others with a name that the spec asks for.
    pub services: Vec<Arc<Service>>,
    /// Credentials from the Secrets that the spec references.
    pub credentials: Credentials,
    /// The last error from checking the agents' Kafka credentials and ACLs, if any.
    pub refusal: Option<topics::Error>,
    /// The engine's topics. `None` if Kafka has not been queried yet: work that does not need Kafka comes
    /// first, and queries are subject to a concurrency limit.
    pub topics: Option<TopicsResult>,
    /// Whether the operator requested creation of the log topic and the status does not record it yet.
    pub asked: bool,
    /// The engine's group. `None` on the other backends.
    pub group: Option<GroupView>,
    /// The failure detector's view of the agents.
    pub view: View,
    /// Why heartbeats cannot be received, if that is the case.
    pub deaf: Option<String>,
    /// Progress of the log scan for settings entries.
    pub read: Option<SettingsScan>,
    /// Recent attempts to trim the log topic.
    pub trims: TrimAttempts,
    /// When this state was observed.
    pub now: Timestamp,
}

impl Fetched {
    /// The state of an engine that has no pods, Secrets or Services, before any query to its backend.
    pub(crate) fn empty(object: DecisionEngine) -> Self {
        Self {
            credentials: credentials::resolve(&object.spec, &credentials::Secrets::new()),
            object,
            cluster: "cluster".into(),
            pods: Vec::new(),
            secret: None,
            services: Vec::new(),
            refusal: None,
            topics: None,
            asked: false,
            group: None,
            view: View::default(),
            deaf: None,
            read: None,
            trims: TrimAttempts::default(),
            now: Timestamp::UNIX_EPOCH,
        }
    }
}

/// A failure to fetch an engine's state.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An API server request failed.
    #[error("failed to read {what} for engine {engine}")]
    Api {
        /// What was being read.
        what: &'static str,
        /// The engine being reconciled.
        engine: EngineName,
        /// The client's error.
        source: kube::Error,
    },
    /// Listing the pods directly, bypassing the watch cache, failed.
    #[error("failed to list the pods of engine {0}")]
    Pods(EngineName, #[source] evictor::Error),
    /// A watch ended.
    #[error("a watch ended before its initial sync")]
    Watch,
}

/// Fetches the engine's observed state. Returns `None` if the engine is gone.
///
/// # Errors
/// Fails if the API server cannot be read. Kafka errors are returned in [`Fetched::topics`] instead.
pub async fn fetch(name: &EngineName, context: &Context) -> Result<Option<Fetched>, Error> {
    let api = |what, source| Error::Api { what, engine: name.clone(), source };
    if !context.stores.wait_until_synced().await {
        return Err(Error::Watch);
    }
    let object = engine(name, context).await.map_err(|error| api("the DecisionEngine", error))?;
    let Some(object) = object else { return Ok(None) };
    let cluster = cluster(context).await.map_err(|error| api("the namespace kube-system", error))?;
    let services = services(name, &object, context).await.map_err(|error| api("the Services", error))?;
    let now = Instant::now();
    let of = (object.uid().unwrap_or_default(), object.metadata.generation.unwrap_or_default());
    let first = context.engine_cache().observe_generation(name, &of);
    let pods = context.stores.pods.state_filter(|pod| is_of(pod, name));
    if first {
        context.documents.forget(name);
    }
    let secret = context.documents.get(&context.client, name, sidecar_configs::is_needed(&pods), now);
    let secret = secret.await.map_err(|error| api("the Secret", error))?;
    let pods = if needs_complete_pod_list(&object, secret.as_ref(), &pods) {
        context.evictor.pods(name).await.map_err(|source| Error::Pods(name.clone(), source))?
    } else {
        pods
    };
    let refusal = context.rights.last_error(name);
    let refused = context.engine_cache().has_credential_error(name)
        || refusal.as_ref().is_some_and(topics::Error::is_credential_error);
    let refresh = first || refused;
    let mut referenced = credentials::names(&object.spec);
    referenced.extend(feature_files::secret_names(&object.spec));
    referenced.extend(object.spec.pulsar.iter().flat_map(model::pulsar::secret_names));
    let secrets = context.secrets.get(&context.client, &name.namespace, referenced, refresh);
    let secrets = secrets.await.map_err(|error| api("a referenced Secret", error))?;
    let mut credentials = credentials::resolve(&object.spec, &secrets);
    feature_files::resolve(&object.spec, &secrets, &mut credentials);
    object.spec.pulsar.iter().for_each(|spec| model::pulsar::resolve(spec, &secrets, &mut credentials));
    let group = object.spec.consensus_group.as_ref();
    let mut group = group.map(|group| bound_group::group_view(name, &group.name, &pods, context));
    let topics = match (object.spec.pulsar.as_ref().zip(credentials.pulsar.as_ref()), &credentials.operator) {
        _ if first => None,
        (None, None) => None,
        (Some((_, Err(Problem { reason, message, .. }))), _)
        | (None, Some(Err(Problem { reason, message, .. }))) => {
            Some(Err(topics::Error::NoCredentials { reason, message: message.clone() }))
        }
        (Some((spec, Ok(connection))), _) => {
            let topic = model::pulsar::topic(&object, spec);
            pulsar::topics(name, (connection, &spec.admin_url), &topic, context.engine_cache()).await
        }
        (None, Some(Ok(connection))) => {
            let wanted = (&object, group.as_ref());
            topics(name, wanted, connection, context.engine_cache(), context.clusters.as_ref(), now).await
        }
    };
    let remembered = object.status.as_ref().and_then(|status| status.topic.as_ref());
    let asked = match &credentials.operator {
        Some(Ok(connection)) => {
            context.engine_cache().has_create_request(name, &CreateRequest::new(connection, remembered))
        }
        Some(Err(_)) | None => false,
    };
    if let Some(group) = &mut group {
        // If Kafka is in use, or may be once the next round has read the Secrets, that round is due
        // immediately.
        let asks = credentials.operator.as_ref().is_some_and(|connection| connection.is_ok() || first);
        if !asks {
            context.engine_cache().schedule_resync(name, now);
        }
        let authorities = bound_group::ca_bundles(context).await;
        let authorities = authorities.map_err(|error| api("the operator's certificates", error))?;
        let CaBundles { issuer, peers } = authorities;
        group.authorities = peers;
        credentials.files.extend(issuer.map(|pem| (file::ISSUER.to_owned(), pem.into_bytes())));
    }
    let view = context.heartbeats.view(name, Instant::now());
    let deaf = context.heartbeats.read_error(name, Instant::now());
    let read = match &topics {
        Some(Ok(ObservedTopics { log: Some((log, _)), .. })) => {
            context.engine_cache().settings_scan(name, &log.id)
        }
        _ => group.as_ref().and_then(|group| {
            context.engine_cache().settings_scan(name, &group.begun.as_ref()?.incarnation.0)
        }),
    };
    Ok(Some(Fetched {
        object,
        cluster,
        pods,
        secret,
        services,
        credentials,
        refusal,
        topics,
        asked,
        group,
        view,
        deaf,
        read,
        trims: context.engine_cache().trims(name, Instant::now()),
        now: Timestamp::now(),
    }))
}

/// Whether the pod list must be complete, so that the watch cache will not do. Peers reject a member whose
/// pod appears to be gone, and a command is skipped only after every pod has reported that it has not applied
/// it.
fn needs_complete_pod_list(object: &DecisionEngine, secret: Option<&Secret>, pods: &[Arc<Pod>]) -> bool {
    let withheld = resources::secret::skips(&object.name_any(), secret).withheld;
    withheld.is_some_and(|withheld| !withheld.released)
        || object.spec.consensus_group.is_some() && revoked::CertifiedPods::remembered(secret).misses(pods)
}

/// Reads the engine from the watch cache, or from the API server if the cache is behind our last write.
async fn engine(name: &EngineName, context: &Context) -> Result<Option<DecisionEngine>, kube::Error> {
    let seen = context.stores.engines.get(&ObjectRef::new(&name.name).within(&name.namespace));
    let current = |engine: &Arc<DecisionEngine>| {
        context.engine_cache().is_current(name, engine.resource_version().as_deref().unwrap_or_default())
    };
    if let Some(engine) = seen.filter(current) {
        return Ok(Some(engine.as_ref().clone()));
    }
    let engines = Api::<DecisionEngine>::namespaced(context.client.clone(), &name.namespace);
    engines.get_opt(&name.name).await
}

async fn cluster(context: &Context) -> Result<String, kube::Error> {
    context.cluster.get_or_try_init(|| client::uid(&context.client)).await.cloned()
}

fn is_of(pod: &Pod, name: &EngineName) -> bool {
    pod.metadata.namespace.as_deref() == Some(&name.namespace)
        && pod.labels().get(labels::ENGINE) == Some(&name.name)
}

async fn services(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<Vec<Arc<Service>>, kube::Error> {
    let mut services = context.stores.services.state_filter(|service| {
        service.metadata.namespace.as_deref() == Some(&name.namespace)
            && resources::belongs_to(&service.metadata, &name.name)
    });
    let seen: BTreeSet<String> = services.iter().map(|service| service.name_any()).collect();
    let wanted = object.spec.agents.iter().filter_map(|agent| agent.replicate.as_ref()?.service.as_ref());
    let api = Api::<Service>::namespaced(context.client.clone(), &name.namespace);
    for wanted in wanted.filter(|wanted| !seen.contains(&wanted.name)) {
        services.extend(api.get_opt(&wanted.name).await?.map(Arc::new));
    }
    Ok(services)
}

/// Returns the state of the engine's topics, from Kafka or from the cache. Returns `None` if nothing is
/// cached and the concurrency limit defers the query.
async fn topics(
    name: &EngineName,
    (object, group): (&DecisionEngine, Option<&GroupView>),
    connection: &Connection,
    notes: &EngineCache,
    clusters: &dyn Clusters,
    now: Instant,
) -> Option<TopicsResult> {
    notes.set_connection(name, connection);
    let of_group = group.map(|group| mirror::wanted(name, group)).unwrap_or_default();
    let of_events = validate::features::events(object).map(|events| [events.cursors_topic(), events.topic]);
    let others: Vec<String> =
        of_group.names().map(str::to_owned).chain(of_events.into_iter().flatten()).collect();
    // The cached response is stale if the group now names other topics.
    let known = |found: &ObservedTopics| others.iter().all(|topic| found.mirrored.contains_key(topic));
    let fresh = notes.cached_topics(name, now).filter(|answer| answer.as_ref().map_or(true, known));
    if fresh.is_some() {
        return fresh;
    }
    let _turn = match notes.try_acquire_query(name, now) {
        QueryPermit::Ask(turn) => turn,
        QueryPermit::Later(answer) => return answer,
    };
    let (cluster, answer) = match clusters.at(connection) {
        Err(error) => (None, Err(error)),
        Ok(cluster) => {
            let look = async {
                let mut found = match group {
                    None => inspect_log_topics(name, object, notes, cluster.as_ref()).await?,
                    Some(_) => {
                        let (brokers, mirrored) = (cluster.brokers().await?, BTreeMap::new());
                        ObservedTopics { brokers, start: 0, log: None, heartbeats: None, mirrored }
                    }
                };
                for topic in &others {
                    found.mirrored.insert(topic.clone(), cluster.topic(topic).await?);
                }
                Ok(found)
            };
            let looked = tokio::time::timeout(INSPECT_TIMEOUT, look).await;
            let late = || {
                topics::Error::Unreachable(format!("inspecting topics timed out after {INSPECT_TIMEOUT:?}"))
            };
            let own = object.spec.kafka.as_ref().map(|kafka| &kafka.topic.config);
            let wanted =
                |key: &str| topic_config::is_managed(key) || own.is_some_and(|own| own.contains_key(key));
            (Some(cluster), looked.unwrap_or_else(|_| Err(late())).map(|found| found.retain_config(wanted)))
        }
    };
    let now = Instant::now();
    notes.record_topics(name, cluster, answer.clone(), now);
    notes.cached_topics(name, now).or(Some(answer))
}

async fn inspect_log_topics(
    name: &EngineName,
    object: &DecisionEngine,
    notes: &EngineCache,
    cluster: &dyn Topics,
) -> TopicsResult {
    let topic = object.spec.kafka.as_ref().and_then(|kafka| kafka.topic.name.clone());
    let topic = topic.unwrap_or_else(|| labels::default_topic(&name.namespace, &name.name));
    let remembered = object.status.as_ref().is_some_and(|status| status.topic.is_some());
    let brokers = cluster.brokers().await?;
    let mut log = cluster.topic(&topic).await?;
    for _ in 0..MISSING_TOPIC_RETRIES {
        if log.is_none() && remembered {
            tokio::time::sleep(Duration::from_millis(500)).await;
            log = cluster.topic(&topic).await?;
        }
    }
    let mut start = 0;
    let log = match log {
        None => None,
        Some(log) => {
            let scan = match notes.cached_scan(name, &log.id) {
                Some(scan @ (Scan::Settings { .. } | Scan::Unreadable(_))) => scan,
                Some(Scan::Unfinished { next, .. }) => cluster.scan(&topic, &log.id, Some(next)).await?,
                // A topic with several partitions has no total order, so it is not scanned.
                None | Some(Scan::None { .. }) if log.partitions != 1 => Scan::None { next: 1 },
                None | Some(Scan::None { .. }) => cluster.scan(&topic, &log.id, None).await?,
            };
            // A scan starts at the earliest retained record, so it does not reveal trimming.
            if log.partitions == 1 {
                start = cluster.start(&topic).await?;
            }
            Some((log, scan))
        }
    };
    let heartbeats = cluster.topic(&labels::heartbeats_topic(&topic)).await?;
    Ok(ObservedTopics { brokers, start, log, heartbeats, mirrored: BTreeMap::new() })
}

#[cfg(test)]
mod tests {
    use decree_kafka::Right;
    use decree_wire::document::Document;
    use decree_wire::document::skips::{Place, Skips, Withheld};
    use decree_wire::position::{Incarnation, Position};
    use decree_wire::settings::Settings;
    use futures::StreamExt;

    use super::*;
    use crate::backend::kafka::topics::memory::MemoryTopics;
    use crate::backend::kafka::topics::{Error, NewTopic, Topic};
    use crate::model::credentials::Data;
    use crate::model::sidecar_config::Log;
    use crate::model::spec::example;

    /// Never responds, like a network that drops packets. A real broker cannot be made to do this.
    #[derive(Debug)]
    struct Hanging;

    #[async_trait::async_trait]
    impl Topics for Hanging {
        async fn brokers(&self) -> Result<usize, Error> {
            std::future::pending().await
        }
        async fn topic(&self, _: &str) -> Result<Option<Topic>, Error> {
            std::future::pending().await
        }
        async fn create(&self, _: &str, _: &NewTopic) -> Result<Topic, Error> {
            std::future::pending().await
        }
        async fn set_config(&self, _: &str, _: &BTreeMap<String, String>) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn may(&self, _: &str, _: &[Right]) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn start(&self, _: &str) -> Result<u64, Error> {
            std::future::pending().await
        }
        async fn delete(&self, _: &str, _: Option<&str>) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn scan(&self, _: &str, _: &str, _: Option<u64>) -> Result<Scan, Error> {
            std::future::pending().await
        }
        async fn append_settings(&self, _: &str, _: &Settings) -> Result<(), Error> {
            std::future::pending().await
        }
        async fn groups(&self, _: &str) -> Result<Vec<String>, Error> {
            std::future::pending().await
        }
        async fn committed(&self, _: &[String], _: &str) -> Result<Vec<String>, Error> {
            std::future::pending().await
        }
        async fn delete_groups(&self, _: &[String]) -> Result<(), Error> {
            std::future::pending().await
        }
    }

    #[derive(Debug)]
    struct HangingButOne;

    impl Clusters for HangingButOne {
        fn at(&self, connection: &Connection) -> Result<Arc<dyn Topics>, Error> {
            match connection.bootstrap_servers.as_slice() {
                [server] if server == "good:1" => Ok(Arc::new(MemoryTopics::default())),
                _ => Ok(Arc::new(Hanging)),
            }
        }
    }

    fn engine(name: &str, server: &str) -> (EngineName, DecisionEngine) {
        let object = serde_json::json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": name, "namespace": "a"},
            "spec": {"kafka": {"bootstrapServers": [server]}, "agents": []},
        });
        (EngineName { namespace: "a".into(), name: name.into() }, serde_json::from_value(object).unwrap())
    }

    #[test]
    fn no_pod_is_missed_while_all_are_asked_whether_they_have_applied_a_command() {
        let (_, object) = engine("policy", "good:1");
        let needs = |released: Option<bool>| {
            let place = Place { log: Incarnation("one".into()), position: Position(7) };
            let withheld = released.map(|released| Withheld { place, asked: 1, released, of_itself: false });
            let skips = Skips { withheld, ..Skips::default() };
            let document = crate::model::sidecar_config::render(&example(), "cluster", Log::Topic(None));
            let secret = resources::secret::secret(&example(), &Document { skips, ..document }, &Data::new());
            needs_complete_pod_list(&object, Some(&secret.unwrap()), &[])
        };
        assert!(needs(Some(false)) && !needs(Some(true)) && !needs(None));
    }

    #[tokio::test(start_paused = true)]
    async fn engines_whose_kafka_hangs_do_not_hold_the_workers_that_others_need() {
        let notes = EngineCache::default();
        let silent = || Err(Error::Unreachable("away".into()));
        let long_ago = Instant::now() - Duration::from_secs(3600);
        let engines: Vec<_> = (0..200).map(|n| engine(&format!("bad-{n}"), "bad:1")).collect();
        for (name, _) in &engines {
            notes.record_topics(name, None, silent(), long_ago);
        }
        the_last_is_answered_at_once(engines, &notes).await;
    }

    #[tokio::test(start_paused = true)]
    async fn nor_do_they_when_the_operator_has_just_started() {
        let engines = (0..200).map(|n| engine(&format!("bad-{n}"), "bad:1")).collect();
        the_last_is_answered_at_once(engines, &EngineCache::default()).await;
    }

    /// Queues one healthy engine behind `engines`, each with its own credentials, and checks that it is not
    /// delayed.
    async fn the_last_is_answered_at_once(
        mut engines: Vec<(EngineName, DecisionEngine)>,
        notes: &EngineCache,
    ) {
        const WORKERS: usize = 64;
        engines.push(engine("good", "good:1"));
        let asked = engines.iter().map(async |(name, object)| {
            let servers = object.spec.kafka.clone().unwrap().bootstrap_servers;
            let connection = Connection::plain(servers, &name.name);
            (name, topics(name, (object, None), &connection, notes, &HangingButOne, Instant::now()).await)
        });
        let start = tokio::time::Instant::now();
        let mut answers = futures::stream::iter(asked).buffer_unordered(WORKERS);
        while let Some((name, answer)) = answers.next().await {
            if name.name == "good" {
                assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
                assert!(start.elapsed() < Duration::from_secs(1), "it waited {:?}", start.elapsed());
                return;
            }
        }
        panic!("the good one was never asked");
    }
}
