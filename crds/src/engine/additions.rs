//! The fields of a `DecisionEngine` that its exhaustive structs do not have, in a tree of the same shape.

use kube::KubeSchema;
use kube::core::Duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bucket::{Azure, Gcs};
use super::kafka::SecretName;
use crate::additions::is_default;

/// Additions to `spec`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SpecAdditions {
    /// The classes, in any order. One without additions may be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub agents: Vec<AgentAdditions>,
    /// Additions to `kafka`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub kafka: KafkaAdditions,
    /// Additions to `snapshots`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub snapshots: SnapshotsAdditions,
    /// What the sidecars do when commands arrive faster than the application applies them. See docs/how-to/quotas.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<Overload>,
    /// The upstreams, in any order. One without additions may be missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstreams: Vec<UpstreamAdditions>,
}

impl SpecAdditions {
    /// The additions of a class, which are empty if it has none.
    #[must_use]
    pub fn agent(&self, class: &str) -> AgentAdditions {
        self.agents.iter().find(|agent| agent.class == class).cloned().unwrap_or_default()
    }

    /// The additions of a class, which are created if it has none.
    pub fn agent_mut(&mut self, class: &str) -> &mut AgentAdditions {
        let index = self.agents.iter().position(|agent| agent.class == class).unwrap_or(self.agents.len());
        if index == self.agents.len() {
            self.agents.push(AgentAdditions { class: class.into(), ..AgentAdditions::default() });
        }
        &mut self.agents[index]
    }

    /// The additions of an upstream, which are empty if it has none.
    #[must_use]
    pub fn upstream(&self, name: &str) -> UpstreamAdditions {
        self.upstreams.iter().find(|upstream| upstream.name == name).cloned().unwrap_or_default()
    }

    /// The additions of an upstream, which are created if it has none.
    pub fn upstream_mut(&mut self, name: &str) -> &mut UpstreamAdditions {
        let count = self.upstreams.len();
        let index = self.upstreams.iter().position(|upstream| upstream.name == name).unwrap_or(count);
        if index == count {
            self.upstreams.push(UpstreamAdditions { name: name.into(), ..UpstreamAdditions::default() });
        }
        &mut self.upstreams[index]
    }
}

/// Additions to `spec.upstreams[]`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
#[x_kube(validation = Rule::new("!has(self.matchUrl) || (has(self.record) && self.record)")
    .message("upstreams[].matchUrl requires record: true"))]
#[x_kube(validation = Rule::new("!has(self.stream) || !self.stream || (has(self.record) && self.record)")
    .message("upstreams[].stream requires record: true"))]
pub struct UpstreamAdditions {
    /// Name of the upstream.
    pub name: String,
    /// A URL prefix, such as `https://api.openai.com/v1`, with the scheme, host and port of `url`. The hook sends a
    /// command's calls under it to this upstream, so the application keeps its URLs. The rest of the path is appended to
    /// `url`. Needs `record`, and `app.deterministic` with generator 7. The prefix is recorded in the log, so it must not
    /// hold a secret. Changes apply from that position. See docs/how-to/upstreams.md#keep-the-applications-urls.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("upstreams[].matchUrl must be http://HOST[:PORT][/PATH] or https://..., without credentials or a query"))]
    pub match_url: Option<String>,
    /// Records server-sent events and JSON lines as they arrive, so that the application can pass them on before the
    /// response ends. Needs `record`. Changes are recorded in the log and apply from that position. Default: false. See
    /// docs/how-to/streams.md.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stream: bool,
}

/// Additions to `spec.kafka`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
#[x_kube(validation = Rule::new("!has(self.awsIam) || (has(self.tls) && !has(self.sasl))")
    .message("kafka.awsIam requires kafka.tls, and cannot be combined with kafka.sasl. Set tls: {} and remove sasl."))]
pub struct KafkaAdditions {
    /// Authenticates the agents to Amazon MSK with IAM, instead of `sasl`. Requires `tls`. See
    /// docs/how-to/kafka.md#amazon-msk-with-iam.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_iam: Option<AwsIam>,
    /// Additions to `admin`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub admin: AdminAdditions,
}

/// Additions to `spec.kafka.admin`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
#[x_kube(validation = Rule::new("!has(self.awsIam) || (has(self.tls) && !has(self.sasl))")
    .message("kafka.admin.awsIam requires kafka.admin.tls, and cannot be combined with kafka.admin.sasl. Set tls: {} and remove sasl."))]
pub struct AdminAdditions {
    /// Authenticates the operator to Amazon MSK with IAM. Same format as `kafka.awsIam`, and not inherited from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_iam: Option<AwsIam>,
}

/// An AWS identity for Amazon MSK.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AwsIam {
    /// The cluster's region, for example `eu-west-1`.
    #[schemars(length(min = 1, max = 64), pattern(r"^[a-z0-9][-a-z0-9]*$"))]
    pub region: String,
    /// Secret with the keys `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Default: the workload identity of the pod
    /// that connects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
}

/// Additions to `spec.snapshots`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
#[x_kube(validation = Rule::new("(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) <= 1")
    .message("snapshots may have only one of s3, azure and gcs. To move the snapshots, replace one with the other."))]
