//! Checks that Istio's ambient mode lets the operator reach the dedicated voters. That mode ignores the annotations
//! that exclude Raft's port from a mesh.

use decree_crds::labels;
use decree_wire::pod::port::PEERS;
use kube::ResourceExt;
use serde_json::Value;

use super::connections::{self, UNVERIFIED};
use super::mesh;
use super::scope::Scope;
use crate::manifest::workload::{selects, text};
use crate::render::finding::Finding;

/// The modes that accept a connection from outside the mesh.
const OPEN_MODES: [&str; 2] = ["DISABLE", "PERMISSIVE"];

/// Only a warning, because the operator may be in the mesh.
pub(super) fn check(scope: &Scope<'_>) -> Option<Finding> {
    let voters = connections::voters(scope);
    if !mesh::is_ambient(&voters) {
        return None;
    }
    let policies = scope.objects.iter().filter(|object| object.kind() == "PeerAuthentication");
    let mut is_strict = false;
    for spec in policies.map(|policy| &policy.value["spec"]) {
        let applies = selects(&spec["selector"], &voters.labels);
        let mode = text(&spec["mtls"]["mode"]);
        let port_mode = peer_port_mode(spec);
        // A policy with a selector overrides the namespace's.
        if applies && spec["selector"].is_object() && OPEN_MODES.contains(&port_mode.unwrap_or(mode)) {
            return None;
        }
        // An exception for other pods suggests that the whole mesh is strict.
        is_strict |= port_mode.is_some() || (applies && mode == "STRICT");
    }
    is_strict.then(|| {
        Finding::warning(
            UNVERIFIED,
            format!(
                "No PeerAuthentication exempts the voters' port {PEERS} from STRICT mutual TLS. Unless the operator \
                 is in the mesh, it cannot reach them."
            ),
            format!(
                "Add one that selects the label {}={}, as in docs/how-to/raft.md#service-meshes.",
                labels::VOTER,
                scope.engine.name_any()
            ),
        )
    })
}

fn peer_port_mode(spec: &Value) -> Option<&str> {
    spec["portLevelMtls"][PEERS.to_string()]["mode"].as_str()
}
