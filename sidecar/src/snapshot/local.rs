//! A snapshot store in a directory on the sidecar's volume.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::Bytes;

use super::error::{Error, blocking};
use super::part::Part;
use super::staging::StagingArea;
use super::store::{Files, Listing, Store};

/// The store of a Raft member without S3. The directory is created by the first write.
#[derive(Clone, Debug)]
pub(crate) struct LocalStore {
    root: PathBuf,
    staging: StagingArea,
}

impl LocalStore {
    pub(crate) fn new(state: &Path, staging: StagingArea) -> Self {
        Self { root: state.join("snapshots"), staging }
    }

    /// Reads up to `length` bytes at `offset`, for a peer.
    pub(crate) async fn read_range(&self, name: &str, offset: u64, length: usize) -> Result<Bytes, Error> {
        self.with_file(name, move |path| {
            let mut chunk = vec![0; length];
            let read = File::open(path)?.read_at(&mut chunk, offset)?;
            chunk.truncate(read);
            Ok(chunk.into())
        })
        .await
    }

    /// Runs `work` on the file's path. Names come from manifests and peers, so they are validated.
    async fn with_file<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let is_plain = |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains('/');
        if !name.split_once('/').is_some_and(|(folder, file)| is_plain(folder) && is_plain(file)) {
            return Err(Error::Failed(format!("{name:?} is not the name of a snapshot file")));
        }
        let path = self.root.join(name);
        let name = name.to_owned();
        blocking(move || {
            work(&path).map_err(|error| match error.kind() {
                ErrorKind::NotFound => Error::Missing(name),
                _ => Error::Failed(format!("{}: {error}", path.display())),
            })
        })
        .await
    }
}

#[async_trait]
impl Files for LocalStore {
    async fn download(&self, part: &Part, to: &Path) -> Result<(), Error> {
        // A link keeps the content even if the snapshot is pruned while it is being read.
        let to = to.to_owned();
        self.with_file(&part.name, move |path| match fs::hard_link(path, &to) {
            // An offline export stages its files on another file system, or as another user.
            Err(error) if matches!(error.kind(), ErrorKind::CrossesDevices | ErrorKind::PermissionDenied) => {
                fs::copy(path, &to).map(drop)
            }
            linked => linked,
        })
        .await
    }

    fn is_remote(&self) -> bool {
        false
    }
}

#[async_trait]
impl Store for LocalStore {
    async fn list(&self) -> Result<Listing, Error> {
        let root = self.root.clone();
        blocking(move || {
            let mut listing = Listing::new();
            if !root.exists() {
                return Ok(listing);
            }
            for folder in fs::read_dir(root)? {
                let folder = folder?;
                for file in fs::read_dir(folder.path())? {
                    let file = file?;
                    let name = format!("{}/{}", folder.file_name().display(), file.file_name().display());
                    // The file may have been deleted since.
                    listing.extend(file.metadata().ok().map(|metadata| (name, metadata.len())));
                }
            }
            Ok(listing)
        })
        .await
    }

    async fn read(&self, name: &str) -> Result<Bytes, Error> {
        self.with_file(name, |path| fs::read(path).map(Bytes::from)).await
    }

    async fn write(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let area = self.staging.clone();
        self.with_file(name, move |path| {
            let staging = area.create()?;
            File::create(staging.path("new"))?.write_all(&content)?;
            move_durably(&staging.path("new"), path)
        })
        .await
    }

    async fn upload(&self, name: &str, from: &Path) -> Result<(), Error> {
        let from = from.to_owned();
        self.with_file(name, move |path| move_durably(&from, path)).await
    }

    async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.with_file(name, |path| fs::remove_file(path)).await {
            Err(Error::Missing(_)) => Ok(()),
            result => result,
        }
    }
}

fn move_durably(from: &Path, to: &Path) -> io::Result<()> {
    let folder = to.parent().ok_or(ErrorKind::InvalidInput)?;
    let created = !folder.exists();
    fs::create_dir_all(folder)?;
    File::open(from)?.sync_all()?;
    fs::rename(from, to)?;
    // A new class folder, and possibly the root, must be synced in their parents too.
    folder.ancestors().take(if created { 3 } else { 1 }).try_for_each(|folder| File::open(folder)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_name_cannot_escape_the_store_directory() {
        let state = tempfile::tempdir().unwrap();
        let store = LocalStore::new(state.path(), StagingArea::new(state.path(), None));
        store.write("a/b", "content".into()).await.unwrap();
        assert_eq!(store.list().await.unwrap(), Listing::from([("a/b".into(), 7)]));
        assert_eq!(store.read_range("a/b", 3, 100).await.unwrap(), "tent");
        fs::write(state.path().join("secret"), "key").unwrap();
        for name in ["../secret", "a/../../secret", "/etc/passwd", "a", "a/"] {
            assert!(matches!(store.read(name).await, Err(Error::Failed(_))), "{name}");
        }
    }
}
