//! The observed state of an engine's `ConsensusGroup`: its binding, its genesis and its leader.

use std::sync::Arc;

use decree_crds::group::status::ConsensusGroupStatus;
use decree_crds::{ConsensusGroup, ConsensusGroupSpec};
use decree_wire::document::group::Group;
use decree_wire::document::skips::SkipRecord;
use decree_wire::group::Genesis;
use decree_wire::member::Scanned;
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::runtime::reflector::ObjectRef;

use crate::backend::log::Scan;
use crate::backend::raft::client::Agent;
use crate::backend::raft::genesis;
use crate::backend::raft::name::GroupName;
use crate::backend::raft::pod;
use crate::controller::context::Context;
use crate::pki::{secret, webhook};
use crate::resources;

/// An engine's view of its group.
#[derive(Clone, Debug, Default)]
pub struct GroupView {
    /// The `ConsensusGroup`, if it exists.
    pub object: Option<Arc<ConsensusGroup>>,
    /// The group's genesis, once it has been chosen.
    pub decided: Option<Genesis>,
    /// The genesis, once the group has a member. Until then it can still change.
    pub begun: Option<Genesis>,
    /// The current leader.
    pub leader: Option<Agent>,
    /// The result so far of scanning the log for its first settings entry.
    pub first: Option<Scan>,
    /// The address at which sidecars request their certificates.
    pub issuer: String,
    /// The PEM CA bundle for peer certificates, once a CA exists.
    pub authorities: Option<String>,
    /// The skips that the members have stored beside the log.
    pub skips: SkipRecord,
}

impl GroupView {
    /// Renders the group section of the sidecar configuration.
    pub fn document(&self, name: &str) -> Group {
        let empty = ConsensusGroupSpec::default();
        let spec = self.object.as_ref().map_or(&empty, |object| &object.spec);
        resources::group::group(name, spec, self.begun.clone(), &self.issuer, self.authorities.clone())
    }
}

/// Collects the state of the named group from the watch and reconcile caches.
pub(crate) fn group_view(
    engine: &EngineName,
    group: &str,
    pods: &[Arc<Pod>],
    context: &Context,
) -> GroupView {
    let object = context.stores.groups.get(&ObjectRef::new(group).within(&engine.namespace));
    let empty = ConsensusGroupStatus::default();
    let status = object.as_ref().and_then(|object| object.status.as_ref()).unwrap_or(&empty);
    let genesis = status.genesis.as_ref().and_then(|genesis| genesis::from_status(genesis).ok());
    let has_current_members =
        |started: &Genesis| status.members_of.as_ref().is_none_or(|epoch| *epoch == started.incarnation.0);
    let started =
        genesis.clone().filter(|started| !status.members.is_empty() && has_current_members(started));
    let is_leader = |pod: &&Arc<Pod>| Some(pod.name_any()) == status.leader;
    let leader = pods.iter().find(is_leader).and_then(|pod| pod::agent(pod, &engine.name));
    let first = started
        .as_ref()
        .and_then(|started| context.engine_cache().first_settings_scan(engine, &started.incarnation.0));
    GroupView {
        decided: genesis,
        begun: started,
        leader,
        first,
        issuer: context.certs.address(),
        authorities: None,
        skips: context
            .group_cache()
            .skips(&GroupName { namespace: engine.namespace.clone(), name: group.into() }),
        object,
    }
}

/// PEM CA bundles. Each is `None` until its CA exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CaBundles {
    /// Verifies the operator's endpoint at which sidecars request certificates.
    pub issuer: Option<String>,
    /// Verifies the peer certificates that the operator issues to sidecars.
    pub peers: Option<String>,
}

/// Reads the CA bundles from their Secrets.
///
/// # Errors
/// Fails if a Secret cannot be read.
pub(crate) async fn ca_bundles(context: &Context) -> Result<CaBundles, kube::Error> {
    let webhook::Config { operator_namespace, webhook_secret, peers_secret, .. } = &context.certs;
    let names = [webhook_secret.clone(), peers_secret.clone()].into();
    let secrets = context.secrets.get(&context.client, operator_namespace, names, false).await?;
    let trusted = |name: &String| {
        let data = secrets.get(name).cloned().flatten().unwrap_or_default();
        let data = data.into_iter().map(|(key, bytes)| (key, k8s_openapi::ByteString(bytes))).collect();
        secret::read(&Secret { data: Some(data), ..Secret::default() }).map(|material| material.ca_bundle())
    };
    Ok(CaBundles { issuer: trusted(webhook_secret), peers: trusted(peers_secret) })
}

/// Converts a member's scan response to the type that all backends share.
pub(crate) fn scan(scanned: Scanned) -> Scan {
    match scanned {
        Scanned::Settings { position, settings } => Scan::Settings { position: position.0, settings },
        Scanned::Unreadable { why: error } => Scan::Unreadable(error),
        Scanned::Nothing { next } => Scan::None { next: next.0 },
        Scanned::Unfinished { next, end } => Scan::Unfinished { next: next.0, end: end.0 },
    }
}
