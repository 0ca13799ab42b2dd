//! Recognizes pods in an Istio mesh by their labels, and checks what handovers need there.

use decree_wire::pod::port::REPLICATE;

use super::class::Class;
use super::policy::Pods;
use super::scope::Scope;
use crate::manifest::Object;
use crate::manifest::workload::{is_service_of, items};
use crate::render::finding::Finding;

/// In ambient mode, a NetworkPolicy sees this port for all traffic between pods of the mesh.
pub(super) const TUNNEL_PORT: i64 = 15008;

const MODE: &str = "istio.io/dataplane-mode";
const REVISION: &str = "istio.io/rev";

pub(super) fn is_ambient(pods: &Pods) -> bool {
    pods.labels[MODE].as_str().or(pods.namespace_labels[MODE].as_str()) == Some("ambient")
}

fn has_proxy(pods: &Pods) -> bool {
    let namespace = &pods.namespace_labels;
    let of_namespace = namespace["istio-injection"].as_str();
    let of_pod = pods.labels["sidecar.istio.io/inject"].as_str();
    if of_namespace == Some("disabled") || of_pod == Some("false") {
        return false;
    }
    let has_revision = namespace[REVISION].is_string() || pods.labels[REVISION].is_string();
    of_namespace == Some("enabled") || of_pod == Some("true") || has_revision
}

/// During a handover, old pods forward to a pod's address. Istio's proxy sends that as plain text, unless a headless
/// Service lists the address.
pub(super) fn check(scope: &Scope<'_>, class: &Class<'_>, pods: &Pods) -> Option<Finding> {
    let forwards = class.agent.replicate.is_some() && class.agent.hands_over();
    if !forwards || !has_proxy(pods) || scope.objects.iter().any(|object| lists_addresses(object, pods)) {
        return None;
    }
    Some(Finding::warning(
        "MeshBlocksForwarding",
        format!(
            "Class {} runs with Istio's proxy. Under STRICT mutual TLS, requests to old pods fail during a handover.",
            class.agent.class
        ),
        "Add the headless Service in docs/reference/platforms.md#handovers-with-istio, or accept this if port 7072 \
         permits plain text.",
    ))
}

fn lists_addresses(service: &Object, pods: &Pods) -> bool {
    let spec = &service.value["spec"];
    is_service_of(service, &pods.labels)
        && spec["clusterIP"] == "None"
        && spec["publishNotReadyAddresses"] == true
        && items(&spec["ports"])
            .iter()
            .any(|entry| entry["port"] == REPLICATE && entry["appProtocol"] == "tcp")
}
