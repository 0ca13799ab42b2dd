//! State shared by all reconciles: clients, watch stores and in-memory caches.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use decree_crds::{ConsensusGroup, DecisionEngine};
use decree_wire::position::EngineName;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use kube::runtime::reflector::{Lookup, Store};
use tokio::sync::{OnceCell, mpsc};

use super::cache::acls::AclChecker;
use super::cache::engines::EngineCache;
use super::cache::groups::GroupCache;
use super::cache::plugin_policies::PluginPolicies;
use super::cache::quotas::QuotaScheduler;
use super::cache::secrets::Secrets;
use super::cache::sidecar_configs::SidecarConfigCache;
use crate::admission::inject::sidecar::Sidecar;
use crate::backend::kafka::topics::Clusters;
use crate::backend::raft::client::PeerClient;
use crate::kubernetes::events::Events;
use crate::kubernetes::evictor::Evictor;
use crate::kubernetes::lease::Leadership;
use crate::pki::webhook;
use crate::remediation::detector::heartbeats::Heartbeats;
use crate::telemetry::metrics::Metrics;

/// Interval between checks that a store has synced.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reconcilers' shared context, built once at startup.
pub struct Context {
    /// The Kubernetes API client.
    pub client: Client,
    /// The watch caches.
    pub stores: Stores,
    /// Provides Kafka clients.
    pub clusters: Arc<dyn Clusters>,
    /// The agents' heartbeats.
    pub heartbeats: Heartbeats,
    /// Publishes Events.
    pub events: Events,
    /// The operator's metrics.
    pub metrics: Metrics,
    /// Evicts pods.
    pub evictor: Evictor,
    /// The sidecar settings that the operator was installed with.
    pub installed: Sidecar,
    /// Whether this operator replica holds the leader lease.
    pub leads: Leadership,
    /// Cache of the Secrets that engine specs reference.
    pub secrets: Secrets,
    /// Cache of the network plugins' own policies.
    pub(crate) plugin_policies: PluginPolicies,
    /// Cache of the sidecar configuration Secrets.
    pub documents: SidecarConfigCache,
    /// Per-engine reconcile cache.
    pub notes: EngineCache,
    /// Checks the agents' Kafka credentials and ACLs.
    pub rights: AclChecker,
    /// Updates the agents' producer quotas on the Kafka brokers.
    pub(crate) quotas: QuotaScheduler,
    /// Location of the operator's certificates, and the Service through which sidecars reach it.
    pub certs: webhook::Config,
    /// Client for requests to sidecars.
    pub calls: PeerClient,
    /// Per-group reconcile cache.
    pub group_notes: GroupCache,
    /// Triggers a reconcile of an engine whose group changed.
    pub engines_due: mpsc::Sender<EngineName>,
    /// The UID of the `kube-system` namespace, which identifies the cluster. Fetched on first use.
    pub cluster: OnceCell<String>,
}

/// The reflector stores that the watches fill.
#[derive(Clone)]
pub struct Stores {
    /// All engines.
    pub engines: Store<DecisionEngine>,
    /// All groups.
    pub groups: Store<ConsensusGroup>,
    /// Pods with the engine label.
    pub pods: Store<Pod>,
    /// The pods of dedicated voters.
    pub voters: Store<Pod>,
    /// The StatefulSets of dedicated voters.
    pub voter_sets: Store<StatefulSet>,
    /// The claims of dedicated voters.
    pub claims: Store<PersistentVolumeClaim>,
    /// Services. For those that Decree does not manage, only their targets are kept.
    pub services: Store<Service>,
    /// PodDisruptionBudgets. For those that Decree does not manage, only their selectors are kept.
    pub budgets: Store<PodDisruptionBudget>,
    /// NetworkPolicies. For those that Decree does not manage, only their selectors are kept.
    pub policies: Store<NetworkPolicy>,
}

impl Stores {
    /// Waits for every store's initial sync. Returns `false` if a watch ended.
    pub(crate) async fn wait_until_synced(&self) -> bool {
        let Self { engines, groups, pods, voters, voter_sets, claims, services, budgets, policies } = self;
        let of_voters =
            futures::join!(wait_for_sync(voters), wait_for_sync(voter_sets), wait_for_sync(claims));
        let kinds = futures::join!(wait_for_sync(engines), wait_for_sync(groups));
        let (pods, services, budgets, policies) = futures::join!(
            wait_for_sync(pods),
            wait_for_sync(services),
            wait_for_sync(budgets),
            wait_for_sync(policies)
        );
        kinds == (true, true) && of_voters == (true, true, true) && pods && services && budgets && policies
    }
}

/// Waits for one store's initial sync. This polls because kube wakes only the most recent of several waiters.
async fn wait_for_sync<K>(store: &Store<K>) -> bool
where
    K: Lookup + Clone + 'static,
    K::DynamicType: Eq + Hash + Clone,
{
    loop {
        if let Ok(ready) = tokio::time::timeout(SYNC_POLL_INTERVAL, store.wait_until_ready()).await {
            return ready.is_ok();
        }
    }
}

impl Context {
    pub(crate) fn engine_cache(&self) -> &EngineCache {
        &self.notes
    }

    pub(crate) fn group_cache(&self) -> &GroupCache {
        &self.group_notes
    }

    /// Requests a reconcile of the engine. If the queue is full, the engine waits for its next periodic one.
    pub(crate) fn trigger_reconcile(&self, name: EngineName) {
        if self.engines_due.try_send(name).is_err() {
            tracing::debug!("reconcile queue is full; dropping the trigger");
        }
    }

    /// Drops all cached state of a deleted engine and removes its broker quotas. Its topics are not affected.
    pub fn forget(&self, name: &EngineName) {
        self.engine_cache().forget(name);
        self.rights.forget(name);
        self.quotas.release(name);
        self.documents.forget(name);
        self.heartbeats.forget(name);
    }
}