pub struct SnapshotsAdditions {
    /// The container in Azure Blob Storage that stores the snapshots, instead of `s3`. See
    /// docs/how-to/buckets.md#azure-blob-storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureSnapshots>,
    /// The bucket in Google Cloud Storage that stores the snapshots, instead of `s3`. See
    /// docs/how-to/buckets.md#google-cloud-storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsSnapshots>,
}

/// Snapshots in Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AzureSnapshots {
    /// The container, and how to reach it.
    #[serde(flatten)]
    pub container: Azure,
    /// Objects are stored under `PREFIX/NAMESPACE/ENGINE/`. Default: no prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub prefix: Option<String>,
}

/// Snapshots in Google Cloud Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GcsSnapshots {
    /// The bucket, and how to reach it.
    #[serde(flatten)]
    pub bucket: Gcs,
    /// Objects are stored under `PREFIX/NAMESPACE/ENGINE/`. Default: no prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub prefix: Option<String>,
}

/// Settings for overload.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Overload {
    /// Makes requests wait in the sidecar while the application is busy, and drops those whose clients leave. If false,
    /// every request is ordered at once. Default: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<bool>,
    /// Number of unprocessed log entries at which an agent refuses commands with `Prefer: respond-async`, with 429.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_async_backlog: Option<i64>,
}

/// Additions to `spec.agents[]`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AgentAdditions {
    /// Name of the class.
    pub class: String,
    /// Additions to `app`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub app: AppAdditions,
    /// Additions to `replicate`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub replicate: ReplicateAdditions,
    /// Additions to `snapshot`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub snapshot: SnapshotAdditions,
}

/// Additions to `spec.agents[].app`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
#[x_kube(validation = Rule::new("!has(self.volumeCheck) || !has(self.stateCheck) || self.stateCheck.path == 'volume'")
    .message("volumeCheck cannot be combined with the stateCheck of a route, because a class has one state check. Remove one of them."))]
pub struct AppAdditions {
    /// A state check that compares the files of `snapshot.volume` across agents: SQLite databases by schema and rows,
    /// and other files by content. `{}` turns it on. Use it instead of `stateCheck`. Default: no check. See
    /// docs/how-to/find-divergence.md#compare-files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_check: Option<VolumeCheck>,
}

/// A periodic comparison of the agents' files.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeCheck {
    /// Interval between checks while the agent is idle. The files are also checked at each snapshot. Range: 1s to 24h.
    /// Default: 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s') && duration(self) <= duration('24h')")
        .message("volumeCheck.every must use the units ms, s, m or h, and be from 1s to 24h, for example 10s"))]
    pub every: Option<Duration>,
    /// Also checks at that interval while commands arrive, unless the class has keys. Commands wait while the files
    /// are read, so long checks are spaced further apart. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_load: Option<bool>,
}

/// Additions to `spec.agents[].replicate`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReplicateAdditions {
    /// Makes a client's reads wait for its own last write, with a token in a cookie and a header. Default: false. See
    /// docs/reference/http-api.md#reading-your-own-writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_your_writes: Option<bool>,
}

/// Additions to `spec.agents[].snapshot`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SnapshotAdditions {
    /// Additions to `volume`.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "crate::additions::or_default")]
    pub volume: VolumeAdditions,
}

/// Additions to `spec.agents[].snapshot.volume`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeAdditions {
    /// Up to 32 files or directories that are not state, as paths from the volume's root, such as `/cache` or `/*.log`.
    /// One `*` in a segment matches any text. Snapshots and `app.volumeCheck` leave them out, so a new pod starts
    /// without them. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 2, max = 256), pattern(r"^/")))]
    pub exclude: Vec<String>,
    /// Copies large SQLite databases in WAL mode after commands have resumed, under a reader's locks. It declares that
    /// no command runs a checkpoint or leaves WAL mode. Default: false. See
    /// docs/how-to/snapshots.md#pin-a-sqlite-database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin_sqlite: Option<bool>,
}

/// Additions to `status`.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatusAdditions {
    /// The generator of each class that has a hook in the log's latest settings. See
    /// docs/how-to/upgrade.md#generators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generators: Vec<GeneratorStatus>,
    /// Whether the log was started before the sidecars of `sidecar.image` reported their protocol level. Once they
    /// do, each class that names no generator gets the newest one that they support.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub generators_pending: bool,
    /// Lowest position of a poison command at which an agent has halted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub halted_at: Option<i64>,
    /// Present while the operator refuses the position in the annotation `decree.dev/skip`. The condition
    /// `SkipRefused` has the explanation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_skip: Option<RefusedSkipStatus>,
}

/// The generator of a class.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct GeneratorStatus {
    /// Name of the class.
    pub class: String,
    /// The generator that new commands get.
    pub generator: i32,
}

/// A skip that the operator refuses.
#[derive(JsonSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RefusedSkipStatus {
    /// Position of the command.
    pub position: i64,
    /// Whether the cause is that no agent has reported being blocked there. The skip proceeds once one does.
    pub not_blocked: bool,
}
