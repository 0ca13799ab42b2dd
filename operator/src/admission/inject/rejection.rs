//! Admission refusals. Each message tells the pod's creator what is wrong and how to fix it.

use std::collections::BTreeMap;

use decree_crds::labels;
use decree_wire::pod;

use crate::model::conditions::UNKNOWN_ENGINE;

/// The reason a pod cannot be injected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The pod's label names an engine that does not exist in the namespace.
    #[error(
        "There is {UNKNOWN_ENGINE} {wanted:?} in namespace {namespace:?} ({}). Correct the pod's {} \
         label, or create the DecisionEngine first.",
        describe_engines(.engines), labels::ENGINE
    )]
    UnknownEngine {
        /// The label's value.
        wanted: String,
        /// The pod's namespace.
        namespace: String,
        /// The engines in that namespace.
        engines: Vec<String>,
    },
    /// The engine has several classes, and the pod has no class label.
    #[error(
        "DecisionEngine {engine:?} has several classes: {}. Set the label {} on the pod template to one of \
         them.",
        .classes.join(", "), labels::CLASS
    )]
    MissingClass {
        /// The engine's name.
        engine: String,
        /// The engine's classes.
        classes: Vec<String>,
    },
    /// The pod's label names a class that the engine does not have.
    #[error(
        "DecisionEngine {engine:?} has no class {wanted:?} (available: {}). Correct the pod's {} label, or \
         create a new DecisionEngine that lists the class in spec.agents.",
        .classes.join(", "), labels::CLASS
    )]
    UnknownClass {
        /// The engine's name.
        engine: String,
        /// The label's value.
        wanted: String,
        /// The engine's classes.
        classes: Vec<String>,
    },
    /// The pod has several containers, and the class does not name the application's.
    #[error(
        "The pod has several containers ({}), and class {class:?} of DecisionEngine {engine:?} does not \
         specify which one is the application. Set agents[].app.container in the DecisionEngine.",
        .containers.join(", ")
    )]
    ContainerNotNamed {
        /// The engine's name.
        engine: String,
        /// The agent class.
        class: String,
        /// The pod's containers.
        containers: Vec<String>,
    },
    /// The pod lacks the container that the class names.
    #[error(
        "Class {class:?} of DecisionEngine {engine:?} expects container {wanted:?}, but the pod has only: \
         {}. Rename the container, or correct agents[].app.container in the DecisionEngine.",
        .containers.join(", ")
    )]
    NoSuchContainer {
        /// The engine's name.
        engine: String,
        /// The agent class.
        class: String,
        /// The container that the class names.
        wanted: String,
        /// The pod's containers.
        containers: Vec<String>,
    },
    /// The pod uses the host network.
    #[error(
        "The pod sets hostNetwork: true, so the sidecar's ports {} to {} would conflict between agents on \
         the same node. Remove hostNetwork from the pod template.",
        pod::port::API,
        pod::port::PEERS
    )]
    HostNetwork,
    /// The pod is a static pod, which admission webhooks cannot change.
    #[error(
        "The sidecar cannot be injected into a static pod. Use a Deployment or StatefulSet, or remove the \
         label {} from the pod's manifest file.",
        labels::ENGINE
    )]
    StaticPod,
    /// The pod targets Windows nodes.
    #[error("The pod targets Windows nodes, which the sidecar does not support. Run it on Linux nodes.")]
    Windows,
    /// The application can write to a volume that outlives the pod.
    #[error(
        "Container {container:?} can write to storage that outlives the pod ({}), so a new pod could start \
         with unknown state. Mount it with readOnly: true, or keep the state in memory or an emptyDir, where \
         the log rebuilds it. To keep it on disk, give each pod its own claim, and name that volume in \
         agents[].snapshot.volume. If its content does not matter, list the volume in agents[].app.scratch of \
         DecisionEngine {engine:?}.",
        describe_volumes(.volumes)
    )]
    OutlivingVolume {
        /// The application's container.
        container: String,
        /// The engine's name.
        engine: String,
        /// The volumes' names and kinds.
        volumes: BTreeMap<String, &'static str>,
    },
    /// A container declares one of the sidecar's ports.
    #[error(
        "Container {container:?} declares port {port}, but ports {} to {} are reserved for the sidecar. Use \
         another port.",
        pod::port::API,
        pod::port::PEERS
    )]
    PortTaken {
        /// The container's name.
        container: String,
        /// The conflicting port.
        port: i32,
    },
    /// Another container has the sidecar's name.
    #[error(
        "The pod already has a container named {:?} that is not this engine's sidecar. Rename it. If you \
         copied an injected pod, start from its original template, because injection also changes existing \
         fields.",
        pod::CONTAINER
    )]
    ContainerTaken,
    /// A volume has the name of an injected volume.
    #[error(
        "Volume {volume:?} has a name reserved for the sidecar. Rename it, or remove it if you \
         copied an injected pod."
    )]
    VolumeTaken {
        /// The volume's name.
        volume: String,
    },
    /// The pod lacks the volume named for the sidecar's state.
    #[error(
        "The pod has no volume {volume:?}, which spec.sidecar.volume of DecisionEngine {engine:?} requires. \
         Add it to the StatefulSet's volumeClaimTemplates or to the pod template's volumes."
    )]
    SidecarVolumeMissing {
        /// The engine's name.
        engine: String,
        /// The volume's name.
        volume: String,
    },
    /// The volume for the sidecar's state is mounted by another container.
    #[error(
        "Container {container:?} mounts volume {volume:?}, which spec.sidecar.volume of DecisionEngine \
         {engine:?} reserves for the sidecar. Give the sidecar a dedicated volume."
    )]
    SidecarVolumeShared {
        /// The engine's name.
        engine: String,
        /// The volume's name.
        volume: String,
        /// The container that mounts it.
        container: String,
    },
    /// The sidecar could not copy or restore the volume that the class names for its snapshots.
    #[error("DecisionEngine {engine:?} takes snapshots of volume {volume:?}, but {problem}.")]
    SnapshotVolumeUnusable {
        /// The engine's name.
        engine: String,
        /// The volume's name.
        volume: String,
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// The pod does not say which user owns the files in the snapshot volume.
    #[error(
        "The sidecar must run as the user of container {container:?} to copy and restore volume {volume:?}. \
         Set securityContext.runAsUser on that container or on the pod."
    )]
    SnapshotUserUnknown {
        /// The application's container.
        container: String,
        /// The volume's name.
        volume: String,
    },
    /// Another container has the name of the init container that waits for the snapshot volume.
    #[error(
        "The pod already has a container named {:?}, which is reserved for restoring snapshots. Rename it.",
        pod::RESTORE_CONTAINER
    )]
    RestoreContainerTaken,
    /// The application has a mount at the directory of the sidecar's socket.
    #[error(
        "Container {container:?} mounts a volume at {}, which is reserved for the sidecar's socket. Mount \
         it elsewhere.",
        pod::path::RUN
    )]
    MountTaken {
        /// The container's name.
        container: String,
    },
    /// The version annotation is not a positive integer.
    #[error(
        "The annotation {} is {value:?}, but must be an integer of at least 1, such as \"2\". Set it to the \
         newest command version that the application supports.",
        labels::VERSION
    )]
    InvalidVersion {
        /// The annotation's value.
        value: String,
    },
}

