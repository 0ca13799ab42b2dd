//! The connection to the Kubernetes API, and lookups of Decree's objects.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use decree_crds::{ConsensusGroup, DecisionEngine};
use decree_tls::ProxyConnector;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, Resource, ResourceExt};
use tokio::time::timeout;

use crate::util::object_name::name;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The options that select a cluster and a namespace, as in kubectl.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// The namespace [default: that of the context]
    #[arg(short, long, global = true, value_parser = name)]
    namespace: Option<String>,
    /// The kubeconfig context
    #[arg(long, global = true)]
    context: Option<String>,
    /// The kubeconfig file [default: $KUBECONFIG or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Target {
    /// Whether any of the options was given.
    pub(crate) fn is_set(&self) -> bool {
        self.namespace.is_some() || self.context.is_some() || self.kubeconfig.is_some()
    }

    /// The value of `--namespace`.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }
}

pub(crate) struct Cluster {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// Whether `--namespace` was given.
    pub(crate) is_scoped: bool,
    pub(crate) server: String,
}

impl Cluster {
    pub(crate) async fn connect(target: &Target) -> Result<Self> {
        let config = load(target).await.context("cannot load the kubeconfig")?;
        let namespace = target.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let server = config.cluster_url.to_string();
        Ok(Self {
            client: Client::try_from(config)?,
            namespace,
            is_scoped: target.namespace.is_some(),
            server,
        })
    }

    pub(crate) fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
        &self,
        namespace: &str,
    ) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Awaits a request with a timeout.
    pub(crate) async fn call<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T> {
        let server = &self.server;
        match timeout(REQUEST_TIMEOUT, Box::pin(request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(kube::Error::Api(status))) => {
                Err(Refusal { code: status.code, message: status.message }.into())
            }
            Ok(Err(kube::Error::UpgradeConnection(error))) => {
                bail!("the port forward was refused ({error}). It needs get and create on pods/portforward.")
            }
            Ok(Err(error)) => {
                bail!("cannot reach the Kubernetes API at {server}: {}", anyhow!(error).root_cause())
            }
            Err(_) => bail!("the Kubernetes API at {server} did not respond within {REQUEST_TIMEOUT:?}"),
        }
    }

    pub(crate) async fn engine(&self, name: &str) -> Result<DecisionEngine> {
        self.engine_in(&self.namespace, name).await
    }

    pub(crate) async fn engine_in(&self, namespace: &str, name: &str) -> Result<DecisionEngine> {
        match self.call(self.api(namespace).get(name)).await {
            // Also the response if the CRD is not installed.
            Err(error) if refusal_code(&error) == Some(404) => {
                bail!("there is no engine {name} in namespace {namespace}. `decree check` lists all engines.")
            }
            engine => engine,
        }
    }

    /// The engine's group. `None` on the other backends, and if the group does not exist.
    pub(crate) async fn group(&self, engine: &DecisionEngine) -> Result<Option<ConsensusGroup>> {
        let Some(group) = &engine.spec.consensus_group else { return Ok(None) };
        self.call(self.api(&engine.namespace().unwrap_or_default()).get_opt(&group.name)).await
    }
}

async fn load(target: &Target) -> Result<Config> {
    let options = KubeConfigOptions { context: target.context.clone(), ..KubeConfigOptions::default() };
    let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let kubeconfig = match &target.kubeconfig {
        Some(path) => Kubeconfig::read_from(path),
        None if is_in_pod && target.context.is_none() => return Ok(Config::infer().await?),
        None => Kubeconfig::read(),
    };
    // These errors already include their causes.
    let kubeconfig = kubeconfig.map_err(|error| anyhow!("{error}"))?;
    let explicit_proxy = proxy_of_context(&kubeconfig, target.context.as_ref());
    let mut config =
        Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(|error| anyhow!("{error}"))?;
    // kube compares `NO_PROXY` with the proxy's host instead of the server's.
    let proxy = explicit_proxy.or_else(|| ProxyConnector::from_env().proxy_for(&config.cluster_url));
    config.proxy_url = proxy.map(|url| url.parse()).transpose().context("the proxy's URL is invalid")?;
    Ok(config)
}

fn proxy_of_context(kubeconfig: &Kubeconfig, context: Option<&String>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_ref())?;
    let context = kubeconfig.contexts.iter().find(|named| named.name == *name)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}

/// An error response of the API server.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) code: u16,
    pub(crate) message: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.message.trim())
    }
}

impl std::error::Error for Refusal {}

/// The status code, if `error` is a response of the API server.
pub(crate) fn refusal_code(error: &anyhow::Error) -> Option<u16> {
    error.downcast_ref::<Refusal>().map(|refusal| refusal.code)
}

pub(crate) fn engine_conditions(engine: &DecisionEngine) -> &[Condition] {
    engine.status.as_ref().map_or(&[], |status| &status.conditions)
}

pub(crate) fn group_conditions(group: &ConsensusGroup) -> &[Condition] {
    group.status.as_ref().map_or(&[], |status| &status.conditions)
}

/// The message of the condition, if it is true.
pub(crate) fn message<'a>(conditions: &'a [Condition], type_: &str) -> Option<&'a str> {
    let found = conditions.iter().find(|condition| condition.type_ == type_ && condition.status == "True");
    found.map(|condition| condition.message.as_str())
}

pub(crate) fn incarnation(group: &ConsensusGroup) -> Option<&str> {
    Some(&group.status.as_ref()?.genesis.as_ref()?.incarnation)
}

/// The message in which the operator asks for approval. There is none while it can recover without loss.
pub(crate) fn recovery_offer(group: &ConsensusGroup) -> Option<&str> {
    let offer = group.status.as_ref()?.recovery_offer.as_ref()?;
    // A new genesis is written before the rest of the status.
    if incarnation(group)? != offer.incarnation {
        return None;
    }
    message(group_conditions(group), &offer.condition)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_offered(message: &str, field: &Value) -> bool {
        let condition = json!({
            "type": "QuorumLost", "status": "True", "reason": "QuorumLost", "message": message,
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        });
        let status =
            json!({"genesis": {"incarnation": "two"}, "conditions": [condition], "recoveryOffer": field});
        let group = serde_json::from_value(json!({"metadata": {}, "spec": {}, "status": status})).unwrap();
        recovery_offer(&group) == Some(message)
    }

    #[test]
    fn a_recovery_offer_is_read_from_its_field() {
        assert!(is_offered("Reworded.", &json!({"incarnation": "two", "condition": "QuorumLost"})));
        assert!(!is_offered("Reworded.", &json!({"incarnation": "one", "condition": "QuorumLost"})));
        assert!(!is_offered("decree.dev/recover=two --overwrite", &Value::Null));
    }
}
