//! Keeps the snapshots reachable when the spec removes or moves them. No I/O.

use decree_wire::document::snapshots::{S3, Snapshots};
use decree_wire::document::{ClientCertificate, FILE, Tls};
use serde::Deserialize;

use crate::model::credentials::Data;

/// A longer list means that most of these buckets never worked. The oldest one is kept, because it did.
const MAX_PREVIOUS_BUCKETS: usize = 4;

/// The snapshot locations in the sidecar configuration that is being replaced.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredLocations {
    snapshots: Option<Snapshots>,
    previous_buckets: Vec<S3>,
    retain_ms: Option<u64>,
    #[serde(skip)]
    files: Data,
}

impl StoredLocations {
    /// Reads them from a configuration and the files beside it. There are none if it is missing or invalid.
    pub fn read(files: Data) -> Self {
        let stored = files.get(FILE).and_then(|bytes| serde_json::from_slice(bytes).ok());
        Self { files, ..stored.unwrap_or_default() }
    }

    /// The stored snapshot settings. Adds the files with their credentials to `files`.
    pub fn keep_settings(&self, files: &mut Data) -> Option<Snapshots> {
        let names = self.snapshots.iter().flat_map(|snapshots| &snapshots.s3).flat_map(S3::files);
        files.extend(names.filter_map(|name| Some((name.clone(), self.files.get(name)?.clone()))));
        self.snapshots.clone()
    }

    /// The stored `spec.snapshots.retain`, in milliseconds.
    pub fn retain_ms(&self) -> Option<u64> {
        self.retain_ms
    }

    /// Forgets the previous buckets if `current` is the stored location and has replaced them.
    #[cfg(feature = "controller")]
    pub(crate) fn finish_move(&mut self, current: &Snapshots) {
        if self.snapshots.as_ref().is_some_and(|stored| stored.location() == current.location()) {
            self.previous_buckets.clear();
        }
    }

    /// The buckets other than `current` that may hold snapshots, newest first. Adds their credentials to `files`.
    pub fn previous_buckets(&self, current: &Snapshots, files: &mut Data) -> Vec<S3> {
        let all = self.snapshots.iter().flat_map(|snapshots| &snapshots.s3).chain(&self.previous_buckets);
        let mut buckets: Vec<&S3> = all.filter(|bucket| bucket.location() != current.location()).collect();
        if buckets.len() > MAX_PREVIOUS_BUCKETS {
            buckets.drain(MAX_PREVIOUS_BUCKETS - 1..buckets.len() - 1);
        }
        let with_files = |(index, bucket): (usize, &S3)| {
            let mut keep = |name: Option<&String>, role: &str| {
                let kept = format!("previous-s3-{index}-{role}");
                files.insert(kept.clone(), self.files.get(name?)?.clone());
                Some(kept)
            };
            let tls = bucket.tls.as_ref().map(|Tls { ca, client }| Tls {
                ca: keep(ca.as_ref(), "ca.crt"),
                client: client.as_ref().and_then(|client| {
                    let certificate = keep(Some(&client.certificate), "client.crt")?;
                    Some(ClientCertificate { certificate, key: keep(Some(&client.key), "client.key")? })
                }),
            });
            S3 { access_key: keep(bucket.access_key.as_ref(), "access-key.json"), tls, ..bucket.clone() }
        };
        buckets.into_iter().enumerate().map(with_files).collect()
    }
}
