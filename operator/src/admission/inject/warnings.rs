//! Admission warnings: those that the injector adds, and the one that the API server would add to its patch.

use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::container::sidecar_index;
use super::injection::Injection;
use super::ports;
use crate::model::mesh;

/// Warns if the application's probes show that its port expects TLS.
pub(crate) fn tls(pod: &Pod, injection: &Injection) -> Option<String> {
    let application = application(pod, injection)?;
    let port = injection.pinned.port;
    let is_application_port = |target: &IntOrString| match target {
        IntOrString::Int(number) => *number == port,
        IntOrString::String(name) => (application.ports.iter().flatten())
            .any(|entry| entry.container_port == port && entry.name.as_ref() == Some(name)),
    };
    let probes = [&application.liveness_probe, &application.readiness_probe, &application.startup_probe];
    let mut requests = probes.into_iter().filter_map(|probe| probe.as_ref()?.http_get.as_ref());
    requests.any(|get| get.scheme.as_deref() == Some("HTTPS") && is_application_port(&get.port)).then(|| {
        format!(
            "container {} serves TLS on port {port}, but Decree's sidecar speaks only plain HTTP to it; also serve \
             plain HTTP on localhost, and set agents[].app.port to that port",
            application.name
        )
    })
}

/// Warns if a mesh would keep the pod in `decree-restore`. There is no `injection` when the webhook is reinvoked, which
/// is usually the first time that it sees the mesh's proxy.
pub(crate) fn restore_deadlock(pod: &Pod, injection: Option<&Injection>) -> Option<String> {
    let proxy = if injection.is_some_and(|injection| injection.snapshot_volume.is_some()) {
        mesh::blocks_init_container(pod, sidecar_index(pod))?
    } else {
        mesh::blocks_restore(pod)?
    };
    Some(format!(
        "init container decree-restore may never finish: the mesh redirects the pod's traffic to {proxy}, which \
         starts only afterward; run {proxy} as a native sidecar"
    ))
}

/// Whether a user would see the API server's warning that both the application and the sidecar declare the proxy's
/// port. The warning goes to the pod's creator, so nobody sees it if that is a controller.
pub(crate) fn shows_duplicate_port(pod: &Pod, injection: &Injection) -> bool {
    let is_standalone =
        pod.metadata.owner_references.iter().flatten().all(|owner| owner.controller != Some(true));
    if !is_standalone {
        return false;
    }
    let redirected = application(pod, injection).zip(injection.replicated);
    redirected.is_some_and(|(application, port)| ports::redirected(application, port).next().is_some())
}

fn application<'a>(pod: &'a Pod, injection: &Injection) -> Option<&'a Container> {
    pod.spec.as_ref()?.containers.iter().find(|container| container.name == injection.application)
}
