//! The labels and annotations that injection sets on a pod.

use std::collections::BTreeMap;

use decree_crds::labels;
use decree_wire::pod::{CONTAINER, port};
use decree_wire::probe::Restart;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::injection::Injection;
use super::liveness::LivenessMode;
use super::pinned::Pinned;
use super::volumes;

/// The value of the `decree.dev/status` annotation, which records what was injected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The operator's version.
    pub operator: String,
    /// The engine's name.
    pub engine: String,
    /// The agent class.
    pub class: String,
    /// The name of the application's container.
    pub application: String,
    /// The name of the injected container.
    pub container: String,
    /// The sidecar's image.
    pub image: String,
    /// The names of the injected volumes.
    pub volumes: Vec<String>,
    /// The kind of restart that clears the application's state.
    #[serde(default)]
    pub restart: Restart,
    /// The reason the whole pod must be replaced, or `None` if a container restart is enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub because: Option<String>,
    /// Spec values that are fixed until the pod is recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned: Option<Pinned>,
    /// The PersistentVolumeClaim for the sidecar's state, or `None` if the state is deleted with the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
}

impl Status {
    fn new(injection: &Injection) -> Self {
        let Injection {
            engine,
            class,
            version: _,
            application,
            replicated: _,
            names_proxy_port: _,
            member,
            grace: _,
            linger: _,
            guard: liveness,
            pinned,
            claim,
            state_limit: _,
            sidecar,
            snapshot_volume: _,
        } = injection;
        let volumes = volumes::of_pod(engine, *member, sidecar.volume.as_deref());
        Self {
            operator: env!("CARGO_PKG_VERSION").to_owned(),
            engine: engine.clone(),
            class: class.clone(),
            application: application.clone(),
            container: CONTAINER.to_owned(),
            image: sidecar.image.clone(),
            volumes: volumes.into_iter().map(|volume| volume.name).collect(),
            restart: liveness.restart(),
            because: match liveness {
                LivenessMode::Sidecar { .. } => None,
                LivenessMode::User { because } => Some(because.clone()),
            },
            pinned: Some(pinned.clone()),
            claim: claim.clone(),
        }
    }

    /// Serializes the annotation value.
    pub fn text(&self) -> String {
        serde_json::to_string(self).expect("the injection status always serializes to JSON")
    }

    /// Parses the pod's annotation. Returns `None` if it is missing or invalid.
    pub fn of(pod: &Pod) -> Option<Self> {
        serde_json::from_str(pod.annotations().get(labels::STATUS)?).ok()
    }
}

/// The labels to set.
pub fn labels(pod: &Pod, injection: &Injection) -> BTreeMap<String, String> {
    let mut set = BTreeMap::new();
    if !pod.labels().contains_key(labels::CLASS) {
        set.insert(labels::CLASS.to_owned(), injection.class.clone());
    }
    set
}

/// The annotations to set.
pub fn annotations(pod: &Pod, injection: &Injection) -> BTreeMap<String, String> {
    let status = Status::new(injection).text();
    let present = pod.annotations();
    // The cluster autoscaler never removes a node whose pods have local volumes that are not listed here.
    let local = with_entries(present.get(labels::SAFE_TO_EVICT), &volumes::LOCAL);
    let mut set =
        BTreeMap::from([(labels::STATUS.to_owned(), status), (labels::SAFE_TO_EVICT.to_owned(), local)]);
    if injection.member {
        // Keep the peer port out of the mesh. It has its own mutual TLS, which a mesh proxy would reject, and
        // the operator is not in the mesh.
        let peers = port::PEERS.to_string();
        set.extend(
            labels::MESH_EXCLUDES.map(|key| (key.to_owned(), with_entries(present.get(key), &[&peers]))),
        );
    }
    if let Some(port) = injection.replicated {
        // Inbound traffic now arrives at the sidecar's port, so it needs the application port's mesh
        // settings.
        let proxy_port = port::REPLICATE.to_string();
        for key in labels::MESH_INBOUND {
            let list = set.get(key).or(present.get(key));
            if entries(list).any(|entry| includes_port(entry, port)) {
                let list = with_entries(list, &[&proxy_port]);
                set.insert(key.to_owned(), list);
            }
        }
    }
    if !present.contains_key(labels::DEFAULT_CONTAINER) {
        set.insert(labels::DEFAULT_CONTAINER.to_owned(), injection.application.clone());
    }
    set
}

/// The entries of a comma-separated list.
fn entries(list: Option<&String>) -> impl Iterator<Item = &str> {
    let names = list.map(String::as_str).unwrap_or_default().split(',');
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// Whether `entry`, a port or port range, includes `port`.
fn includes_port(entry: &str, port: i32) -> bool {
    let (from, to) = entry.split_once('-').unwrap_or((entry, entry));
    let bounds = (from.trim().parse::<i32>(), to.trim().parse::<i32>());
    matches!(bounds, (Ok(from), Ok(to)) if (from..=to).contains(&port))
}

/// Appends the missing entries of `added` to a comma-separated list.
fn with_entries(present: Option<&String>, added: &[&str]) -> String {
    let mut names: Vec<_> = entries(present).collect();
    for entry in added {
        if !names.contains(entry) {
            names.push(entry);
        }
    }
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_list_entries_are_kept_and_not_duplicated() {
        assert_eq!(with_entries(None, &volumes::LOCAL), "decree-state,decree-run,decree-identity");
        let present = "cache, decree-run".to_owned();
        assert_eq!(
            with_entries(Some(&present), &volumes::LOCAL),
            "cache,decree-run,decree-state,decree-identity"
        );
    }
}
