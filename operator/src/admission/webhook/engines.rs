//! Looks up a namespace's engines for the webhook, from the operator's cache or the API server.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_crds::DecisionEngine;
use decree_wire::pod::port;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client, ResourceExt};
use tokio::time::timeout;

/// Timeout for the cache to sync, and for one API request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for listing a namespace's Services and NetworkPolicies.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval for polling the cache's readiness. kube wakes only the most recent of several waiters.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A failure to look up engines.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cache has not synced yet, because the operator has just started.
    #[error("the operator has not loaded the DecisionEngines yet; retry shortly")]
    NotListed,
    /// The API request failed or timed out.
    #[error("cannot get the DecisionEngine from the API server")]
    Unreachable(#[source] Option<kube::Error>),
}

/// A source of engines.
#[async_trait]
pub trait Engines: Send + Sync {
    /// The engines in `namespace`. The result must include `wanted` if it exists, even if it was only just
    /// created. Other engines may be slightly stale. Must return within seconds.
    async fn of_namespace(&self, namespace: &str, wanted: &str) -> Result<Vec<Arc<DecisionEngine>>, Error>;

    /// Whether a Service or NetworkPolicy in `namespace` may refer to the port name `decree-http`. Must return within
    /// seconds, and with `true` if it cannot tell.
    async fn uses_proxy_port_name(&self, _namespace: &str) -> bool {
        true
    }
}

/// Reads the operator's cache, and falls back to the API server on a miss.
#[derive(Clone)]
pub struct Cached {
    store: Store<DecisionEngine>,
    client: Client,
}

impl Cached {
    /// The caller keeps `store` up to date.
    pub fn new(store: Store<DecisionEngine>, client: Client) -> Self {
        Self { store, client }
    }

    /// Waits for the cache to sync. Returns false if its writer was dropped.
    async fn wait_for_sync(&self) -> bool {
        loop {
            if let Ok(ready) = timeout(SYNC_POLL_INTERVAL, self.store.wait_until_ready()).await {
                return ready.is_ok();
            }
        }
    }

    async fn fetch_engine(&self, namespace: &str, name: &str) -> Result<Option<DecisionEngine>, Error> {
        let api: Api<DecisionEngine> = Api::namespaced(self.client.clone(), namespace);
        let result = timeout(LOOKUP_TIMEOUT, api.get_opt(name)).await;
        result.map_err(|_| Error::Unreachable(None))?.map_err(|error| Error::Unreachable(Some(error)))
    }
}

#[async_trait]
impl Engines for Cached {
    async fn of_namespace(&self, namespace: &str, wanted: &str) -> Result<Vec<Arc<DecisionEngine>>, Error> {
        if !timeout(LOOKUP_TIMEOUT, self.wait_for_sync()).await.unwrap_or(false) {
            return Err(Error::NotListed);
        }
        let mut engines = self.store.state_filter(|engine| engine.namespace().as_deref() == Some(namespace));
        // An engine and its workload are often applied together, faster than the watch delivers the engine.
        // Refusing the pod would delay it by its controller's backoff.
        let cached = self.store.get(&ObjectRef::new(wanted).within(namespace)).is_some();
        if !cached && !wanted.is_empty() {
            engines.extend(self.fetch_engine(namespace, wanted).await?.map(Arc::new));
        }
        Ok(engines)
    }

    async fn uses_proxy_port_name(&self, namespace: &str) -> bool {
        let services = Api::<Service>::namespaced(self.client.clone(), namespace);
        let policies = Api::<NetworkPolicy>::namespaced(self.client.clone(), namespace);
        let all = ListParams::default();
        let lists = futures::future::try_join(services.list(&all), policies.list(&all));
        let Ok(Ok((services, policies))) = timeout(LIST_TIMEOUT, Box::pin(lists)).await else { return true };
        let targets = services.into_iter().filter_map(|service| service.spec?.ports).flatten();
        let allowed = policies.into_iter().filter_map(|policy| policy.spec).flat_map(|spec| {
            let ingress = spec.ingress.into_iter().flatten().filter_map(|rule| rule.ports);
            ingress.chain(spec.egress.into_iter().flatten().filter_map(|rule| rule.ports)).flatten()
        });
        let name = Some(IntOrString::String(port::REPLICATE_NAME.into()));
        targets.map(|port| port.target_port).chain(allowed.map(|port| port.port)).any(|port| port == name)
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::{reflector, watcher};

    use super::*;

    fn cached() -> (Cached, reflector::store::Writer<DecisionEngine>) {
        let (store, writer) = reflector::store();
        // Nothing listens on this port, so API requests fail immediately.
        let unreachable = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        (Cached::new(store, Client::try_from(unreachable).unwrap()), writer)
    }

    fn fill_cache(writer: &mut reflector::store::Writer<DecisionEngine>, engines: &[(&str, &str)]) {
        writer.apply_watcher_event(&watcher::Event::Init);
        for (namespace, name) in engines {
            let engine = serde_json::json!({
                "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
                "metadata": {"name": name, "namespace": namespace},
                "spec": {"kafka": {"bootstrapServers": ["k:9092"]}, "agents": []}
            });
            writer.apply_watcher_event(&watcher::Event::InitApply(serde_json::from_value(engine).unwrap()));
        }
        writer.apply_watcher_event(&watcher::Event::InitDone);
    }

    #[tokio::test(start_paused = true)]
    async fn every_concurrent_lookup_completes_once_the_cache_has_synced() {
        let (cached, mut writer) = cached();
        // Each lookup runs in a separate task, so that the waiters have different wakers.
        let (polled, mut first_polls) = tokio::sync::mpsc::unbounded_channel();
        let lookups: Vec<_> = (0..5)
            .map(|_| {
                let cached = cached.clone();
                let polled = polled.clone();
                tokio::spawn(async move {
                    let mut lookup = cached.of_namespace("shop", "policy");
                    assert!(futures::poll!(&mut lookup).is_pending());
                    polled.send(()).unwrap();
                    lookup.await.map(|found| found.len())
                })
            })
            .collect();
        for _ in &lookups {
            timeout(LOOKUP_TIMEOUT, first_polls.recv()).await.unwrap();
        }
        fill_cache(&mut writer, &[("shop", "policy"), ("elsewhere", "policy")]);
        for lookup in lookups {
            assert_eq!(lookup.await.unwrap().unwrap(), 1);
        }
    }

    #[tokio::test]
    async fn a_cache_miss_falls_back_to_the_api_server() {
        let (cached, mut writer) = cached();
        fill_cache(&mut writer, &[]);
        let result = cached.of_namespace("shop", "policy").await;
        assert!(matches!(result, Err(Error::Unreachable(_))), "{result:?}");
    }
}
