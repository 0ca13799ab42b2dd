//! `spec.sidecar`: overrides for the injected container.

use k8s_openapi::api::core::v1::ResourceRequirements;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Overrides for the injected sidecar container. Changes apply only to new pods.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sidecar {
    /// Sidecar image. If unset or empty, the operator's default is used (Helm value `sidecar.image`).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub image: Option<String>,
    /// Resource requests and limits of the sidecar. If unset or empty, the operator's defaults are used (Helm
    /// value `sidecar.resources`). By default, the chart requests 20m CPU and 40Mi, and sets limits of 1 CPU
    /// and 128Mi.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Pod volume for the sidecar's state, which includes the log with the Raft backend. No other container
    /// may use it. Default: a size-limited emptyDir, which is deleted with the pod. Unless it is a claim, the group gets
    /// dedicated voters that keep the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
    /// OpenTelemetry, AWS and proxy environment variables for the sidecar, at most 32. `spec.telemetry` and
    /// `spec.snapshots` override them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<Variable>,
}

/// An environment variable of the sidecar.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Variable {
    /// `HTTPS_PROXY`, `NO_PROXY`, or a name that starts with `OTEL_` or `AWS_`.
    #[schemars(length(max = 128), pattern(r"^((OTEL|AWS)_[A-Z0-9_]+|HTTPS_PROXY|NO_PROXY)$"))]
    pub name: String,
    /// The value. It is visible in the pod's spec, so do not use it for credentials.
    #[schemars(length(max = 2048))]
    pub value: String,
}

/// Reference to a pod volume that only the sidecar uses.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Name of an entry in the pod's `volumes` or in its StatefulSet's `volumeClaimTemplates`.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
}
