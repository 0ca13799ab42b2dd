//! Reconcile step 1: gathers the observed state from the API server, the brokers and the agents' heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use decree_crds::{DecisionEngine, labels};
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt};

use super::log_backend;
pub use super::observed::Fetched;
use crate::backend::log;
use crate::controller::api;
use crate::controller::cache::sidecar_configs;
use crate::controller::context::Context;
use crate::kubernetes::{client, evictor, pods};
use crate::model::credentials::Credentials;
use crate::model::{local_api, pulsar, secrets};
use crate::resources::{self, revoked};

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
/// Fails if the API server cannot be read. The brokers' errors are returned in [`Fetched::topics`] instead.
pub async fn fetch(name: &EngineName, context: &Context) -> Result<Option<Fetched>, Error> {
    let api = |what, source| Error::Api { what, engine: name.clone(), source };
    if !context.stores.wait_until_synced().await {
        return Err(Error::Watch);
    }
    let object = engine(name, context).await.map_err(|error| api("the DecisionEngine", error))?;
    let Some(object) = object else { return Ok(None) };
    let cluster = cluster(context).await.map_err(|error| api("the namespace kube-system", error))?;
    let services = services(name, &object, context).await.map_err(|error| api("the Services", error))?;
    let generation = (object.uid().unwrap_or_default(), object.metadata.generation.unwrap_or_default());
    let is_new = context.engine_cache().observe_generation(name, &generation);
    if is_new {
        context.documents.forget(name);
    }
    let SecretAndPods { secret, pods, voters } = secret_and_pods(name, &object, context).await?;
    let acl_error = context.rights.last_error(name);
    let refresh = is_new
        || context.engine_cache().has_credential_error(name)
        || acl_error.as_ref().is_some_and(log::Error::is_credential_error);
    let credentials = credentials(name, &object, refresh, context).await;
    let credentials = credentials.map_err(|error| api("a referenced Secret", error))?;
    let mut fetched = Fetched {
        cluster,
        pods,
        voters,
        secret,
        services,
        credentials,
        refusal: acl_error,
        ..Fetched::empty(object)
    };
    log_backend::observe(name, is_new, &mut fetched, context)
        .await
        .map_err(|error| api(error.what, error.source))?;
    fetched.view = context.heartbeats.view(name, Instant::now());
    fetched.deaf = context.heartbeats.read_error(name, Instant::now());
    fetched.now = Timestamp::now();
    Ok(Some(fetched))
}

struct SecretAndPods {
    secret: Option<Secret>,
    pods: Vec<Arc<Pod>>,
    voters: Vec<Arc<Pod>>,
}

