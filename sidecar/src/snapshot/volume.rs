//! The application's volume, when its files are the snapshot.
//!
//! A marker file records which class owns the volume and which pod it was prepared for. Until it names this pod,
//! an init container keeps the application from starting, so the sidecar can empty and restore the volume.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::part::PartReader;
use crate::util::file_lock::FileLock;

mod archive;
pub(crate) mod content;
pub(super) mod entry;
#[cfg(test)]
pub(super) mod fixture;
pub(super) mod folder;
pub(super) mod layout;
pub(crate) mod version;
pub(super) mod walk;

pub(crate) use archive::check as check_archive;
use folder::{IGNORED, MARKER, remove};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A claimed volume. The marker stays locked, so no other pod can claim it.
#[derive(Debug)]
pub(crate) struct Volume {
    root: PathBuf,
    marker: FileLock,
    /// The marker's first line.
    owner: String,
    pod_uid: String,
    released: AtomicBool,
    /// Held while the files are changed. A cancelled restore may still be running.
    writing: Mutex<()>,
}

impl Volume {
    /// Claims the volume for `owner`, the engine and class. Fails if it holds anyone else's files.
    pub(crate) fn claim(root: &Path, owner: &str, pod_uid: &str) -> io::Result<Self> {
        let path = root.join(MARKER);
        let owner = format!("{owner:?}\n");
        let is_empty = contents(root)?.is_empty();
        let foreign = || {
            io::Error::other(
                "it is not empty, and Decree has not marked it as this class's volume. Every rebuild erases the \
                 volume, so move its files elsewhere or use an empty one",
            )
        };
        if !is_empty && !path.exists() {
            return Err(foreign());
        }
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed());
        let marker = FileLock::acquire(options.open(&path)?).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                io::Error::other("another pod is using it. Give each pod its own volume")
            }
            _ => error,
        })?;
        let mut content = String::new();
        (&*marker).read_to_string(&mut content)?;
        if !is_empty && !content.starts_with(&owner) {
            return Err(foreign());
        }
        let released = content.strip_prefix(&owner) == Some(&released_line(pod_uid));
        if !released {
            marker.write_all_at(owner.as_bytes(), 0)?;
            marker.set_len(owner.len() as u64)?;
            marker.sync_all()?;
            File::open(root)?.sync_all()?;
        }
        Ok(Self {
            root: root.to_owned(),
            marker,
            owner,
            pod_uid: pod_uid.to_owned(),
            released: released.into(),
            writing: Mutex::new(()),
        })
    }

    /// Whether the application may have started. From then on, only a new pod can reset the volume.
    pub(crate) fn is_released(&self) -> bool {
        self.released.load(Ordering::SeqCst)
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Waits for the right to change the files, which ends with the release.
    pub(super) fn lock(&self) -> io::Result<MutexGuard<'_, ()>> {
        let writing = self.writing.lock();
        if self.is_released() {
            return Err(io::Error::other("the application may already be using the volume"));
        }
        Ok(writing)
    }

    /// Empties a volume that has not been released, then extracts `snapshot` into it if there is one.
    pub(crate) fn reset(&self, snapshot: Option<PartReader>) -> io::Result<()> {
        let _writing = self.lock()?;
        contents(&self.root)?.iter().try_for_each(|path| remove(path))?;
        snapshot.map_or(Ok(()), |snapshot| archive::extract(snapshot, &self.root))
    }

    /// Lets the application start.
    pub(crate) fn release(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        self.released.store(true, Ordering::SeqCst);
        self.marker.write_all_at(released_line(&self.pod_uid).as_bytes(), self.owner.len() as u64)?;
        self.marker.sync_all()
    }
}

/// Blocks until the sidecar of this pod has released the volume. The pod's conditions explain a long wait.
pub(crate) fn wait_until_released(root: &Path, pod_uid: &str) {
    while !is_released_to(root, pod_uid) {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Whether the application of this pod may have started on the volume.
pub(crate) fn is_released_to(root: &Path, pod_uid: &str) -> bool {
    let is_released =
        |content: String| content.split_once('\n').is_some_and(|(_, rest)| rest == released_line(pod_uid));
    fs::read_to_string(root.join(MARKER)).is_ok_and(is_released)
}

fn released_line(pod_uid: &str) -> String {
    format!("prepared for pod {pod_uid:?}\n")
}

fn contents(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(root)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !IGNORED.iter().any(|name| path.ends_with(name)));
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_or_own_unused_volume_is_claimed() {
        let root = tempfile::tempdir().unwrap();
        let claim = |owner, pod| Volume::claim(root.path(), owner, pod).map_err(|error| error.to_string());
        fs::create_dir(root.path().join("lost+found")).unwrap();
        fs::write(root.path().join("data"), "someone's").unwrap();
        assert!(claim("a", "1").unwrap_err().contains("not empty"));
        assert!(!root.path().join(MARKER).exists());

        fs::remove_file(root.path().join("data")).unwrap();
        let first = claim("a", "1").unwrap();
        first.release().unwrap();
        assert!(first.reset(None).is_err());
        wait_until_released(root.path(), "1");
        fs::write(root.path().join("data"), "ours").unwrap();
        assert!(claim("a", "2").unwrap_err().contains("another pod"));
        drop(first);

        assert!(claim("b", "2").unwrap_err().contains("not empty"));
        assert!(claim("a", "1").unwrap().is_released(), "the sidecar restarted");
        let next_pod = claim("a", "2").unwrap();
        assert!(!next_pod.is_released());
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("kept"), "").unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
        next_pod.reset(None).unwrap();
        assert_eq!(contents(root.path()).unwrap(), Vec::<PathBuf>::new());
        assert!(outside.path().join("kept").exists() && root.path().join("lost+found").exists());
    }
}
