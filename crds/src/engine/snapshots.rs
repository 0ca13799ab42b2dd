//! `spec.snapshots` and `spec.agents[].snapshot`: when snapshots are taken, how, and where they are stored.

use std::time;

use decree_wire::document::snapshots::Provider;
use kube::KubeSchema;
use kube::core::Duration;
use serde::{Deserialize, Serialize};

use super::bucket::{Azure, Bucket, Gcs};
use super::kafka::SecretName;
use super::tls::ClientTls;

/// Snapshots of each class's state. New and rebuilt agents start from the newest one.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) <= 1")
    .message("snapshots may have only one of s3, azure and gcs. To move the snapshots, replace one with the other."))]
pub struct Snapshots {
    /// A snapshot is taken after this many commands. Void entries count too, as do read barriers on Kafka.
    /// With the default value, snapshots that cause long pauses are spaced further apart. Minimum: 1. Default: 10000.
    #[serde(default = "default_every_commands")]
    #[schemars(range(min = 1))]
    pub every_commands: i64,
    /// A snapshot is also taken after this much time, if there are new commands. Minimum: 1s. Default: 1h.
    #[serde(default = "default_every")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s')")
        .message("snapshots.every must use the units ms, s, m or h, and be at least 1s, for example 48h for two days"))]
    pub every: Duration,
    /// A snapshot is also taken once delivering the commands since the last one has taken this long, which is about
    /// what a rebuild needs to replay them. Minimum: 1s. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1s')")
        .message("snapshots.maxReplay must use the units ms, s, m or h, and be at least 1s, for example 30s"))]
    pub max_replay: Option<Duration>,
    /// Number of snapshots kept for each class. Range: 1 to 100. Default: 3.
    #[serde(default = "default_keep")]
    #[schemars(range(min = 1, max = 100))]
    pub keep: i32,
    /// Keeps enough snapshots and log to export the state at any moment of this period, for example `168h`. Minimum:
    /// 1m. Default: only back to the oldest of the `keep` snapshots.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1m')")
        .message("snapshots.retain must use the units ms, s, m or h, and be at least 1m, for example 168h for seven days"))]
    pub retain: Option<Duration>,
    /// Data that the application has deleted leaves Decree's storage within this time, for example `720h`. Every class
    /// needs `snapshot`, and `retain` must be shorter. On Kafka, it implies `trimLog`. Minimum: 1m. Default: no limit.
    /// See docs/how-to/erase.md.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = Rule::new("self.matches('^([0-9]+([.][0-9]+)?(ms|s|m|h))+$') && duration(self) >= duration('1m')")
        .message("snapshots.eraseAfter must use the units ms, s, m or h, and be at least 1m, for example 720h for 30 days"))]
    pub erase_after: Option<Duration>,
    /// Deletes the log topic's records behind the oldest kept snapshot of every class. Only for the Kafka
    /// backend, because a Raft log is always purged. Default: false.
    #[serde(default)]
    pub trim_log: bool,
    /// The S3 bucket that stores the snapshots. Kafka and Pulsar require this, `azure` or `gcs`. Without a bucket, the
    /// members of a group keep snapshots on their own volumes. These fields override the variables in `sidecar.env`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// The container in Azure Blob Storage that stores the snapshots, instead of `s3`. See
    /// docs/how-to/buckets.md#azure-blob-storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureSnapshots>,
    /// The bucket in Google Cloud Storage that stores the snapshots, instead of `s3`. See
    /// docs/how-to/buckets.md#google-cloud-storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsSnapshots>,
}

impl Default for Snapshots {
    fn default() -> Self {
        let every_commands = default_every_commands();
        let every = default_every();
        let keep = default_keep();
        Self {
            every_commands,
            every,
            max_replay: None,
            keep,
            retain: None,
            erase_after: None,
            trim_log: false,
            s3: None,
            azure: None,
            gcs: None,
        }
    }
}

