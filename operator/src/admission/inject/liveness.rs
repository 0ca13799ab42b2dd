//! Routes the application's liveness probe through the sidecar, if a container restart clears the
//! application's state.
//!
//! The sidecar restarts the application by failing that probe. The kubelet then restarts only the application's
//! container, and the sidecar needs no Kubernetes permissions.

use decree_wire::pod::port;
use decree_wire::probe::{self, Check, HttpGet, Liveness, Restart, Scheme, TcpSocket};
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, PodSpec, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::persistence::SurvivingVolumes;

/// Probe timeout in seconds. The sidecar responds from memory, so it is slow only on a CPU-starved node.
const TIMEOUT: i32 = 2;

/// How the application's liveness is probed, which determines how it is restarted.
#[derive(Clone, Debug, PartialEq)]
pub enum LivenessMode {
    /// The kubelet probes the sidecar, which fails the probe to restart the application's container.
    Sidecar {
        /// The replacement probe for the application's container.
        probe: Box<Probe>,
        /// The user's original check, which the sidecar now runs.
        check: Option<Liveness>,
    },
    /// The user's probe is left unchanged, because restarting only the container is impossible or not enough.
    User {
        /// The reason, as recorded on the pod.
        because: String,
    },
}

impl LivenessMode {
    /// The kind of restart that clears the application's state.
    pub fn restart(&self) -> Restart {
        match self {
            Self::Sidecar { .. } => Restart::Container,
            Self::User { .. } => Restart::Pod,
        }
    }
}

/// Chooses how to probe `application`. `surviving` lists its writable volumes that survive a restart.
pub(crate) fn liveness_mode(
    spec: &PodSpec,
    application: &Container,
    surviving: &SurvivingVolumes,
) -> LivenessMode {
    if let Some(reason) = pod_restart_reason(spec, application, surviving) {
        return LivenessMode::User { because: reason };
    }
    let user_probe = application.liveness_probe.as_ref();
    let check = user_probe.filter(|probe| !is_injected(probe)).and_then(|probe| check(probe, application));
    LivenessMode::Sidecar { probe: Box::new(sidecar_probe(user_probe)), check }
}

/// The reason the whole pod must be replaced to clear the application's state, if there is one.
fn pod_restart_reason(
    spec: &PodSpec,
    application: &Container,
    surviving: &SurvivingVolumes,
) -> Option<String> {
    let policy = |configured: &Option<String>| configured.clone().filter(|policy| policy != "Always");
    let policy_reason = match &application.restart_policy {
        Some(container_policy) => policy(&Some(container_policy.clone()))
            .map(|policy| format!("its container's restartPolicy is {policy}")),
        // The default is Always. With OnFailure, a container that exits cleanly on SIGTERM would not restart.
        None => policy(&spec.restart_policy).map(|policy| format!("the pod's restartPolicy is {policy}")),
    };
    let probe = application.liveness_probe.as_ref();
    let exec = probe.is_some_and(|probe| probe.exec.is_some());
    let grpc = probe.is_some_and(|probe| probe.grpc.is_some());
    let volume = surviving.container.iter().chain(&surviving.pod).next();
    policy_reason
        .or_else(|| exec.then(|| "its liveness probe is an exec probe".to_owned()))
        .or_else(|| grpc.then(|| "its liveness probe is a gRPC probe".to_owned()))
        .or_else(|| volume.map(|(name, kind)| format!("it writes to the volume {name} ({kind})")))
}

