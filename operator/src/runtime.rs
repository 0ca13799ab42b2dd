//! Wires up the operator process: its watches, controllers, background tasks and listeners.

mod merged_store;
mod scope;
mod shutdown;
pub mod uninstall;
mod watches;

use std::net::{AddrParseError, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum_server::tls_rustls::RustlsConfig;
use decree_crds::{ConsensusGroup, DecisionEngine};
use decree_wire::pod::port;
use decree_wire::position::EngineName;
use futures::{Stream, StreamExt};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use kube::runtime::controller::{self, Controller, Error as ControllerError};
use kube::runtime::reflector::{ObjectRef, Store};
use tokio::sync::{OnceCell, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use self::scope::Scope;
use self::watches::affected_engines;
use crate::admission::webhook;
use crate::backend::kafka::topics::Clusters;
use crate::backend::kafka::topics::client::KafkaClusters;
use crate::backend::raft::client::PeerClient;
use crate::backend::raft::name::GroupName;
use crate::controller::cache::acls::AclChecker;
use crate::controller::cache::engines::EngineCache;
use crate::controller::cache::groups;
use crate::controller::cache::plugin_policies::PluginPolicies;
use crate::controller::cache::quotas::QuotaScheduler;
use crate::controller::cache::secrets::Secrets;
use crate::controller::cache::sidecar_configs::SidecarConfigCache;
use crate::controller::context::{Context, Stores};
use crate::controller::engine;
use crate::controller::group;
use crate::kubernetes::client;
use crate::kubernetes::events::Events;
use crate::kubernetes::evictor::Evictor;
use crate::kubernetes::lease::{self, Elector, Leadership};
use crate::kubernetes::pods;
use crate::pki;
use crate::pki::ca::Material;
use crate::pki::peers::ca_manager::PeerCaManager;
use crate::pki::peers::route::Issuer;
use crate::pki::peers::token_review::ApiTokenReviewer;
use crate::pki::webhook::WebhookCertManager;
use crate::remediation::detector::heartbeats::Heartbeats;
use crate::remediation::detector::{leader_poll, pulsar};
use crate::telemetry::health::{self, Gate, Readiness};
use crate::telemetry::metrics::Metrics;
pub use shutdown::Error;
use shutdown::{ShutdownTokens, TaskExit, supervise};

/// The operator's startup options.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Config {
    /// Watch only these namespaces, separated by commas. Default: all namespaces.
    #[arg(long, env = "DECREE_WATCH_NAMESPACE")]
    pub namespace: Option<String>,
    /// Sidecar image for engines that do not specify one.
    #[arg(long, env = "DECREE_SIDECAR_IMAGE")]
    pub sidecar_image: String,
    /// Listen address for probes and metrics: IP:PORT, or PORT for all addresses.
    #[arg(long, env = "DECREE_HEALTH_ADDRESS", default_value_t = port::wildcard_address(8080), value_parser = address)]
    pub health_address: SocketAddr,
    /// Name of the operator's pod, used in Events and as the Lease holder.
    #[arg(long, env = "DECREE_POD")]
    pub pod: Option<String>,
    /// Leader election options.
    #[command(flatten)]
    pub lease: lease::Config,
    /// Webhook options.
    #[command(flatten)]
    pub webhook: webhook::Config,
}

/// Parses an address. A bare port means all addresses, in the IP families available at runtime.
fn address(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse::<u16>().map(port::wildcard_address).or_else(|_| text.parse())
}

/// Maximum concurrent reconciles, so that an engine waiting for Kafka does not block the others.
const CONCURRENCY: u16 = 64;
/// Capacity of the reconcile trigger queues. The next periodic reconcile covers any dropped trigger.
const TRIGGER_QUEUE_LEN: usize = 1024;
/// Changes within this window cause a single reconcile. A rollout changes many pods at once.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Runs the operator until `stop` is cancelled.
///
/// # Errors
/// Fails if a task fails or exits before shutdown.
pub async fn run(config: Config, stop: CancellationToken) -> Result<(), Error> {
    let Config { namespace, sidecar_image, health_address, pod, lease, webhook: webhook_config } = config;
    webhook_config.log_invalid_resources();
    let client = Client::try_default().await?;
    let metrics = Metrics::new();
    let readiness = Readiness::default();
    let watches_gate = readiness.gate("watches");
    let gate = readiness.gate("webhook");
    let tokens = ShutdownTokens::new(stop.clone());
    let mut tasks = JoinSet::<TaskExit>::new();
    let mut listeners = JoinSet::<TaskExit>::new();

    let health = health::serve(health_address, readiness, metrics.clone(), tokens.close.clone());
    listeners.spawn(async move { ("health", health.await.map_err(Into::into)) });

    let operator_namespace = &webhook_config.certs.operator_namespace;
    let (elector, leadership) = Elector::new(client.clone(), operator_namespace, lease, pod.as_deref());
    let release = tokens.release.clone();
    tasks.spawn(async move { ("lease", elector.run(release).await.map_err(Into::into)) });

    let stopped = stop.clone().cancelled_owned();
    tasks.spawn(infallible("memory", decree_kafka::trim_heap_periodically(stopped)));

    let (heartbeats, changed) = Heartbeats::new();
    tasks.spawn({
        let heartbeats = heartbeats.clone();
        let stop = stop.clone();
        infallible("heartbeats", async move { heartbeats.run(stop).await })
    });

    let (ca_sender, authority) = watch::channel(None);
    let (engines_due, due) = mpsc::channel(TRIGGER_QUEUE_LEN);
    let peer_client = PeerClient::new(authority.clone());
    let clusters: Arc<dyn Clusters> = Arc::new(KafkaClusters::default());
    let (acl_checker, acl_checks) = AclChecker::new();
    tasks.spawn({
        let acl_checker = acl_checker.clone();
        let clusters = clusters.clone();
        let changed = engines_due.clone();
        let stop = stop.clone();
        infallible("rights", async move { acl_checker.run(acl_checks, clusters, changed, stop).await })
    });
    let leader_polls = leader_poll::run(heartbeats.clone(), peer_client.clone(), stop.clone());
    tasks.spawn(infallible("leaders", leader_polls));
    tasks.spawn(infallible("pulsar heartbeats", pulsar::run(heartbeats.clone(), stop.clone())));
    let scope = Scope::resolve(&client, namespace.as_deref()).await;
    let watches = watches::create(&client, scope.namespaces.as_ref());
    tasks.spawn(exit_when_scope_grows(scope, client.clone(), stop.clone()));
    let limited_client = client::limited_client().await?;
    let engines = watches.engines.0.clone();
    metrics.watch_conditions(engines.clone(), watches.groups.0.clone());
    let context = Arc::new(Context {
        stores: Stores {
            engines: engines.clone(),
            groups: watches.groups.0.clone(),
            pods: watches.pods.0.clone(),
            voters: watches.voters.0.clone(),
            voter_sets: watches.voter_sets.0.clone(),
            claims: watches.claims.0.clone(),
            services: watches.services.0.clone(),
            budgets: watches.budgets.0.clone(),
            policies: watches.policies.0.clone(),
        },
        clusters,
        heartbeats,
        events: Events::new(limited_client.clone(), pod),
        metrics: metrics.clone(),
        evictor: Evictor::new(webhook_config.certs.operator_namespace.clone()).await?,
        installed: webhook_config.sidecar(sidecar_image.clone()),
        secrets: Secrets::default(),
        plugin_policies: PluginPolicies::default(),
        documents: SidecarConfigCache::default(),
        notes: EngineCache::default(),
        rights: acl_checker,
        quotas: QuotaScheduler::new(engines_due.clone()),
        leads: leadership.clone(),
        certs: webhook_config.certs.clone(),
        calls: peer_client,
        group_notes: groups::GroupCache::default(),
        engines_due,
        cluster: OnceCell::new(),
        client: limited_client,
    });
    let stores = context.stores.clone();
    let (group_trigger, group_triggers) = mpsc::channel(TRIGGER_QUEUE_LEN);
    let (groups, watches) = watches.split(&engines, &group_trigger);
    let group_controller = run_group_controller(groups, group_triggers, context.clone(), stop.clone());
    tasks.spawn(infallible("groups", group_controller));
    let triggers = futures::stream::select(ReceiverStream::new(changed), ReceiverStream::new(due));
    let engine_controller = run_engine_controller(watches, triggers, context, stop.clone());
    tasks.spawn(infallible("controller", engine_controller));
    tasks.spawn(ready_when_synced(stores, watches_gate, stop.clone()));

    let certs = webhook_config.certs.clone();
    tasks.spawn(manage_peer_ca(client.clone(), certs.clone(), leadership.clone(), ca_sender, stop.clone()));
    let issuer = Issuer::new(Arc::new(ApiTokenReviewer::new(client.clone())), authority, metrics.clone());
    let (served, serving) = oneshot::channel();
    let manager = WebhookCertManager::new(client.clone(), certs, leadership, gate)
        .with_gauge(metrics.webhook_trusted.clone());
    tasks.spawn(manage_webhook_certs(manager, served, stop.clone()));
    let sidecar = webhook_config.sidecar(sidecar_image);
    let routes = webhook::admission_routes(sidecar, client, engines, metrics).merge(issuer.routes());
    let routes = webhook::close_on_shutdown(routes, stop);
    let webhook_address = port::wildcard_address(webhook_config.webhook_port);
    let webhook = webhook::run(webhook_address, routes, serving, tokens.close.clone());
    listeners.spawn(async move { ("webhook", webhook.await.map_err(Into::into)) });

    supervise(tasks, listeners, tokens).await
}

/// Runs a task that cannot fail, and names it for the supervisor.
async fn infallible(name: &'static str, task: impl Future<Output = ()>) -> TaskExit {
    task.await;
    (name, Ok(()))
}

/// Restarts the operator when it can read a namespace that it skipped. Adding that namespace to the running watches would
/// let a reconcile see a group before its pods.
async fn exit_when_scope_grows(scope: Scope, client: Client, stop: CancellationToken) -> TaskExit {
    match stop.run_until_cancelled(scope.newly_allowed(client)).await {
        Some(namespace) => ("namespaces", Err(format!("restarting to watch namespace {namespace}").into())),
        None => ("namespaces", Ok(())),
    }
}

/// Runs the engine controller.
async fn run_engine_controller(
    watches: watches::EngineWatches,
    triggers: impl Stream<Item = EngineName> + Send + 'static,
    context: Arc<Context>,
    stop: CancellationToken,
) {
    let triggers = triggers.map(|name| ObjectRef::new(&name.name).within(&name.namespace));
    let (engines, stream) = watches.engines;
    // A standby replica only fills its caches. It reconciles everything when it becomes the leader.
    let leadership = context.leads.clone();
    let stores = context.stores.clone();
    let became_leader = futures::stream::once(async move { leadership.acquired().await });
    let of_service = affected_engines(stores.clone(), "Bypassed", crate::remediation::bypass::selects);
    let of_budget =
        affected_engines(stores.clone(), "OtherDisruptionBudget", |budget: &PodDisruptionBudget, pod| {
            pods::selects(budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()), pod)
        });
    let of_policy = affected_engines(stores, "IsolationMissing", |policy: &NetworkPolicy, pod| {
        pods::selects(policy.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref()), pod)
    });
    let controller = Controller::for_stream(stream, engines.clone())
        .with_config(controller::Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .watches_stream(watches.services.1, of_service)
        .watches_stream(watches.budgets.1, of_budget)
        .watches_stream(watches.policies.1, of_policy)
        .watches_stream(watches.pods, |pod| watches::engine_of(&pod))
        .watches_stream(watches.voters, |pod| watches::engine_of(&pod))
        .watches_stream(watches.voter_sets, |set| watches::engine_of(&set))
        .watches_stream(watches.claims, |claim| watches::engine_of(&claim))
        .reconcile_on(triggers)
        .reconcile_all_on(became_leader)
        .graceful_shutdown_on(stop.cancelled_owned());
    let results = controller.run(engine::reconcile, engine::on_error, Arc::clone(&context));
    results.for_each(|result| record_result(result, &engines, &context)).await;
}