/// Reads the sidecar configuration Secret and the engine's pods. Each decides how current the other must be.
async fn secret_and_pods(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<SecretAndPods, Error> {
    let mut pods = context.stores.pods.state_filter(|pod| belongs_to(pod, labels::ENGINE, name));
    let mut voters = context.stores.voters.state_filter(|pod| belongs_to(pod, labels::VOTER, name));
    let secret =
        context.documents.get(&context.client, name, sidecar_configs::is_needed(&pods), Instant::now());
    let secret =
        secret.await.map_err(|source| Error::Api { what: "the Secret", engine: name.clone(), source })?;
    if needs_complete_pod_list(object, secret.as_ref(), &[pods.as_slice(), &voters].concat()) {
        let failed = |source| Error::Pods(name.clone(), source);
        pods = context.evictor.pods(name).await.map_err(failed)?;
        if object.spec.consensus_group.is_some() {
            voters = context.evictor.voters(name).await.map_err(failed)?;
        }
    }
    voters.retain(|pod| pods::is_voter(pod));
    Ok(SecretAndPods { secret, pods, voters })
}

/// Resolves the Secrets that the spec references. Set `refresh` to bypass the cache.
async fn credentials(
    name: &EngineName,
    object: &DecisionEngine,
    refresh: bool,
    context: &Context,
) -> Result<Credentials, kube::Error> {
    let spec = &object.spec;
    let mut referenced = secrets::names(object);
    referenced.extend(spec.pulsar.iter().flat_map(pulsar::secret_names));
    let api_secret = labels::api_secret(&name.name);
    referenced.insert(api_secret.clone());
    let secrets = context.secrets.get(&context.client, &name.namespace, referenced, refresh).await?;
    let mut credentials = secrets::resolve(object, &secrets);
    if let Some(spec) = &spec.pulsar {
        pulsar::resolve(spec, &secrets, &mut credentials);
    }
    let token = secrets.get(&api_secret).and_then(|data| data.as_ref()?.get(labels::API_TOKEN_KEY));
    local_api::add_token(token.map(Vec::as_slice), &mut credentials.files);
    Ok(credentials)
}

/// Whether the pod list must be complete, so that the watch cache will not do. Peers reject a member whose
/// pod appears to be gone, and a command is skipped only after every pod has reported that it has not applied
/// it.
fn needs_complete_pod_list(object: &DecisionEngine, secret: Option<&Secret>, pods: &[Arc<Pod>]) -> bool {
    let withheld = resources::secret::skips(&object.name_any(), secret).withheld;
    withheld.is_some_and(|withheld| !withheld.released)
        || object.spec.consensus_group.is_some()
            && revoked::CertifiedPods::from_secret(secret).has_missing(pods)
}

/// Reads the engine from the watch cache, or from the API server if the cache is behind our last write.
async fn engine(name: &EngineName, context: &Context) -> Result<Option<DecisionEngine>, kube::Error> {
    let is_current = |version: &str| context.engine_cache().is_current(name, version);
    if let Some(engine) = api::cached(&context.stores.engines, &name.namespace, &name.name, is_current) {
        return Ok(Some(engine));
    }
    let engines = Api::<DecisionEngine>::namespaced(context.client.clone(), &name.namespace);
    engines.get_opt(&name.name).await
}

async fn cluster(context: &Context) -> Result<String, kube::Error> {
    context.cluster.get_or_try_init(|| client::uid(&context.client)).await.cloned()
}

fn belongs_to(pod: &Pod, label: &str, name: &EngineName) -> bool {
    pod.metadata.namespace.as_deref() == Some(&name.namespace) && pod.labels().get(label) == Some(&name.name)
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
    let cached: BTreeSet<String> = services.iter().map(|service| service.name_any()).collect();
    let wanted = object.spec.agents.iter().filter_map(|agent| agent.replicate.as_ref()?.service.as_ref());
    let api = Api::<Service>::namespaced(context.client.clone(), &name.namespace);
    for wanted in wanted.filter(|wanted| !cached.contains(&wanted.name)) {
        services.extend(api.get_opt(&wanted.name).await?.map(Arc::new));
    }
    Ok(services)
}

#[cfg(test)]
mod tests {
    use decree_wire::document::Document;
    use decree_wire::document::skips::{Place, Skips, Withheld};
    use decree_wire::position::{Incarnation, Position};

    use super::*;
    use crate::model::credentials::Data;
    use crate::model::sidecar_config::Log;
    use crate::model::spec::example;

    #[test]
    fn the_pod_list_must_be_complete_while_a_command_is_held() {
        let object = DecisionEngine::new("policy", serde_json::from_str(r#"{"agents": []}"#).unwrap());
        let needs_list = |released: Option<bool>| {
            let place = Place { log: Incarnation("one".into()), position: Position(7) };
            let withheld = released.map(|released| Withheld { place, asked: 1, released, of_itself: false });
            let skips = Skips { withheld, ..Skips::default() };
            let document = crate::model::sidecar_config::render(
                &decree_crds::DecisionEngine::new("e", Default::default()),
                &example(),
                "cluster",
                Log::Topic(None),
            );
            let secret = resources::secret::secret(&example(), &Document { skips, ..document }, &Data::new());
            needs_complete_pod_list(&object, Some(&secret.unwrap()), &[])
        };
        assert!(needs_list(Some(false)) && !needs_list(Some(true)) && !needs_list(None));
    }
}
