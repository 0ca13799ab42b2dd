//! Selects a pod's engine, class and application container, and checks that the pod can be injected.

use std::borrow::Borrow;

use decree_crds::engine::agents::Agent;
use decree_crds::{DecisionEngine, labels};
use decree_wire::pod;
use decree_wire::probe::Restart;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use kube::ResourceExt;

use super::container::MESH;
use super::injection::Injection;
use super::liveness::{LivenessMode, liveness_mode};
use super::metadata::Status;
use super::persistence::{SurvivingVolumes, surviving_volumes};
use super::pinned::Pinned;
use super::pre_stop::linger;
use super::rejection::Refusal;
use super::sidecar::{Sidecar, USER, disk_for_state, limits_disk, reserve_disk};
use super::snapshot_volume::{self, SnapshotVolume};
use super::volumes;

/// The action to take for a pod.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// Admit the pod unchanged.
    Skip(Skip),
    /// Reject the pod.
    Refuse(Refusal),
    /// Inject the sidecar.
    Inject(Box<Injection>),
    /// The pod is already injected, but its restart mode is outdated. Replace its status with this one.
    Amend(Box<Status>),
}

/// The reason a pod is left unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The pod has no engine label.
    NotLabelled,
    /// The pod already has its sidecar: the webhook was reinvoked.
    AlreadyInjected,
}

impl Skip {
    /// The label value for metrics and logs.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NotLabelled => "NotLabelled",
            Self::AlreadyInjected => "AlreadyInjected",
        }
    }
}

/// Chooses the action for a new pod in `namespace`, given that namespace's `engines`.
pub fn select<E: Borrow<DecisionEngine>>(
    pod: &Pod,
    namespace: &str,
    engines: &[E],
    defaults: &Sidecar,
) -> Decision {
    let Some(wanted) = pod.labels().get(labels::ENGINE) else { return Decision::Skip(Skip::NotLabelled) };
    let named = engines.iter().map(Borrow::borrow).find(|engine| engine.name_any() == *wanted);
    let Some(engine) = named else {
        let mut engines: Vec<_> = engines.iter().map(|engine| engine.borrow().name_any()).collect();
        engines.sort();
        let wanted = wanted.clone();
        let namespace = namespace.to_owned();
        return Decision::Refuse(Refusal::UnknownEngine { wanted, namespace, engines });
    };
    of_engine(pod, engine, defaults).unwrap_or_else(Decision::Refuse)
}

fn of_engine(pod: &Pod, engine: &DecisionEngine, defaults: &Sidecar) -> Result<Decision, Refusal> {
    let spec = pod.spec.clone().unwrap_or_default();
    let agent = class(pod, engine)?;
    if has_container(&spec) {
        let matches_engine =
            |status: &Status| status.engine == engine.name_any() && status.class == agent.class;
        let status = Status::of(pod).filter(matches_engine).ok_or(Refusal::ContainerTaken)?;
        return recheck_injected(&spec, engine, agent, &status);
    }
    let version = version(pod)?;
    let application = application(&spec, engine, agent)?;
    check_platform(pod, &spec)?;
    check_conflicts(&spec, application)?;
    let mut sidecar = defaults.for_engine(&engine.spec);
    let pinned = Pinned::new(agent, &application.name, &sidecar);
    check_state_volume(&spec, engine, sidecar.volume.as_deref())?;
    let snapshot_volume = snapshot_volume::find(&spec, application, &engine.name_any(), agent)?;
    if snapshot_volume.is_some() && all_containers(&spec).any(|other| other.name == pod::RESTORE_CONTAINER) {
        return Err(Refusal::RestoreContainerTaken);
    }
    let surviving = check_surviving_volumes(&spec, application, engine, agent, snapshot_volume.as_ref())?;
    if spec.resources.is_some() && engine.spec.sidecar.resources.is_none() {
        // Pod-level resources cover the sidecar too. Adding container-level ones could make the pod invalid.
        sidecar.resources = ResourceRequirements::default();
    }
    let member = engine.spec.consensus_group.is_some();
    let state_limit = state_limit(&spec, member, &mut sidecar);
    if spec.security_context.as_ref().and_then(|context| context.run_as_user) == Some(0) {
        // Do not let the sidecar inherit root. A pod that may run as root may use any UID, even if the
        // cluster assigns them.
        sidecar.user = Some(USER);
    }
    Ok(Decision::Inject(Box::new(Injection {
        engine: engine.name_any(),
        class: agent.class.clone(),
        version,
        application: application.name.clone(),
        replicated: agent.replicate.is_some().then_some(agent.app.port),
        names_proxy_port: true,
        member,
        // Kubernetes treats a negative value as one second.
        grace: spec.termination_grace_period_seconds.map(|seconds| u64::try_from(seconds).unwrap_or(1)),
        linger: linger(application),
        guard: liveness_mode(&spec, application, &surviving),
        pinned,
        claim: sidecar.volume.as_ref().and_then(|volume| volumes::claim(&spec, volume)),
        state_limit,
        sidecar,
        snapshot_volume,
    })))
}

