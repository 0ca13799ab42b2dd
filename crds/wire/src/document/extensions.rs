//! Keys of the sidecar configuration that are not fields of [`Document`], whose Rust type is frozen.
//!
//! They are at the top level of the same JSON object. A sidecar that predates one ignores it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::proxy_extensions::ProxyExtensions;
use super::snapshots::S3;
use super::{Document, Error};
use crate::position::Position;

/// The additional keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Extensions {
    /// Limits on streamed responses, by class name. Other classes have the defaults.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub streams: BTreeMap<String, StreamLimits>,
    /// Further settings of the replicating proxy, by class name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub proxies: BTreeMap<String, ProxyExtensions>,
    /// A replay or a restored snapshot may differ from the recorded history up to this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept_replay: Option<Position>,
    /// Where snapshots were stored before, newest first. They are read until the current location suffices.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub previous_buckets: Vec<S3>,
    /// By upstream name, the file with the headers to add to each call, as a JSON object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub upstream_headers: BTreeMap<String, String>,
}

/// When the sidecars stop reading a streamed response to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct StreamLimits {
    /// The longest time without data, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The longest total time, in milliseconds.
    pub timeout_ms: u64,
}

impl Default for StreamLimits {
    fn default() -> Self {
        Self { idle_timeout_ms: 120_000, timeout_ms: 600_000 }
    }
}

impl StreamLimits {
    /// Returns whether both limits are from one second to one day.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        [self.idle_timeout_ms, self.timeout_ms].iter().all(|limit| (1000..=86_400_000).contains(limit))
    }

    /// The longest time without data.
    #[must_use]
    pub fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.idle_timeout_ms)
    }

    /// The longest total time. It is never shorter than the idle timeout.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.max(self.idle_timeout_ms))
    }
}

impl Extensions {
    /// Parses and validates these keys of a sidecar configuration.
    ///
    /// # Errors
    /// Fails if the input is malformed or invalid.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let extensions: Self = serde_json::from_slice(bytes)?;
        let mut errors = Vec::new();
        for (class, proxy) in &extensions.proxies {
            errors.extend(proxy.validation_errors().iter().map(|error| format!("proxies.{class}.{error}")));
        }
        if !extensions.streams.values().all(StreamLimits::is_valid) {
            errors.push("the limits in streams must be from 1000 to 86400000".into());
        }
        if extensions.files().any(|file| file.contains('/')) {
            errors.push("referenced files must be in the same directory as the configuration".into());
        }
        if errors.is_empty() { Ok(extensions) } else { Err(Error::Invalid(errors)) }
    }

    /// Encodes a whole sidecar configuration: `document` and these keys.
    ///
    /// # Errors
    /// Fails if serialization fails.
    pub fn encode_with(&self, document: &Document) -> Result<Vec<u8>, serde_json::Error> {
        #[derive(Serialize)]
        struct Combined<'a> {
            #[serde(flatten)]
            document: &'a Document,
            #[serde(flatten)]
            extensions: &'a Extensions,
        }
        serde_json::to_vec(&Combined { document, extensions: self })
    }

    /// Returns the names of all files that these keys reference.
    pub fn files(&self) -> impl Iterator<Item = &String> {
        self.previous_buckets.iter().flat_map(S3::files).chain(self.upstream_headers.values())
    }
}
