//! Tracks which pod owns the state directory. A volume can outlive its pod, but the application's state does
//! not, so the previous pod's journals are invalid.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Result, Write};
use std::path::Path;

use crate::util::file_lock::FileLock;

/// Prefix of a journal directory's name, which ends with the boot id.
pub(super) const JOURNAL_PREFIX: &str = "journal-";

const NAME: &str = "pod";

/// Locks the directory for `pod` and deletes any other pod's journals. The lock is held until the returned
/// value is dropped.
pub(super) fn claim(folder: &Path, pod: &str) -> Result<FileLock> {
    let lock = FileLock::acquire(File::create(folder.join("lock"))?).map_err(|error| {
        let why = "if another sidecar uses this directory, give each pod a volume of its own";
        Error::new(error.kind(), format!("cannot lock the state directory ({error}); {why}"))
    })?;
    let owner_file = folder.join(NAME);
    match fs::read(&owner_file) {
        Ok(owner) if owner == pod.as_bytes() => return Ok(lock),
        Ok(_) if has_journal_of(folder, pod)? => tracing::warn!("repairing the name of the journal's owner"),
        Ok(_) => clear(folder, None)?,
        // Earlier builds wrote no owner file, and their volumes did not outlive the pod.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // If interrupted, the next start repeats this, as nothing has been written for this pod yet. Sync before
    // any other write: after a power loss, an empty owner file would look like another pod's and discard this
    // pod's journals.
    let temporary = folder.join("pod.new");
    let mut file = File::create(&temporary)?;
    file.write_all(pod.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, owner_file)?;
    sync(folder)?;
    Ok(lock)
}

/// Writes a second copy of the owner's name into a journal. If the first were damaged, the journal would otherwise be
/// deleted as another pod's, and the running application would receive every command again.
pub(super) fn label(journal: &Path, pod: &str) {
    if !is_labeled(journal, pod)
        && let Err(error) = fs::write(journal.join(NAME), pod)
    {
        tracing::warn!(%error, "cannot write the owner's name into the journal");
    }
}

fn is_labeled(journal: &Path, pod: &str) -> bool {
    fs::read(journal.join(NAME)).is_ok_and(|owner| owner == pod.as_bytes())
}

fn has_journal_of(folder: &Path, pod: &str) -> Result<bool> {
    Ok(fs::read_dir(folder)?.flatten().any(|entry| {
        entry.file_name().to_string_lossy().starts_with(JOURNAL_PREFIX) && is_labeled(&entry.path(), pod)
    }))
}

/// Whether any sidecar has left a journal in the directory.
pub(crate) fn has_journal(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with(JOURNAL_PREFIX))
}

/// Makes the journals look like those of an earlier boot, so that the application is rebuilt even if it kept running.
pub(crate) fn invalidate_journals(folder: &Path) -> Result<()> {
    let placeholder = folder.join(format!("{JOURNAL_PREFIX}invalid"));
    fs::create_dir_all(&placeholder)?;
    clear(folder, Some(&placeholder))?;
    sync(folder)
}

/// Syncs a directory so that renames in it survive a power loss.
pub(super) fn sync(folder: &Path) -> Result<()> {
    File::open(folder)?.sync_all()
}

fn clear(folder: &Path, except: Option<&Path>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(JOURNAL_PREFIX)
            && Some(entry.path().as_path()) != except
        {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_kept_for_the_same_pod_and_deleted_for_another() {
        let folder = tempfile::tempdir().unwrap();
        let journal = folder.path().join("journal-boot");
        let raft = folder.path().join("raft");
        fs::create_dir_all(&journal).unwrap();
        fs::create_dir_all(&raft).unwrap();
        for (pod, stays) in [("a", true), ("a", true), ("b", false)] {
            let _lock = claim(folder.path(), pod).unwrap();
            let other = claim(folder.path(), "c").unwrap_err().to_string();
            assert!(other.contains("a volume of its own"), "{other}");
            assert_eq!((journal.exists(), raft.exists()), (stays, true), "{pod}");
        }
    }
}