/// Checks that the volume for the sidecar's state exists and that no other container mounts it.
fn check_state_volume(spec: &PodSpec, engine: &DecisionEngine, volume: Option<&str>) -> Result<(), Refusal> {
    let Some(volume) = volume else { return Ok(()) };
    let engine = engine.name_any();
    let volume = volume.to_owned();
    if !spec.volumes.iter().flatten().any(|known| known.name == volume) {
        return Err(Refusal::SidecarVolumeMissing { engine, volume });
    }
    let mounts = |container: &&Container| {
        container.volume_mounts.iter().flatten().any(|mount| mount.name == volume)
            || container.volume_devices.iter().flatten().any(|device| device.name == volume)
    };
    match all_containers(spec).find(mounts) {
        Some(container) => {
            Err(Refusal::SidecarVolumeShared { engine, volume, container: container.name.clone() })
        }
        None => Ok(()),
    }
}

/// The size limit for the sidecar's state in bytes, or `None` to use the volume's capacity.
///
/// If any container has an ephemeral storage limit, this also gives the sidecar one that fits its state,
/// unless one is configured.
fn state_limit(spec: &PodSpec, member: bool, sidecar: &mut Sidecar) -> Option<u64> {
    let volume = volumes::state_limit(spec, sidecar.volume.as_deref())?;
    if all_containers(spec).any(limits_disk) {
        reserve_disk(&mut sidecar.resources, volume);
    }
    let available = disk_for_state(&sidecar.resources);
    // Only a member's log grows without bound, so no other sidecar is held to the default size.
    if !member && sidecar.volume.as_ref().is_some_and(|name| volumes::size_limit(spec, name).is_none()) {
        return available;
    }
    Some(available.map_or(volume, |available| available.min(volume)))
}

/// Rechecks an injected pod, because another webhook may have changed it, for example by adding a volume.
fn recheck_injected(
    spec: &PodSpec,
    engine: &DecisionEngine,
    agent: &Agent,
    status: &Status,
) -> Result<Decision, Refusal> {
    let application = spec.containers.iter().find(|container| container.name == status.application);
    let Some(application) = application else { return Ok(Decision::Skip(Skip::AlreadyInjected)) };
    let snapshot_volume = snapshot_volume::find(spec, application, &engine.name_any(), agent)?;
    let surviving = check_surviving_volumes(spec, application, engine, agent, snapshot_volume.as_ref())?;
    Ok(match liveness_mode(spec, application, &surviving) {
        LivenessMode::User { because: reason } if status.restart == Restart::Container => {
            Decision::Amend(Box::new(Status {
                restart: Restart::Pod,
                because: Some(reason),
                ..status.clone()
            }))
        }
        LivenessMode::User { .. } | LivenessMode::Sidecar { .. } => Decision::Skip(Skip::AlreadyInjected),
    })
}

/// The application's volumes that survive a container restart. Refuses the pod if any outlives the pod.
fn check_surviving_volumes(
    spec: &PodSpec,
    application: &Container,
    engine: &DecisionEngine,
    agent: &Agent,
    snapshot_volume: Option<&SnapshotVolume>,
) -> Result<SurvivingVolumes, Refusal> {
    let mut surviving = surviving_volumes(spec, application, &agent.app.scratch);
    if let Some(volume) = snapshot_volume {
        // The sidecar empties this volume for each new pod, so its content survives only a container restart.
        surviving.pod.remove(&volume.name);
        surviving.container.insert(volume.name.clone(), volume.kind);
    }
    if surviving.pod.is_empty() {
        return Ok(surviving);
    }
    let container = application.name.clone();
    let engine = engine.name_any();
    Err(Refusal::OutlivingVolume { container, engine, volumes: surviving.pod })
}

