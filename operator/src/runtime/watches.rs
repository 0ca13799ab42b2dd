//! Kubernetes watches: what is cached, how objects are trimmed to save memory, and what triggers a reconcile.

use std::collections::BTreeSet;
use std::fmt::Debug;

use decree_crds::{ConsensusGroup, DecisionEngine, labels};
use decree_wire::code::CODE_VARIABLE;
use decree_wire::pod::CONTAINER;
use decree_wire::pod::env::{DETERMINISTIC, SERVICE_ACCOUNT, STATE_LIMIT};
use decree_wire::rollout::REVISION_VARIABLE;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::NamespaceResourceScope;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{Predicate, PredicateConfig, WatchStreamExt, predicates, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::merged_store::MergedWriter;
use crate::admission::inject::pre_stop::{AWAITS_DRAIN, awaits_drain};
use crate::backend::raft::name::GroupName;
use crate::controller::context::Stores;
use crate::controller::group::binding::group_of;
use crate::remediation::protection;

/// Watch timeout. Below the 240 s after which load balancers drop an idle connection.
const WATCH_SECONDS: u32 = 200;

type Changes<K> = BoxStream<'static, Result<K, watcher::Error>>;
pub(super) type Watch<K> = (Store<K>, Changes<K>);

/// All watches. Each stream updates its store while it is polled.
pub(super) struct Watches {
    pub(super) engines: Watch<DecisionEngine>,
    pub(super) groups: Watch<ConsensusGroup>,
    pub(super) pods: Watch<Pod>,
    pub(super) voters: Watch<Pod>,
    pub(super) voter_sets: Watch<StatefulSet>,
    pub(super) claims: Watch<PersistentVolumeClaim>,
    pub(super) services: Watch<Service>,
    pub(super) budgets: Watch<PodDisruptionBudget>,
    pub(super) policies: Watch<NetworkPolicy>,
}

impl Watches {
    /// Splits off the group watch. The watches of engines, pods and voters also send each affected group to `group_trigger`.
    pub(super) fn split(
        self,
        engines: &Store<DecisionEngine>,
        group_trigger: &mpsc::Sender<GroupName>,
    ) -> (Watch<ConsensusGroup>, EngineWatches) {
        let Self {
            engines: (store, stream),
            groups,
            pods,
            voters,
            voter_sets,
            claims,
            services,
            budgets,
            policies,
        } = self;
        let trigger = group_trigger.clone();
        let stream = stream.inspect(move |engine| queue_group(engine.as_ref().ok(), &trigger));
        let rest = EngineWatches {
            engines: (store, stream.boxed()),
            pods: triggering_groups(pods, engines, group_trigger),
            voters: triggering_groups(voters, engines, group_trigger),
            voter_sets: triggering_groups(voter_sets, engines, group_trigger),
            claims: triggering_groups(claims, engines, group_trigger),
            services,
            budgets,
            policies,
        };
        (groups, rest)
    }
}

/// The watches that trigger engine reconciles.
pub(super) struct EngineWatches {
    pub(super) engines: Watch<DecisionEngine>,
    pub(super) pods: Changes<Pod>,
    pub(super) voters: Changes<Pod>,
    pub(super) voter_sets: Changes<StatefulSet>,
    pub(super) claims: Changes<PersistentVolumeClaim>,
    pub(super) services: Watch<Service>,
    pub(super) budgets: Watch<PodDisruptionBudget>,
    pub(super) policies: Watch<NetworkPolicy>,
}

/// Makes each change also queue the group of the object's engine.
fn triggering_groups<K>(
    (_, changes): Watch<K>,
    engines: &Store<DecisionEngine>,
    group_trigger: &mpsc::Sender<GroupName>,
) -> Changes<K>
where
    K: Resource<DynamicType = ()> + Clone + Send + 'static,
{
    let engines = engines.clone();
    let trigger = group_trigger.clone();
    let queue = move |object: &Result<K, watcher::Error>| {
        let engine = object.as_ref().ok().and_then(|object| engines.get(&engine_of(object)?));
        queue_group(engine.as_deref(), &trigger);
    };
    changes.inspect(queue).boxed()
}

/// Queues a reconcile of the engine's group. If the queue is full, the group waits for its periodic
/// reconcile.
fn queue_group(engine: Option<&DecisionEngine>, group_trigger: &mpsc::Sender<GroupName>) {
    let Some((engine, group)) = engine.and_then(|engine| Some((engine, group_of(engine)?))) else { return };
    let name = GroupName { namespace: engine.namespace().unwrap_or_default(), name: group.to_owned() };
    if group_trigger.try_send(name).is_err() {
        tracing::debug!("the group reconcile queue is full");
    }
}

/// Creates the watches of `namespaces`, or of all. They start when first polled.
pub(super) fn create(client: &Client, namespaces: Option<&BTreeSet<String>>) -> Watches {
    let config = || watcher::Config::default().timeout(WATCH_SECONDS);
    let (engines, stream) = watch::<DecisionEngine>(client, namespaces, config(), keep_own_annotations);
    // Ignore the operator's own status updates, which change neither generation nor annotations.
    let changed = predicates::generation.combine(predicates::annotations);
    let stream = stream.predicate_filter(changed, PredicateConfig::default()).boxed();
    let (groups, group_stream) = watch::<ConsensusGroup>(client, namespaces, config(), keep_own_annotations);
    let changed = predicates::generation.combine(predicates::annotations);
    let group_stream = group_stream.predicate_filter(changed, PredicateConfig::default()).boxed();
    Watches {
        engines: (engines, stream),
        groups: (groups, group_stream),
        pods: watch(client, namespaces, config().labels(labels::ENGINE), slim),
        voters: watch(client, namespaces, config().labels(labels::VOTER), slim),
        voter_sets: watch(client, namespaces, config().labels(labels::VOTER), keep_own_annotations),
        claims: watch(client, namespaces, config().labels(labels::VOTER), keep_own_annotations),
        services: watch(client, namespaces, config(), trim_unmanaged(slim_service)),
        budgets: watch(client, namespaces, config(), trim_budget),
        policies: watch(client, namespaces, config(), trim_unmanaged(slim_policy)),
    }
}

fn slim_service(service: &mut Service) {
    let Some(spec) = service.spec.take() else { return };
    let kept = service.spec.insert(Default::default());
    kept.selector = spec.selector;
    kept.ports = spec.ports;
    service.status = None;
}

fn slim_policy(policy: &mut NetworkPolicy) {
    let Some(spec) = &mut policy.spec else { return };
    spec.ingress = None;
    spec.egress = None;
}

fn watch<K>(
    client: &Client,
    namespaces: Option<&BTreeSet<String>>,
    config: watcher::Config,
    mut keep: impl FnMut(&mut K) + Send + 'static,
) -> Watch<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    K: Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let (store, writer) = reflector::store::<K>();
    let events = |api: Api<K>| watcher(api, config.clone()).default_backoff().boxed();
    let mut trim = move |object: &mut K| {
        object.managed_fields_mut().clear();
        keep(object);
    };
    let changes = if let Some(namespaces) = namespaces {
        let watches = stream::select_all(namespaces.iter().cloned().map(|namespace| {
            let api = Api::namespaced(client.clone(), &namespace);
            events(api).map(move |event| (namespace.clone(), event)).boxed()
        }));
        let mut writer = MergedWriter::new(writer, namespaces.clone());
        let changes = watches.flat_map(move |(namespace, event)| {
            let changes: Vec<watcher::Result<watcher::Event<K>>> = match event {
                Ok(event) => writer.apply(&namespace, event.modify(&mut trim)).into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            };
            stream::iter(changes)
        });
        // A watch never ends, even if it has no namespaces.
        changes.chain(stream::pending()).boxed()
    } else {
        events(Api::all(client.clone())).modify(trim).reflect(writer).boxed()
    };
    (store, logged(changes.touched_objects()).boxed())
}