/// Converts `probe` to a check with a numeric port. Returns `None` if the kubelet could not run it either.
fn check(probe: &Probe, application: &Container) -> Option<Liveness> {
    let check = match (&probe.http_get, &probe.tcp_socket) {
        (Some(get), _) => Check::HttpGet(HttpGet {
            path: get.path.clone().filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned()),
            port: port_number(&get.port, application)?,
            scheme: if get.scheme.as_deref() == Some("HTTPS") { Scheme::Https } else { Scheme::Http },
            host: get.host.clone().filter(|host| !host.is_empty()),
            headers: get.http_headers.iter().flatten().map(|h| (h.name.clone(), h.value.clone())).collect(),
        }),
        (None, Some(socket)) => Check::TcpSocket(TcpSocket {
            port: port_number(&socket.port, application)?,
            host: socket.host.clone().filter(|host| !host.is_empty()),
        }),
        (None, None) => return None,
    };
    // The API server also treats zero as the default.
    let or_default = |value: Option<i32>, default: u32| {
        value.and_then(|value| u32::try_from(value).ok()).filter(|value| *value > 0).unwrap_or(default)
    };
    Some(Liveness {
        check,
        period_seconds: or_default(probe.period_seconds, 10),
        timeout_seconds: or_default(probe.timeout_seconds, 1),
        failure_threshold: or_default(probe.failure_threshold, 3),
        success_threshold: or_default(probe.success_threshold, 1),
    })
}

/// Resolves a port as the kubelet does: a string is a container port's name, or else a number.
fn port_number(port: &IntOrString, application: &Container) -> Option<u16> {
    let port_number = match port {
        IntOrString::Int(port_number) => *port_number,
        IntOrString::String(name) => {
            let mut ports = application.ports.iter().flatten();
            let named = ports.find(|port| port.name.as_ref() == Some(name));
            named.map(|port| port.container_port).or_else(|| name.parse().ok())?
        }
    };
    u16::try_from(port_number).ok().filter(|port_number| *port_number > 0)
}

/// The probe that targets the sidecar. It keeps the user's initial delay and termination grace period.
fn sidecar_probe(user_probe: Option<&Probe>) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(probe::PATH.to_owned()),
            port: IntOrString::Int(i32::from(port::HEALTH)),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(1),
        failure_threshold: i32::try_from(probe::FAILURES).ok(),
        timeout_seconds: Some(TIMEOUT),
        initial_delay_seconds: user_probe.and_then(|user_probe| user_probe.initial_delay_seconds),
        termination_grace_period_seconds: user_probe
            .and_then(|user_probe| user_probe.termination_grace_period_seconds),
        ..Probe::default()
    }
}