fn class<'a>(pod: &Pod, engine: &'a DecisionEngine) -> Result<&'a Agent, Refusal> {
    let agents = engine.spec.agents.as_slice();
    let classes = || agents.iter().map(|agent| agent.class.clone()).collect();
    // Adding a class must not stop a workload that has never needed the label.
    let original: Vec<&Agent> =
        agents.iter().filter(|agent| agents.len() == 1 || !agent.starts_now()).collect();
    match (pod.labels().get(labels::CLASS), original.as_slice()) {
        (None, &[only]) => Ok(only),
        (None, _) => Err(Refusal::MissingClass { engine: engine.name_any(), classes: classes() }),
        (Some(wanted), _) => agents.iter().find(|agent| agent.class == *wanted).ok_or_else(|| {
            Refusal::UnknownClass { engine: engine.name_any(), wanted: wanted.clone(), classes: classes() }
        }),
    }
}

fn version(pod: &Pod) -> Result<u32, Refusal> {
    let Some(value) = pod.annotations().get(labels::VERSION) else { return Ok(1) };
    let version = value.parse().ok().filter(|version| *version >= 1);
    version.ok_or_else(|| Refusal::InvalidVersion { value: value.clone() })
}

fn application<'a>(
    spec: &'a PodSpec,
    engine: &DecisionEngine,
    agent: &Agent,
) -> Result<&'a Container, Refusal> {
    // A mesh proxy is never the application, whether or not it is a native sidecar.
    let candidates: Vec<_> =
        spec.containers.iter().filter(|container| !MESH.contains(&container.name.as_str())).collect();
    let engine = engine.name_any();
    let class = agent.class.clone();
    let containers = candidates.iter().map(|container| container.name.clone()).collect();
    match (&agent.app.container, candidates.as_slice()) {
        (None, &[only]) => Ok(only),
        (None, _) => Err(Refusal::ContainerNotNamed { engine, class, containers }),
        (Some(wanted), candidates) => {
            let found = candidates.iter().find(|container| container.name == *wanted).copied();
            found.ok_or_else(|| Refusal::NoSuchContainer {
                engine,
                class,
                wanted: wanted.clone(),
                containers,
            })
        }
    }
}

fn check_platform(pod: &Pod, spec: &PodSpec) -> Result<(), Refusal> {
    // The kubelet runs a static pod from its manifest file. The API server only sees a mirror pod.
    if pod.annotations().contains_key(labels::MIRROR) {
        return Err(Refusal::StaticPod);
    }
    let selected = spec.node_selector.as_ref().and_then(|labels| labels.get(labels::OS)).map(String::as_str);
    let declared = spec.os.as_ref().map(|os| os.name.as_str());
    if declared.or(selected) == Some("windows") {
        return Err(Refusal::Windows);
    }
    Ok(())
}

fn check_conflicts(spec: &PodSpec, application: &Container) -> Result<(), Refusal> {
    if spec.host_network == Some(true) {
        return Err(Refusal::HostNetwork);
    }
    for container in all_containers(spec) {
        let mut ports = container.ports.iter().flatten().map(|port| port.container_port);
        if let Some(port) =
            ports.find(|port| pod::port::ALL.iter().any(|reserved| i32::from(*reserved) == *port))
        {
            return Err(Refusal::PortTaken { container: container.name.clone(), port });
        }
    }
    let mut names = spec.volumes.iter().flatten().map(|volume| &volume.name);
    if let Some(volume) = names.find(|name| volumes::NAMES.contains(&name.as_str())) {
        return Err(Refusal::VolumeTaken { volume: volume.clone() });
    }
    let mut mounts = application.volume_mounts.iter().flatten();
    if mounts.any(|mount| mount.mount_path.trim_end_matches('/') == pod::path::RUN) {
        return Err(Refusal::MountTaken { container: application.name.clone() });
    }
    Ok(())
}

fn has_container(spec: &PodSpec) -> bool {
    all_containers(spec).any(|container| container.name == pod::CONTAINER)
}

fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}