/// Logs and drops watch errors. The watcher retries by itself, and passing errors to the controller would
/// back off all its other watches.
fn logged<K: Send>(
    stream: impl Stream<Item = Result<K, watcher::Error>> + Send,
) -> impl Stream<Item = Result<K, watcher::Error>> + Send {
    stream.filter_map(async |item| match item {
        Ok(object) => Some(Ok(object)),
        Err(error) => {
            tracing::warn!(%error, kind = std::any::type_name::<K>(), "watch failed; retrying");
            None
        }
    })
}

/// Keeps only Decree's annotations. Others can be large: kubectl stores the whole applied manifest in one.
fn keep_own_annotations<K: Resource>(object: &mut K) {
    object.annotations_mut().retain(|key, _| key.starts_with(labels::PREFIX));
}

/// Applies `slim` to objects that Decree does not manage, and drops their annotations but for the port to scrape.
fn trim_unmanaged<K: Resource>(slim: impl Fn(&mut K)) -> impl FnMut(&mut K) {
    move |object| {
        if protection::engine_of(object.meta()).is_none() {
            object.annotations_mut().retain(|key, _| key == labels::SCRAPED_PORT);
            slim(object);
        }
    }
}

/// Trims a budget. Only Decree's own budgets keep the pod counts in their status.
fn trim_budget(budget: &mut PodDisruptionBudget) {
    trim_unmanaged(|budget: &mut PodDisruptionBudget| budget.status = None)(budget);
    if let Some(status) = &mut budget.status {
        status.conditions = None;
        status.disrupted_pods = None;
    }
}

