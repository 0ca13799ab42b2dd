//! A simulated object store for snapshots.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs};

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::position::Position;

use crate::snapshot::checked_json;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::Manifest;
use crate::snapshot::part::Part;
use crate::snapshot::store::{Files, Listing, Store};

/// A bucket. An error says why it is unavailable.
#[async_trait]
pub trait Bucket: Send + Sync + fmt::Debug {
    /// The size of each object.
    async fn list(&self) -> Result<BTreeMap<String, u64>, String>;

    async fn get(&self, name: &str) -> Result<Option<Bytes>, String>;

    /// Writes an object, or deletes it.
    async fn set(&self, name: &str, content: Option<Bytes>) -> Result<(), String>;
}

/// What a manifest says about its snapshot.
#[derive(Clone, Debug)]
pub struct StoredSnapshot {
    pub class: String,
    pub position: Position,
    /// The pod that took it.
    pub agent: String,
    /// The commands that were skipped at that time.
    pub skipped: Vec<Position>,
    /// The objects that a restore needs, including the manifest.
    pub objects: Vec<String>,
}

impl StoredSnapshot {
    /// Returns `None` unless the object is an intact manifest.
    pub fn read(name: &str, content: &[u8]) -> Option<Self> {
        let manifest: Manifest = checked_json::decode(name, content).ok()?;
        Some(Self {
            objects: manifest.parts().map(|part| part.name.clone()).chain([name.to_owned()]).collect(),
            skipped: manifest.skips.skipped.iter().map(|place| place.position).collect(),
            class: manifest.id.class,
            position: manifest.id.position,
            agent: manifest.agent,
        })
    }
}

#[derive(Debug)]
pub(super) struct BucketStore(pub(super) Arc<dyn Bucket>);

#[async_trait]
impl Files for BucketStore {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        Ok(fs::write(to, self.read(&part.name).await?)?)
    }
}

#[async_trait]
impl Store for BucketStore {
    async fn list(&self) -> Result<Listing, Error> {
        self.0.list().await.map_err(Error::Unavailable)
    }

    async fn read(&self, name: &str) -> Result<Bytes, Error> {
        self.0.get(name).await.map_err(Error::Unavailable)?.ok_or_else(|| Error::Missing(name.into()))
    }

    async fn write(&self, name: &str, content: Bytes) -> Result<(), Error> {
        self.0.set(name, Some(content)).await.map_err(Error::Unavailable)
    }

    async fn upload(&self, name: &str, from: &Path) -> Result<(), Error> {
        self.write(name, fs::read(from)?.into()).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        self.0.set(name, None).await.map_err(Error::Unavailable)
    }
}
