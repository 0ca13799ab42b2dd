//! Builds the injected containers and chooses their position among the init containers.

use decree_crds::labels;
use decree_wire::code::CODE_VARIABLE;
use decree_wire::pod::{self, env, path, port};
use decree_wire::rollout::{REVISION_VARIABLE, is_revision};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, ContainerPort, EnvVar, EnvVarSource, ExecAction, HTTPGetAction, Lifecycle,
    LifecycleHandler, ObjectFieldSelector, Pod, Probe, ResourceFieldSelector, ResourceRequirements,
    SeccompProfile, SecurityContext, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use serde_json::json;

use super::injection::Injection;
use super::liveness::LivenessMode;
use super::sidecar::{Sidecar, restore_resources};
use super::snapshot_volume::SnapshotVolume;
use super::{code, volumes};
use crate::model::mesh;

/// Service mesh proxies. If one runs as a native sidecar, the pod's traffic is refused until it has started.
pub(crate) const MESH: [&str; 2] = mesh::PROXIES;

/// OpenShift sets this before it calls the webhook, to the SecurityContextConstraints that admit the pod.
const OPENSHIFT_CONSTRAINTS: &str = "openshift.io/scc";

const HEALTH_PORT: &str = "decree-health";
const PEERS_PORT: &str = "decree-peers";

/// The sidecar's index among the init containers: after any mesh proxy, otherwise first.
pub(crate) fn sidecar_index(pod: &Pod) -> usize {
    let init = pod.spec.as_ref().and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default();
    init.iter().rposition(|container| MESH.contains(&container.name.as_str())).map_or(0, |mesh| mesh + 1)
}

/// Builds a native sidecar container. It meets the `restricted` Pod Security Standard, unless it shares a
/// snapshot volume with an application that runs as root.
pub fn container(injection: &Injection) -> Container {
    let mut mounts = volumes::of_sidecar(injection.member, injection.sidecar.volume.as_deref());
    mounts.extend(injection.snapshot_volume.as_ref().map(SnapshotVolume::mount));
    Container {
        restart_policy: Some("Always".to_owned()),
        env: Some(environment(injection)),
        ports: Some(ports(injection)),
        lifecycle: Some(Lifecycle { pre_stop: Some(pre_stop()), ..Lifecycle::default() }),
        security_context: Some(security_context(injection)),
        volume_mounts: Some(mounts),
        ..base(&injection.sidecar)
    }
}

/// Builds the only container of a dedicated voter. It meets the `restricted` Pod Security Standard.
pub(crate) fn voter(sidecar: &Sidecar) -> Container {
    let mut variables = identity();
    variables.extend(sidecar.env.iter().map(|variable| literal(&variable.name, &variable.value)));
    Container {
        args: Some(vec![pod::VOTE.to_owned()]),
        env: Some(variables),
        ports: Some(vec![exposed(HEALTH_PORT, port::HEALTH), exposed(PEERS_PORT, port::PEERS)]),
        security_context: Some(restricted(sidecar.user)),
        volume_mounts: Some(volumes::of_sidecar(true, sidecar.volume.as_deref())),
        ..base(sidecar)
    }
}

