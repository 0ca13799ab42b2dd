//! The interface to a place that keeps an engine's snapshot files.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use async_trait::async_trait;
use bytes::Bytes;

use super::error::{Error, blocking};
use super::manifest::{ARCHIVED_SUFFIX, DAMAGED_SUFFIX};
use super::part::Part;
use super::staging::Staging;

/// The size of each file, by name.
pub(crate) type Listing = BTreeMap<String, u64>;

/// A place from which files can be downloaded. Every call enforces its own timeout.
#[async_trait]
pub(crate) trait Files: Send + Sync + fmt::Debug {
    /// Creates the file `to` with the part's content. The caller must not modify it.
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error>;

    /// Whether a download uses disk space.
    fn is_remote(&self) -> bool {
        true
    }
}

/// A store of files named `FOLDER/FILE`. Writes are atomic and durable.
#[async_trait]
pub(crate) trait Store: Files {
    async fn list(&self) -> Result<Listing, Error>;

    /// Reads a small file.
    async fn read(&self, name: &str) -> Result<Bytes, Error>;

    /// Writes a small file.
    async fn write(&self, name: &str, content: Bytes) -> Result<(), Error>;

    /// Moves the file `from` into the store.
    async fn upload(&self, name: &str, from: &Path) -> Result<(), Error>;

    /// Deletes a file. A missing file is not an error.
    async fn delete(&self, name: &str) -> Result<(), Error>;

    /// Fails with [`Error::Archived`] if a download would, without transferring the file.
    async fn probe(&self, _name: &str) -> Result<(), Error> {
        Ok(())
    }

    /// Records that a file is in an archive storage class, so that no agent reuses it or relies on it when trimming.
    async fn mark_archived(&self, name: &str) -> Result<(), Error> {
        self.write(&format!("{name}{ARCHIVED_SUFFIX}"), Bytes::new()).await
    }

    /// Records that a file is damaged, so that no agent uses it again or relies on it when trimming.
    async fn mark_damaged(&self, name: &str) {
        if let Err(error) = self.write(&format!("{name}{DAMAGED_SUFFIX}"), Bytes::new()).await {
            tracing::warn!(name, %error, "cannot mark a snapshot file as damaged");
        }
    }
}

/// Downloads a part into `staging` and verifies it.
pub(crate) async fn fetch(from: &(impl Files + ?Sized), part: &Part, staging: &Staging) -> Result<(), Error> {
    let path = staging.path(&part.name);
    if from.is_remote() {
        let staging = staging.clone();
        let bytes = part.bytes;
        blocking(move || Ok(staging.check_space(bytes)?)).await?;
    }
    let attempt = async || {
        from.download(part, &path).await?;
        let part = part.clone();
        let path = path.clone();
        blocking(move || part.verify(&path)).await
    };
    match attempt().await {
        // Rule out corruption in transit before the stored file is blamed.
        Err(Error::Damaged(_)) if from.is_remote() => attempt().await,
        result => result,
    }
}

/// Like [`fetch`], and marks a damaged or archived part in the store.
pub(crate) async fn fetch_or_mark(store: &dyn Store, part: &Part, staging: &Staging) -> Result<(), Error> {
    let fetched = fetch(store, part, staging).await;
    match &fetched {
        Err(Error::Damaged(name)) => store.mark_damaged(name).await,
        Err(Error::Archived(name)) => {
            if let Err(error) = store.mark_archived(name).await {
                tracing::info!(name, %error, "cannot mark a snapshot file as archived");
            }
        }
        _ => {}
    }
    fetched
}