impl Snapshots {
    /// The buckets that are named. A valid spec has at most one.
    pub fn buckets(&self) -> Vec<Bucket> {
        let azure =
            self.azure.clone().map(|azure| Bucket::azure(azure.container, azure.prefix.unwrap_or_default()));
        let gcs = self.gcs.clone().map(|gcs| Bucket::gcs(gcs.bucket, gcs.prefix.unwrap_or_default()));
        [self.s3.clone().map(Bucket::from), azure, gcs].into_iter().flatten().collect()
    }
}

fn default_every_commands() -> i64 {
    10_000
}

fn default_every() -> Duration {
    time::Duration::from_secs(3600).into()
}

fn default_keep() -> i32 {
    3
}

/// A bucket in Amazon S3 or on a compatible server.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3 {
    /// URL of an S3-compatible server, for example `http://minio:9000`. Default: Amazon S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("snapshots.s3.endpoint must be http://HOST[:PORT] or https://HOST[:PORT], without credentials. Put the access key in snapshots.s3.secret."))]
    pub endpoint: Option<String>,
    /// The bucket's region. Default: the sidecar's `AWS_REGION`, or else `us-east-1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), pattern(r"^[a-zA-Z0-9][-._a-zA-Z0-9]*$"))]
    pub region: Option<String>,
    /// Name of an existing bucket, without `s3://` or a path.
    #[schemars(length(min = 1, max = 255), pattern(r"^[a-zA-Z0-9][-._a-zA-Z0-9]*$"))]
    pub bucket: String,
    /// Objects are stored under `PREFIX/NAMESPACE/ENGINE/`. Default: no prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub prefix: Option<String>,
    /// Secret with the keys `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`.
    /// Default: the pod's workload identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
    /// Certificates for an `https://` endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}

impl From<S3> for Bucket {
    fn from(S3 { endpoint, region, bucket, prefix, secret, tls }: S3) -> Self {
        let path = prefix.unwrap_or_default();
        Self { provider: Provider::S3, name: bucket, path, endpoint, region, secret, tls }
    }
}

/// Snapshots in Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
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
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GcsSnapshots {
    /// The bucket, and how to reach it.
    #[serde(flatten)]
    pub bucket: Gcs,
    /// Objects are stored under `PREFIX/NAMESPACE/ENGINE/`. Default: no prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub prefix: Option<String>,
}

/// How a class's state is captured and restored.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.http) != has(self.volume)")
    .message("exactly one of snapshot.http and snapshot.volume must be set. For an application that supports neither, remove snapshot."))]
pub struct SnapshotSource {
    /// The application's own export and import endpoints, called between two commands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpSource>,
    /// A volume whose files are copied between two commands and restored before the application starts. The
    /// application must write each command to its files before it responds, or with generator 5 before its handler ends.
    /// Another volume applies only to new pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeSource>,
}

/// The application's export and import endpoints.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpSource {
    /// Path whose response to a GET is the application's whole state. Must begin with `/`.
    #[schemars(length(min = 1, max = 1024), pattern(r"^/[!-~]*$"))]
    pub save: String,
    /// Path that receives a saved state as a POST. Must begin with `/`.
    #[schemars(length(min = 1, max = 1024), pattern(r"^/[!-~]*$"))]
    pub load: String,
}

/// The pod volume that holds the application's state.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeSource {
    /// Name of an emptyDir, PersistentVolumeClaim or ephemeral volume that the application mounts writable.
    /// The pod or the application's container must set `runAsUser`.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Up to 32 files or directories that are not state, as paths from the volume's root, such as `/cache` or `/*.log`.
    /// One `*` in a segment matches any text. Snapshots and `app.volumeCheck` leave them out, so a new pod starts
    /// without them. Changes are recorded in the log and apply from that position.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 2, max = 256), pattern(r"^/")))]
    pub exclude: Vec<String>,
    /// Copies large SQLite databases in WAL mode after commands have resumed, under a reader's lock. It declares that
    /// no command depends on a checkpoint, for example to copy the file of an open database. A timer's checkpoint, or
    /// closing the database, can make that snapshot fail, but changes no command. Default: false. See
    /// docs/how-to/snapshots.md#pin-a-sqlite-database.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin_sqlite: Option<bool>,
}