/// What a sidecar and a dedicated voter have in common.
fn base(sidecar: &Sidecar) -> Container {
    Container {
        name: pod::CONTAINER.to_owned(),
        image: Some(sidecar.image.clone()),
        image_pull_policy: Some(sidecar.pull_policy.clone()),
        resources: Some(sidecar.resources.clone()),
        startup_probe: Some(startup_probe()),
        // The threshold is generous because a mesh proxy may serve this probe, and may still be waiting for
        // earlier containers' images. A restart at that point is harmless, and a hung sidecar must not hang
        // for long.
        liveness_probe: Some(Probe { failure_threshold: Some(6), ..probe("/livez", 10) }),
        readiness_probe: Some(Probe { failure_threshold: Some(2), ..probe("/readyz", 1) }),
        // Puts the error of a sidecar that cannot start into the pod's status.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}

/// Builds the init container that delays the rest of the pod until the sidecar has restored the snapshot
/// volume. Returns `None` if the class has no such volume.
pub(super) fn restore_container(injection: &Injection) -> Option<Container> {
    let volume = injection.snapshot_volume.as_ref()?;
    // The sidecar has no resources if pod-level ones cover it, and those cover this container too.
    let sized = injection.sidecar.resources != ResourceRequirements::default();
    Some(Container {
        name: pod::RESTORE_CONTAINER.to_owned(),
        image: Some(injection.sidecar.image.clone()),
        image_pull_policy: Some(injection.sidecar.pull_policy.clone()),
        args: Some(vec![pod::WAIT_VOLUME.to_owned()]),
        env: Some(vec![literal(env::VOLUME, path::VOLUME), from_field(env::UID, "metadata.uid")]),
        resources: sized.then(restore_resources),
        security_context: Some(security_context(injection)),
        volume_mounts: Some(vec![VolumeMount { read_only: Some(true), ..volume.mount() }]),
        ..Container::default()
    })
}

/// With a snapshot volume, the containers run as the application's user, to read and recreate its files.
fn security_context(injection: &Injection) -> SecurityContext {
    let Some(volume) = &injection.snapshot_volume else { return restricted(injection.sidecar.user) };
    SecurityContext {
        run_as_non_root: Some(volume.user != 0),
        run_as_group: volume.group,
        ..restricted(Some(volume.user))
    }
}

/// Whether a seccomp profile could get the pod rejected. OpenShift's `anyuid` permits none, while `restricted-v2` has
/// already given the pod one.
pub(super) fn may_forbid_seccomp(pod: &Pod, injection: &Injection) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let is_openshift =
        injection.sidecar.user.is_none() || pod.annotations().contains_key(OPENSHIFT_CONSTRAINTS);
    let mut contexts = spec.containers.iter().filter_map(|container| container.security_context.as_ref());
    let has_profile = spec.security_context.as_ref().is_some_and(|context| context.seccomp_profile.is_some())
        || contexts.any(|context| context.seccomp_profile.is_some());
    is_openshift && !has_profile
}

fn ports(injection: &Injection) -> Vec<ContainerPort> {
    let peers = injection.member.then(|| exposed(PEERS_PORT, port::PEERS));
    let proxy = injection.names_proxy_port.then(|| exposed(port::REPLICATE_NAME, port::REPLICATE));
    [Some(exposed(HEALTH_PORT, port::HEALTH)), proxy, peers].into_iter().flatten().collect()
}

fn identity() -> Vec<EnvVar> {
    vec![
        from_field(env::POD, "metadata.name"),
        from_field(env::UID, "metadata.uid"),
        from_field(env::NAMESPACE, "metadata.namespace"),
        from_field(env::IP, "status.podIP"),
    ]
}

fn environment(injection: &Injection) -> Vec<EnvVar> {
    let mut variables = identity();
    variables.extend([
        literal(env::CLASS, &injection.class),
        literal(env::APP_PORT, &injection.pinned.port.to_string()),
        literal(env::VERSION, &injection.version.to_string()),
        literal(env::RESTART, injection.guard.restart().as_str()),
    ]);
    if let Some(path) = &injection.pinned.path {
        variables.push(literal(env::APPLY_PATH, path));
    }
    if let Some(limits) = injection.pinned.batch {
        variables.push(literal(env::APPLY_BATCH, &limits.to_string()));
    }
    if let Some(bytes) = injection.state_limit {
        variables.push(literal(env::STATE_LIMIT, &bytes.to_string()));
        variables.push(from_resource(env::DISK_LIMIT, "limits.ephemeral-storage"));
    }
    if injection.snapshot_volume.is_some() {
        variables.push(literal(env::VOLUME, path::VOLUME));
    }
    if let Some(seconds) = injection.grace {
        variables.push(literal(env::GRACE, &seconds.to_string()));
    }
    if injection.linger > 0 {
        variables.push(literal(env::LINGER, &injection.linger.to_string()));
    }
    if let LivenessMode::Sidecar { check: Some(check), .. } = &injection.guard {
        let check = serde_json::to_string(check).expect("a liveness check always serializes to JSON");
        variables.push(literal(env::LIVENESS, &check));
    }
    variables.extend(injection.sidecar.env.iter().map(|variable| literal(&variable.name, &variable.value)));
    variables
}

/// The variables with the pod's revision and code. Every class gets them, so that its strategy can change for running pods.
pub(super) fn revision(pod: &Pod, injection: &Injection) -> [EnvVar; 2] {
    let code = code::of(pod, &injection.application);
    let named = pod.annotations().get(labels::REVISION).filter(|name| is_revision(name));
    let revision = named.or(code.template.as_ref()).cloned().unwrap_or_else(|| code.name());
    [literal(REVISION_VARIABLE, &revision), literal(CODE_VARIABLE, &json!(code).to_string())]
}

/// A literal variable. Escapes `$`, because the kubelet would expand `$(NAME)`.
fn literal(name: &str, value: &str) -> EnvVar {
    EnvVar { name: name.to_owned(), value: Some(value.replace('$', "$$")), value_from: None }
}

fn from_field(name: &str, path: &str) -> EnvVar {
    let field = ObjectFieldSelector { field_path: path.to_owned(), ..ObjectFieldSelector::default() };
    let source = EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: name.to_owned(), value: None, value_from: Some(source) }
}

fn from_resource(name: &str, resource: &str) -> EnvVar {
    let field = ResourceFieldSelector { resource: resource.to_owned(), ..ResourceFieldSelector::default() };
    let source = EnvVarSource { resource_field_ref: Some(field), ..EnvVarSource::default() };
    EnvVar { name: name.to_owned(), value: None, value_from: Some(source) }
}

fn exposed(name: &str, port: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    }
}

/// The startup probe. It checks `/livez`, which has no external dependencies, because the pod's startup waits
/// for it.
///
/// This is an exec probe: a mesh routes HTTP probes through its proxy, which may itself be waiting for this
/// container.
fn startup_probe() -> Probe {
    Probe {
        exec: Some(exec_sidecar(pod::ALIVE)),
        period_seconds: Some(1),
        // Slightly longer than the probe command's own timeout.
        timeout_seconds: Some(5),
        failure_threshold: Some(15),
        ..Probe::default()
    }
}

fn probe(path: &str, period: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::Int(i32::from(port::HEALTH)),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(2),
        ..Probe::default()
    }
}

/// Draining starts in `preStop`, because a native sidecar gets SIGTERM last, possibly with only two seconds
/// left.
fn pre_stop() -> LifecycleHandler {
    LifecycleHandler { exec: Some(exec_sidecar(pod::PRE_STOP)), ..LifecycleHandler::default() }
}

/// Runs the sidecar binary as a second process with `argument`.
fn exec_sidecar(argument: &str) -> ExecAction {
    ExecAction { command: Some(vec![path::PROGRAM.to_owned(), argument.to_owned()]) }
}

fn restricted(user: Option<i64>) -> SecurityContext {
    SecurityContext {
        run_as_non_root: Some(true),
        run_as_user: user,
        run_as_group: user,
        read_only_root_filesystem: Some(true),
        allow_privilege_escalation: Some(false),
        capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".to_owned()]) }),
        seccomp_profile: Some(SeccompProfile {
            type_: "RuntimeDefault".to_owned(),
            ..SeccompProfile::default()
        }),
        ..SecurityContext::default()
    }
}