type Reconciled = Result<
    (ObjectRef<DecisionEngine>, controller::Action),
    ControllerError<crate::controller::reconciler::Error, kube::runtime::watcher::Error>,
>;

async fn record_result(result: Reconciled, engines: &Store<DecisionEngine>, context: &Context) {
    context.metrics.engines.set(i64::try_from(engines.len()).unwrap_or(i64::MAX));
    match result {
        Err(ControllerError::ObjectNotFound(deleted)) => context.forget(&EngineName {
            namespace: deleted.namespace.clone().unwrap_or_default(),
            name: deleted.name.clone(),
        }),
        Err(ControllerError::ReconcilerFailed(..)) | Ok(_) => {} // The error policy logs failures.
        Err(error) => tracing::warn!(%error, "engine controller error"),
    }
}

/// Runs the group controller. A group is reconciled when it, its engine or one of its pods changes.
async fn run_group_controller(
    watch: watches::Watch<ConsensusGroup>,
    group_triggers: mpsc::Receiver<GroupName>,
    context: Arc<Context>,
    stop: CancellationToken,
) {
    let (groups, stream) = watch;
    let group_triggers =
        ReceiverStream::new(group_triggers).map(|name| ObjectRef::new(&name.name).within(&name.namespace));
    let leadership = context.leads.clone();
    let became_leader = futures::stream::once(async move { leadership.acquired().await });
    let controller = Controller::for_stream(stream, groups.clone())
        .with_config(controller::Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .reconcile_on(group_triggers)
        .reconcile_all_on(became_leader)
        .graceful_shutdown_on(stop.cancelled_owned());
    let results = controller.run(group::reconcile, group::on_error, Arc::clone(&context));
    results
        .for_each(async |result| {
            context.metrics.groups.set(i64::try_from(groups.len()).unwrap_or(i64::MAX));
            match result {
                Err(ControllerError::ObjectNotFound(deleted)) => context.group_cache().forget(&GroupName {
                    namespace: deleted.namespace.clone().unwrap_or_default(),
                    name: deleted.name.clone(),
                }),
                Err(ControllerError::ReconcilerFailed(..)) | Ok(_) => {} // The error policy logs failures.
                Err(error) => tracing::warn!(%error, "group controller error"),
            }
        })
        .await;
}

async fn manage_peer_ca(
    client: Client,
    certs: pki::webhook::Config,
    leadership: Leadership,
    ca_sender: watch::Sender<Option<Arc<Material>>>,
    stop: CancellationToken,
) -> TaskExit {
    let pki::webhook::Config { operator_namespace, peers_secret, .. } = certs;
    let manager =
        PeerCaManager::new(client, operator_namespace, peers_secret, leadership, ca_sender, &stop).await;
    if let Some(manager) = manager {
        manager.run(stop).await;
    }
    ("identity", Ok(()))
}

async fn manage_webhook_certs(
    manager: WebhookCertManager,
    served: oneshot::Sender<RustlsConfig>,
    stop: CancellationToken,
) -> TaskExit {
    if let Some(serving) = manager.initialize(&stop).await {
        // Sending fails only if the webhook has exited, in which case the process is shutting down.
        let _ = served.send(serving.clone());
        manager.run(serving, stop).await;
    }
    ("certificates", Ok(()))
}

/// Opens `gate` once the watch caches have synced, and closes it at shutdown.
async fn ready_when_synced(stores: Stores, gate: Gate, stop: CancellationToken) -> TaskExit {
    let synced = async {
        if stores.wait_until_synced().await {
            gate.open();
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => gate.close(),
        () = synced => {}
    }
    ("gate", Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listen_address_may_be_a_port_or_an_ip_and_port() {
        assert_eq!(address("9080"), Ok(port::wildcard_address(9080)));
        assert_eq!(address("127.0.0.1:9080"), Ok(SocketAddr::from(([127, 0, 0, 1], 9080))));
        let default = port::wildcard_address(8080);
        assert_eq!(address(&default.to_string()), Ok(default));
        assert!(address("health").is_err() && address("70000").is_err());
    }
}
