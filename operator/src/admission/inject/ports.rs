//! Redirects the application's named ports and host ports to the sidecar, while its probes and hooks keep
//! targeting the application.

use k8s_openapi::api::core::v1::{Container, ContainerPort, HTTPGetAction, TCPSocketAction};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// The container port entries to redirect to the sidecar: TCP entries for `port` that have a name (used by
/// Services and policies) or a `hostPort`. Other entries do not affect routing.
pub fn redirected(application: &Container, port: i32) -> impl Iterator<Item = (usize, &ContainerPort)> {
    let ports = application.ports.iter().flatten().enumerate();
    ports.filter(move |(_, entry)| {
        entry.container_port == port
            && matches!(entry.protocol.as_deref(), None | Some("TCP"))
            && (entry.name.is_some() || entry.host_port.is_some_and(|port| port != 0))
    })
}

/// JSON paths, relative to the container, of probes and hooks that refer to a redirected port by name. Each
/// must be rewritten to the port number.
pub fn references(application: &Container, port: i32) -> Vec<Vec<&'static str>> {
    let mut collector = ReferenceCollector { application, port, paths: Vec::new() };
    let probes = [
        ("livenessProbe", &application.liveness_probe),
        ("readinessProbe", &application.readiness_probe),
        ("startupProbe", &application.startup_probe),
    ];
    for (key, probe) in probes {
        let Some(probe) = probe else { continue };
        collector.visit(&[key], probe.http_get.as_ref(), probe.tcp_socket.as_ref());
    }
    let hooks = application.lifecycle.as_ref();
    let hooks = [
        ("postStart", hooks.and_then(|hooks| hooks.post_start.as_ref())),
        ("preStop", hooks.and_then(|hooks| hooks.pre_stop.as_ref())),
    ];
    for (key, hook) in hooks {
        let Some(hook) = hook else { continue };
        collector.visit(&["lifecycle", key], hook.http_get.as_ref(), hook.tcp_socket.as_ref());
    }
    collector.paths
}

struct ReferenceCollector<'a> {
    application: &'a Container,
    port: i32,
    paths: Vec<Vec<&'static str>>,
}

impl ReferenceCollector<'_> {
    fn visit(&mut self, at: &[&'static str], get: Option<&HTTPGetAction>, socket: Option<&TCPSocketAction>) {
        if get.is_some_and(|get| self.is_redirected(&get.port)) {
            self.paths.push([at, &["httpGet", "port"]].concat());
        }
        if socket.is_some_and(|socket| self.is_redirected(&socket.port)) {
            self.paths.push([at, &["tcpSocket", "port"]].concat());
        }
    }

    fn is_redirected(&self, reference: &IntOrString) -> bool {
        let IntOrString::String(name) = reference else { return false };
        redirected(self.application, self.port).any(|(_, entry)| entry.name.as_ref() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn application() -> Container {
        serde_json::from_value(json!({
            "name": "app",
            "ports": [
                {"name": "http", "containerPort": 8181},
                {"name": "dns", "containerPort": 8181, "protocol": "UDP"},
                {"name": "metrics", "containerPort": 9090},
                {"containerPort": 8181},
                {"containerPort": 8181, "hostPort": 80, "protocol": "TCP"}
            ],
            "readinessProbe": {"httpGet": {"port": "http"}},
            "startupProbe": {"tcpSocket": {"port": "metrics"}},
            "livenessProbe": {"httpGet": {"port": 8181}},
            "lifecycle": {
                "postStart": {"httpGet": {"port": "http"}},
                "preStop": {"tcpSocket": {"port": "http"}}
            }
        }))
        .unwrap()
    }

    #[test]
    fn only_named_or_host_tcp_ports_of_the_application_are_redirected() {
        let indices: Vec<_> = redirected(&application(), 8181).map(|(index, _)| index).collect();
        assert_eq!(indices, [0, 4]);
    }

    #[test]
    fn only_references_to_redirected_ports_by_name_are_rewritten() {
        assert_eq!(
            references(&application(), 8181),
            [
                vec!["readinessProbe", "httpGet", "port"],
                vec!["lifecycle", "postStart", "httpGet", "port"],
                vec!["lifecycle", "preStop", "tcpSocket", "port"],
            ]
        );
    }
}
