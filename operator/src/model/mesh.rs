//! Detects a service mesh that keeps a pod from restoring its snapshot volume.
//!
//! `decree-restore` waits for the sidecar, which needs the network. If the mesh already redirects traffic to a proxy
//! that starts only after all init containers, the pod never starts.

use decree_wire::pod::RESTORE_CONTAINER;
use k8s_openapi::api::core::v1::Pod;

/// The containers of mesh proxies.
pub(crate) const PROXIES: [&str; 2] = ["istio-proxy", "linkerd-proxy"];
/// The init containers that set up the redirection. Without one, a CNI plugin does so before any container starts.
const REDIRECTORS: [&str; 2] = ["istio-init", "linkerd-init"];

/// The proxy with which `decree-restore` deadlocks in an injected pod, if any.
pub fn blocks_restore(pod: &Pod) -> Option<&str> {
    let init = pod.spec.as_ref()?.init_containers.as_ref()?;
    blocks_init_container(pod, init.iter().position(|container| container.name == RESTORE_CONTAINER)?)
}

/// The proxy whose late start leaves an init container at `index` without a network, if any.
pub(crate) fn blocks_init_container(pod: &Pod, index: usize) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    let mut later = spec.init_containers.iter().flatten().skip(index);
    if later.any(|container| REDIRECTORS.contains(&container.name.as_str())) {
        return None;
    }
    spec.containers.iter().map(|container| container.name.as_str()).find(|name| PROXIES.contains(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_restore_is_blocked_if_traffic_is_redirected_before_the_proxy_starts() {
        for (init, regular, expected) in [
            ("istio-validation decree decree-restore", "app istio-proxy", Some("istio-proxy")),
            ("decree decree-restore", "linkerd-proxy app", Some("linkerd-proxy")),
            ("linkerd-init decree decree-restore", "linkerd-proxy app", Some("linkerd-proxy")),
            ("decree decree-restore istio-init", "app istio-proxy", None),
            ("istio-validation istio-proxy decree decree-restore", "app", None),
            ("istio-validation decree", "app istio-proxy", None),
        ] {
            let named = |names: &str| names.split(' ').map(|name| json!({"name": name})).collect::<Vec<_>>();
            let pod = json!({"spec": {"initContainers": named(init), "containers": named(regular)}});
            let pod: Pod = serde_json::from_value(pod).unwrap();
            assert_eq!(blocks_restore(&pod), expected, "{init}");
        }
    }
}