/// Whether `probe` is an injected one, as in a pod copied from an agent.
fn is_injected(probe: &Probe) -> bool {
    probe.http_get.as_ref().is_some_and(|get| {
        get.path.as_deref() == Some(probe::PATH) && get.port == IntOrString::Int(i32::from(port::HEALTH))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn mode_of(container: &Value, spec: &Value) -> LivenessMode {
        let mut container = container.clone();
        container["name"] = json!("app");
        let mut spec = spec.clone();
        spec["containers"] = json!([container]);
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        liveness_mode(&spec, &spec.containers[0], &SurvivingVolumes::default())
    }

    fn check_of(probe: &Value) -> Option<Value> {
        let ports =
            json!([{"name": "http", "containerPort": 8181}, {"name": "big", "containerPort": 70_000}]);
        match mode_of(&json!({"ports": ports, "livenessProbe": probe}), &json!({})) {
            LivenessMode::Sidecar { check, .. } => check.map(|check| serde_json::to_value(check).unwrap()),
            LivenessMode::User { because: reason } => unreachable!("{reason}"),
        }
    }

    #[test]
    fn the_users_probe_becomes_a_sidecar_check_with_numeric_ports() {
        let http = json!({
            "httpGet": {
                "path": "/health?x", "port": "http", "scheme": "HTTPS", "host": "other",
                "httpHeaders": [{"name": "Host", "value": "a"}, {"name": "X", "value": "b"}]
            },
            "periodSeconds": 5, "timeoutSeconds": 2, "failureThreshold": 4, "successThreshold": 1
        });
        assert_eq!(
            check_of(&http),
            Some(json!({
                "httpGet": {
                    "path": "/health?x", "port": 8181, "scheme": "HTTPS", "host": "other",
                    "headers": [["Host", "a"], ["X", "b"]]
                },
                "periodSeconds": 5, "timeoutSeconds": 2, "failureThreshold": 4, "successThreshold": 1
            }))
        );
        let by_default = json!({
            "tcpSocket": {"port": 9000},
            "periodSeconds": 10, "timeoutSeconds": 1, "failureThreshold": 3, "successThreshold": 1
        });
        assert_eq!(check_of(&json!({"tcpSocket": {"port": 9000}})), Some(by_default));
        let path = |probe: &Value| check_of(probe).map(|check| check["httpGet"].clone());
        let plain = json!({"path": "/", "port": 81, "scheme": "HTTP"});
        assert_eq!(path(&json!({"httpGet": {"port": "81", "host": ""}})), Some(plain));
    }

    #[test]
    fn an_unresolvable_or_injected_probe_yields_no_check() {
        for port in [json!("undeclared"), json!("big"), json!(0)] {
            assert_eq!(check_of(&json!({"httpGet": {"port": port}})), None, "{port}");
        }
        let injected = json!({"httpGet": {"path": "/application/livez", "port": 7071}});
        assert_eq!(check_of(&injected), None, "not wrapped twice");
    }

    #[test]
    fn the_injected_probe_keeps_the_users_initial_delay_and_grace_period() {
        let user_probe =
            json!({"tcpSocket": {"port": 1}, "initialDelaySeconds": 7, "terminationGracePeriodSeconds": 3});
        let LivenessMode::Sidecar { probe, .. } = mode_of(&json!({"livenessProbe": user_probe}), &json!({}))
        else {
            panic!()
        };
        assert_eq!(
            serde_json::to_value(probe).unwrap(),
            json!({
                "httpGet": {"path": "/application/livez", "port": 7071}, "periodSeconds": 1,
                "failureThreshold": 12, "timeoutSeconds": 2, "initialDelaySeconds": 7,
                "terminationGracePeriodSeconds": 3
            })
        );
        let LivenessMode::Sidecar { probe, check } = mode_of(&json!({}), &json!({})) else { panic!() };
        assert_eq!((probe.failure_threshold, check), (Some(12), None), "a probe is added");
    }

    #[test]
    fn the_users_probe_is_kept_if_a_container_restart_is_not_possible() {
        let cases = [
            (json!({"livenessProbe": {"exec": {"command": ["x"]}}}), json!({}), "exec"),
            (json!({"livenessProbe": {"grpc": {"port": 1}}}), json!({}), "gRPC"),
            (json!({}), json!({"restartPolicy": "Never"}), "the pod's restartPolicy is Never"),
            (json!({}), json!({"restartPolicy": "OnFailure"}), "OnFailure"),
            (json!({"restartPolicy": "Never"}), json!({"restartPolicy": "Always"}), "container's"),
        ];
        for (container, spec, expected) in cases {
            match mode_of(&container, &spec) {
                LivenessMode::User { because: reason } => assert!(reason.contains(expected), "{reason}"),
                other => panic!("{container}: {other:?}"),
            }
        }
        let overridden = mode_of(&json!({"restartPolicy": "Always"}), &json!({"restartPolicy": "Never"}));
        assert_eq!(overridden.restart(), Restart::Container, "the container's policy takes precedence");
    }

    #[test]
    fn a_volume_that_survives_a_container_restart_requires_a_new_pod() {
        let surviving = SurvivingVolumes {
            container: [("cache".to_owned(), "emptyDir")].into(),
            ..SurvivingVolumes::default()
        };
        let mode = liveness_mode(&PodSpec::default(), &Container::default(), &surviving);
        assert_eq!(
            mode,
            LivenessMode::User { because: "it writes to the volume cache (emptyDir)".to_owned() }
        );
    }
}
