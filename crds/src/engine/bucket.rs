//! Buckets in Azure and Google Cloud, and one view of the bucket that a spec names at any provider.

use decree_wire::document::snapshots::Provider;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::kafka::SecretName;
use super::tls::ClientTls;

/// A container in Azure Blob Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Azure {
    /// Name of the storage account.
    #[schemars(length(min = 3, max = 24), pattern(r"^[a-z0-9]+$"))]
    pub account: String,
    /// Name of an existing container.
    #[schemars(length(min = 3, max = 63), pattern(r"^[a-z0-9][-a-z0-9]*$"))]
    pub container: String,
    /// URL of the account, without the container. Default: `https://ACCOUNT.blob.core.windows.net`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("azure.endpoint must be http://HOST[:PORT] or https://HOST[:PORT], without a SAS token. Put that in azure.secret."))]
    pub endpoint: Option<String>,
    /// Secret with the key `AZURE_STORAGE_ACCOUNT_KEY` or `AZURE_STORAGE_SAS_TOKEN`. Default: the pod's workload
    /// identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
    /// Certificates for an `https://` endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}

/// A bucket in Google Cloud Storage.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gcs {
    /// Name of an existing bucket, without `gs://` or a path.
    #[schemars(length(min = 1, max = 222))]
    #[x_kube(validation = Rule::new("self.matches('^[a-z0-9][-._a-z0-9]*$')")
        .message("gcs.bucket must be a bucket's name, such as shop-snapshots, without gs:// or a path"))]
    pub bucket: String,
    /// URL of the XML API. Default: `https://storage.googleapis.com`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = Rule::new("self.matches('^https?://[^/@?# ]+(/[^?# ]*)?$')")
        .message("gcs.endpoint must be http://HOST[:PORT] or https://HOST[:PORT], without credentials. Put the key in gcs.secret."))]
    pub endpoint: Option<String>,
    /// Secret whose key `GOOGLE_SERVICE_ACCOUNT_KEY` holds a service account's JSON key. Default: the pod's workload
    /// identity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretName>,
    /// Certificates for an `https://` endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClientTls>,
}

/// A place in a bucket at any provider: the snapshots' prefix, or an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// Who stores the bucket.
    pub provider: Provider,
    /// The bucket's name. In Azure, `ACCOUNT/CONTAINER`.
    pub name: String,
    /// The prefix, or the object's key.
    pub path: String,
    /// The server's URL, unless it is the provider's.
    pub endpoint: Option<String>,
    /// Only in S3.
    pub region: Option<String>,
    /// Without it, the pod's identity applies.
    pub secret: Option<SecretName>,
    /// Certificates for the endpoint.
    pub tls: Option<ClientTls>,
}

impl Bucket {
    pub(super) fn azure(azure: Azure, path: String) -> Self {
        let Azure { account, container, endpoint, secret, tls } = azure;
        let name = format!("{account}/{container}");
        Self { provider: Provider::Azure, name, path, endpoint, region: None, secret, tls }
    }

    pub(super) fn gcs(Gcs { bucket, endpoint, secret, tls }: Gcs, path: String) -> Self {
        Self { provider: Provider::Gcs, name: bucket, path, endpoint, region: None, secret, tls }
    }
}
