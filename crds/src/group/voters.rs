//! `spec.storage` and `spec.voterPods`: the dedicated voters that the operator runs.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{LocalObjectReference, NodeAffinity, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Where the voters keep the log. Unless the application's pods have their own claim for it or durability is
/// Published, the operator runs dedicated voters, each with a PersistentVolumeClaim. See
/// docs/how-to/raft.md#storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of each voter's claim. If you raise it, the operator expands the existing claims, which their
    /// StorageClass must allow. A claim never shrinks. At least 256Mi. Default: 2Gi, or 1Gi more than
    /// an application pod has for its copy of the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<Quantity>,
    /// StorageClass of new claims. A bound claim keeps its class. The empty string selects existing volumes
    /// that have no class. Default: the cluster's default StorageClass.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub class: Option<String>,
    /// Lets the application's pods vote even without a claim, and runs no dedicated voters. The log is then
    /// lost if a majority of the pods is lost at once. It has no effect once dedicated voters vote. Default:
    /// false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
}

/// Settings for the pods of the dedicated voters. They have the engine's sidecar image and `sidecar.env`, and
/// the ServiceAccount of the application's pods. After a change, the operator replaces them one at a time.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoterPods {
    /// Resource requests and limits. Default: those of the engine's sidecars.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Labels that a voter's node must have. Default: any Linux node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Node affinity, as in a pod's `affinity.nodeAffinity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_affinity: Option<NodeAffinity>,
    /// Tolerations, as in a pod. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    /// Name of the pods' PriorityClass. Default: that of the application's pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// Secrets for pulling the sidecar image. Default: those of the application's pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<LocalObjectReference>,
}
