//! The credentials with which the sidecar reads the keys of ServiceAccount tokens from the API server. They have a
//! volume of their own, because a pod may turn off `automountServiceAccountToken`.

use decree_crds::engine::agents::Agent;
use decree_crds::engine::authorize::Authorize;
use decree_wire::pod::env::SERVICE_ACCOUNT;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

const VOLUME: &str = "decree-service-account";
const DIRECTORY: &str = "/var/run/secrets/decree-service-account";

pub(crate) fn is_needed(agent: &Agent) -> bool {
    agent.replicate.iter().flat_map(|replicate| &replicate.authorize).any(Authorize::uses_service_accounts)
}

pub(crate) fn is_injected(pod: &Pod) -> bool {
    // Cached pods have no volumes.
    let containers = pod.spec.iter().flat_map(|spec| &spec.init_containers).flatten();
    containers.flat_map(|container| &container.env).flatten().any(|variable| variable.name == SERVICE_ACCOUNT)
}

pub(super) fn volume() -> Value {
    json!({"name": VOLUME, "projected": {"sources": [
        {"serviceAccountToken": {"path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
    ]}})
}

pub(super) fn mount() -> Value {
    json!({"name": VOLUME, "mountPath": DIRECTORY, "readOnly": true})
}

pub(super) fn variable() -> Value {
    json!({"name": SERVICE_ACCOUNT, "value": DIRECTORY})
}
