//! `spec.import`: starts an engine from an export.

use decree_wire::document::snapshots::Provider;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::bucket::{Azure, Bucket, Gcs};
use super::kafka::SecretName;
use super::tls::ClientTls;

/// The export that an engine starts from. If this is empty, the engine waits for `decree import`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(oldSelf.firstPosition) || (has(self.firstPosition) && self.firstPosition == oldSelf.firstPosition)")
        .message("import.firstPosition cannot be changed or removed, because the log's positions depend on it. Create a new DecisionEngine to use another."),
    validation = Rule::new("!has(self.s3) || has(self.firstPosition)")
        .message("import.s3 requires import.firstPosition. Use the number that decree export or decree inspect prints, or a larger one."),
    validation = Rule::new("!(has(self.azure) || has(self.gcs)) || has(self.firstPosition)")
        .message("import.azure and import.gcs require import.firstPosition. Use the number that decree export or decree inspect prints, or a larger one."),
    validation = Rule::new("(has(self.s3) ? 1 : 0) + (has(self.azure) ? 1 : 0) + (has(self.gcs) ? 1 : 0) <= 1")
        .message("import may have only one of s3, azure and gcs. Remove the others.")
)]
pub struct Import {
    /// The position at which this engine's own log starts. It must be at least the number that `decree export`
    /// prints, so that positions never go back. Required with a bucket. Otherwise `decree import` sets it if it is
    /// missing, and a Raft group does not start before then. Range: 1 to 4503599627370496.
    ///
    /// It cannot be changed once it is set. Keep it, also if you recreate the engine. On Kafka and Pulsar, an
    /// entry's position is its offset plus this number.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_503_599_627_370_496_i64))]
    pub first_position: Option<i64>,
    /// The export as an object in S3, which the sidecars download. Once the import is complete, you can remove
    /// this field. Do so before you delete its Secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Object>,
    /// Like `s3`, for an export in Azure Blob Storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureObject>,
    /// Like `s3`, for an export in Google Cloud Storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsObject>,
}

impl Import {
    /// The objects that the fields name. A valid spec has at most one.
    pub fn objects(&self) -> Vec<Bucket> {
        let s3 = self.s3.clone().map(|S3Object { endpoint, region, bucket, key, secret, tls }| Bucket {
            provider: Provider::S3,
            name: bucket,
            path: key,
            endpoint,
            region,
            secret,
            tls,
        });
        let azure = self.azure.clone().map(|object| Bucket::azure(object.container, object.key));
        let gcs = self.gcs.clone().map(|object| Bucket::gcs(object.bucket, object.key));
        [s3, azure, gcs].into_iter().flatten().collect()
    }

    /// The export that the sidecars download.
    pub fn object(&self) -> Option<Bucket> {
        self.objects().into_iter().next()
    }
}

/// A blob in Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AzureObject {
    /// The container, and how to reach it.
    #[serde(flatten)]
    pub container: Azure,
    /// The blob's name, for example `backups/policy.decree`. No segment may be empty, `.` or `..`.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("!self.matches('(^|/)[.]{0,2}(/|$)')")
        .message("import.azure.key must not have empty or dot segments. Write it like backups/policy.decree, without a slash at either end."))]
    pub key: String,
}

/// An object in Google Cloud Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcsObject {
    /// The bucket, and how to reach it.
    #[serde(flatten)]
    pub bucket: Gcs,
    /// The object's name, for example `backups/policy.decree`. No segment may be empty, `.` or `..`.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("!self.matches('(^|/)[.]{0,2}(/|$)')")
        .message("import.gcs.key must not have empty or dot segments. Write it like backups/policy.decree, without a slash at either end."))]
    pub key: String,
}

/// An object in Amazon S3 or on a compatible server.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Object {
    /// URL of an S3-compatible server, for example `http://minio:9000`. Default: Amazon S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("import.s3.endpoint must be http://HOST[:PORT] or https://HOST[:PORT], without credentials. Put the access key in import.s3.secret."))]
    pub endpoint: Option<String>,
    /// The bucket's region. Default: the sidecar's `AWS_REGION`, or else `us-east-1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), pattern(r"^[a-zA-Z0-9][-._a-zA-Z0-9]*$"))]
    pub region: Option<String>,
    /// Name of the bucket, without `s3://` or a path.
    #[schemars(length(min = 1, max = 255), pattern(r"^[a-zA-Z0-9][-._a-zA-Z0-9]*$"))]
    pub bucket: String,
    /// The object's key, for example `backups/policy.decree`. No segment may be empty, `.` or `..`.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(validation = Rule::new("!self.matches('(^|/)[.]{0,2}(/|$)')")
        .message("import.s3.key must not have empty or dot segments. Write it like backups/policy.decree, without a slash at either end."))]
    pub key: String,
    /// Secret with the keys `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`.
    /// Default: the pod's workload identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
    /// Certificates for an `https://` endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}