impl Refusal {
    /// The reason code for metrics, logs and audit annotations.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::UnknownEngine { .. } => "UnknownEngine",
            Self::MissingClass { .. } => "MissingClass",
            Self::UnknownClass { .. } => "UnknownClass",
            Self::ContainerNotNamed { .. } => "ContainerNotNamed",
            Self::NoSuchContainer { .. } => "NoSuchContainer",
            Self::HostNetwork => "HostNetwork",
            Self::StaticPod => "StaticPod",
            Self::Windows => "Windows",
            Self::OutlivingVolume { .. } => "OutlivingVolume",
            Self::PortTaken { .. } => "PortTaken",
            Self::ContainerTaken => "ContainerTaken",
            Self::VolumeTaken { .. } => "VolumeTaken",
            Self::SidecarVolumeMissing { .. } => "SidecarVolumeMissing",
            Self::SidecarVolumeShared { .. } => "SidecarVolumeShared",
            Self::SnapshotVolumeUnusable { .. } => "SnapshotVolumeUnusable",
            Self::SnapshotUserUnknown { .. } => "SnapshotUserUnknown",
            Self::RestoreContainerTaken => "RestoreContainerTaken",
            Self::MountTaken { .. } => "MountTaken",
            Self::InvalidVersion { .. } => "InvalidVersion",
        }
    }
}

fn describe_volumes(volumes: &BTreeMap<String, &'static str>) -> String {
    let named: Vec<_> = volumes.iter().map(|(name, kind)| format!("volume {name}, {kind}")).collect();
    named.join("; ")
}

fn describe_engines(engines: &[String]) -> String {
    match engines {
        [] => "it has no engines".to_owned(),
        several => format!("available: {}", several.join(", ")),
    }
}
