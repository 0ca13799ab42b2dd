//! Presents snapshot stores as one that cannot be changed, not even by marking a file as damaged.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::snapshot::error::Error;
use crate::snapshot::part::Part;
use crate::snapshot::staging::Staging;
use crate::snapshot::store::{Files, Listing, Store};

/// Each file comes from the first store that has it.
#[derive(Debug)]
pub(super) struct Overlay {
    pub(super) stores: Vec<Arc<dyn Store>>,
    /// The directory of a temporary store among them.
    pub(super) _folder: Option<Staging>,
}

impl Overlay {
    pub(super) fn of(store: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(Self { stores: vec![store], _folder: None })
    }
}

fn read_only() -> Error {
    Error::failed("an export does not change the snapshots")
}

#[async_trait]
impl Files for Overlay {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        for store in &self.stores {
            match store.download(part, to).await {
                Err(Error::Missing(_)) => {}
                result => return result,
            }
        }
        Err(Error::Missing(part.name.clone()))
    }

    fn is_remote(&self) -> bool {
        self.stores.iter().any(|store| store.is_remote())
    }
}

#[async_trait]
impl Store for Overlay {
    async fn list(&self) -> Result<Listing, Error> {
        let mut listing = Listing::new();
        for store in &self.stores {
            listing.extend(store.list().await?);
        }
        Ok(listing)
    }

    async fn read(&self, name: &str) -> Result<Bytes, Error> {
        for store in &self.stores {
            match store.read(name).await {
                Err(Error::Missing(_)) => {}
                result => return result,
            }
        }
        Err(Error::Missing(name.to_owned()))
    }

    async fn write(&self, _: &str, _: Bytes) -> Result<(), Error> {
        Err(read_only())
    }

    async fn upload(&self, _: &str, _: &Path) -> Result<(), Error> {
        Err(read_only())
    }

    async fn delete(&self, _: &str) -> Result<(), Error> {
        Err(read_only())
    }

    async fn mark_damaged(&self, _: &str) {}
}