/// Trims a pod to its metadata, status, node, container names and ports, and what dedicated voters inherit. The only
/// annotations kept are the injection status, the deletion cost, [`AWAITS_DRAIN`] and [`labels::SCRAPED_PORT`]. The sidecar also
/// keeps its image and a few variables, and the application a `preStop` hook that waits for the sidecar.
fn slim(pod: &mut Pod) {
    pod.annotations_mut().retain(|key, _| {
        [labels::STATUS, labels::POD_DELETION_COST, AWAITS_DRAIN, labels::SCRAPED_PORT]
            .contains(&key.as_str())
    });
    if let Some(spec) = pod.spec.take() {
        let slim = |Container { name, ports, image, env, lifecycle, .. }| {
            let (image, mut env) = if name == CONTAINER { (image, env) } else { (None, None) };
            if let Some(env) = &mut env {
                let needed = [CODE_VARIABLE, DETERMINISTIC, REVISION_VARIABLE, SERVICE_ACCOUNT, STATE_LIMIT];
                env.retain(|variable| needed.contains(&variable.name.as_str()));
                env.shrink_to_fit();
            }
            let lifecycle = lifecycle.filter(awaits_drain);
            Container { name, ports, image, env, lifecycle, ..Container::default() }
        };
        let kept = pod.spec.insert(Default::default());
        kept.node_name = spec.node_name;
        kept.service_account_name = spec.service_account_name;
        kept.image_pull_secrets = spec.image_pull_secrets;
        kept.priority_class_name = spec.priority_class_name;
        kept.containers = spec.containers.into_iter().map(slim).collect();
        kept.init_containers = Some(spec.init_containers.into_iter().flatten().map(slim).collect());
    }
}

/// The engine that an object's label names.
pub(super) fn engine_of<K: Resource>(object: &K) -> Option<ObjectRef<DecisionEngine>> {
    let engine = object.labels().get(labels::ENGINE).or_else(|| object.labels().get(labels::VOTER))?;
    Some(ObjectRef::new(engine).within(&object.namespace()?))
}

/// Maps an object to the engines to reconcile. A managed object maps to its owner. Any other maps to the
/// engines whose pods it selects, and to those in its namespace that have `condition`.
pub(super) fn affected_engines<K: Resource>(
    stores: Stores,
    condition: &'static str,
    selects: impl Fn(&K, &Pod) -> bool,
) -> impl Fn(K) -> Vec<ObjectRef<DecisionEngine>> {
    move |object| {
        let Some(namespace) = object.namespace() else { return vec![] };
        let within = |name: &String| ObjectRef::new(name).within(&namespace);
        if let Some(engine) = protection::engine_of(object.meta()) {
            return vec![within(engine)];
        }
        let pods = stores.pods.state_filter(|pod| {
            pod.metadata.namespace.as_deref() == Some(&namespace) && selects(&object, pod)
        });
        let engines = stores.engines.state_filter(|engine| {
            engine.metadata.namespace.as_deref() == Some(&namespace)
                && engine.status.iter().flat_map(|status| &status.conditions).any(|c| c.type_ == condition)
        });
        let selected = pods.iter().filter_map(|pod| pod.labels().get(labels::ENGINE).cloned());
        let names: BTreeSet<String> =
            selected.chain(engines.iter().map(|engine| engine.name_any())).collect();
        names.iter().map(within).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cached_pod_keeps_the_sidecars_image_hook_and_service_account() {
        let account = json!({"name": SERVICE_ACCOUNT, "value": "/a"});
        let hook = json!({"name": DETERMINISTIC, "value": "Node"});
        let container = |name| json!({"name": name, "image": "a:1", "env": [{"name": "OTHER", "value": "b"}, hook, account]});
        let spec = json!({"containers": [container("app")], "initContainers": [container(CONTAINER)]});
        let mut pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        slim(&mut pod);
        let sidecar = json!({"name": CONTAINER, "image": "a:1", "env": [hook, account]});
        assert_eq!(json!(pod.spec), json!({"containers": [{"name": "app"}], "initContainers": [sidecar]}));
    }

    #[test]
    fn a_cached_pod_keeps_what_handovers_need() {
        let mut pod = crate::kubernetes::workloads::fixtures::pod("a", "v1", true);
        let before = pod.spec.clone();
        slim(&mut pod);
        assert_eq!(pod.spec, before);
    }
}
