//! The snapshot section of the sidecar configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::tls::Tls;
use crate::heartbeat::{Trouble, reason};

/// When snapshots are taken and where they are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Snapshots {
    /// A snapshot is due after this many commands.
    pub every_commands: u64,
    /// A snapshot is also due after this many milliseconds, if there are new commands.
    pub every_ms: u64,
    /// The number of snapshots kept for each class.
    pub keep: u32,
    /// The bucket. Without it, the members of a Raft group keep snapshots on their own volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// How each class's state is captured, by class name. The default is [`Source::Commands`] without rules.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, Source>,
}

impl Default for Snapshots {
    fn default() -> Self {
        Self { every_commands: 10_000, every_ms: 3_600_000, keep: 3, s3: None, sources: BTreeMap::new() }
    }
}

impl Snapshots {
    /// Whether [`Self::every_commands`] has its default, which [pacing](crate::pacing) may override. The API server fills
    /// in defaults, so only another value shows that the user has chosen it.
    pub fn has_default_count(&self) -> bool {
        self.every_commands == Self::default().every_commands
    }

    /// Whether the snapshots are in a bucket that all agents share, and not on each member's volume.
    pub fn has_bucket(&self) -> bool {
        self.s3.is_some()
    }

    /// Names the place where the snapshots are stored. Credentials and the region are not part of it.
    pub fn location(&self) -> String {
        self.s3.as_ref().map_or_else(|| "the pods' volumes".into(), S3::location)
    }

    /// What an agent reports once this location has replaced the previous buckets. It names the location, so that
    /// the operator cannot mistake it for the report about an earlier move.
    pub fn moved_report(&self) -> Trouble {
        let message = format!("Every class can be rebuilt from the log and {}.", self.location());
        Trouble { reason: reason::SNAPSHOTS_MOVED.into(), message }
    }
}

impl S3 {
    /// Who stores the bucket.
    pub fn provider(&self) -> Provider {
        let mut others = [Provider::Azure, Provider::Gcs].into_iter();
        others.find(|provider| self.bucket.starts_with(provider.scheme())).unwrap_or_default()
    }

    /// The bucket's name without a scheme. In Azure, `ACCOUNT/CONTAINER`.
    pub fn name(&self) -> &str {
        match self.provider() {
            Provider::S3 => &self.bucket,
            other => &self.bucket[other.scheme().len()..],
        }
    }

    /// Names the server, the bucket and the prefix.
    pub fn location(&self) -> String {
        let scheme = self.provider().scheme();
        let folders = std::iter::once(self.name()).chain(self.prefix.split('/'));
        let path = folders.filter(|folder| !folder.is_empty()).collect::<Vec<_>>().join("/");
        match &self.endpoint {
            Some(endpoint) => format!("{scheme}{path} at {}", endpoint.trim_end_matches('/')),
            None => format!("{scheme}{path}"),
        }
    }

    /// Returns the names of the files with this bucket's credentials.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.access_key.iter().chain(self.tls.iter().flat_map(Tls::files))
    }
}

/// A provider of buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, or a compatible server.
    #[default]
    S3,
    /// Azure Blob Storage.
    Azure,
    /// Google Cloud Storage.
    Gcs,
}

impl Provider {
    /// Every provider.
    pub const ALL: &[Self] = &[Self::S3, Self::Azure, Self::Gcs];

    /// The provider's field in `spec.snapshots` and `spec.import`.
    pub fn field(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Azure => "azure",
            Self::Gcs => "gcs",
        }
    }

    /// How the URL of a bucket begins.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Azure => "az://",
            Self::Gcs => "gs://",
        }
    }

    /// The value of [`S3::bucket`] for the bucket `name`.
    pub fn qualify(self, name: &str) -> String {
        if self == Self::S3 { name.to_owned() } else { format!("{}{name}", self.scheme()) }
    }

    /// The kinds of [`credential`] that the provider takes, in the order of preference. S3 takes a pair of keys instead.
    pub fn credentials(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &[],
            Self::Azure => &[credential::AZURE_ACCOUNT_KEY, credential::AZURE_SAS_TOKEN],
            Self::Gcs => &[credential::GCS_SERVICE_ACCOUNT_KEY],
        }
    }
}

/// The kinds of credentials outside S3. Each is both a key of the user's Secret and an [`AccessKey::id`].
pub mod credential {
    /// A shared key of the storage account.
    pub const AZURE_ACCOUNT_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
    /// A shared access signature.
    pub const AZURE_SAS_TOKEN: &str = "AZURE_STORAGE_SAS_TOKEN";
    /// The JSON key of a service account.
    pub const GCS_SERVICE_ACCOUNT_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
}

/// A bucket at any [`Provider`].
///
/// All providers share this one place in the configuration. So no reader, however old, takes an engine with a bucket
/// for one without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// The server's URL. Defaults to the provider's.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub endpoint: Option<String>,
    /// The region in S3. Defaults to `AWS_REGION`, or else `us-east-1`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub region: Option<String>,
    /// The bucket's name in S3, or else `az://ACCOUNT/CONTAINER` or `gs://BUCKET`.
    pub bucket: String,
    /// Objects are stored under `PREFIX/NAMESPACE/ENGINE/`.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub prefix: String,
    /// Name of the file with the [`AccessKey`]. Without it, the pod's workload identity is used.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub access_key: Option<String>,
    /// Certificates for an `https` endpoint.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub tls: Option<Tls>,
}

/// The JSON content of a bucket's access key file.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessKey {
    /// The access key ID. Outside S3, the kind of [`credential`].
    pub id: String,
    /// The secret access key. Outside S3, the credential.
    pub secret: String,
    /// The session token of temporary credentials.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub session_token: Option<String>,
}

impl std::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// How an application's state is captured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// Through the application's own endpoints.
    Http {
        /// The path whose response to a GET is the state.
        save: String,
        /// The path to which the state is POSTed.
        load: String,
    },
    /// By copying the volume in [`crate::pod::env::VOLUME`].
    Volume {},
    /// By storing the commands themselves.
    Commands {
        /// The class's rules that match PUT, in order. The first match wins.
        #[serde(skip_serializing_if = "Vec::is_empty", default)]
        rules: Vec<CompactRule>,
    },
}

impl Default for Source {
    fn default() -> Self {
        Self::Commands { rules: Vec::new() }
    }
}

/// Whether a PUT under a path replaces its resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CompactRule {
    /// Path prefix, matched at a segment boundary.
    pub path_prefix: String,
    /// Whether an overwritten PUT may be dropped.
    pub compact: bool,
}
