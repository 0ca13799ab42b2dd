//! Closes the state directory to the machine's other users, because the log in it has every command.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;

/// Creates the directory if it is missing. Keeps the group's access, on which a pod's `fsGroup` relies.
///
/// A volume that belongs to another user stays as it is, as does a shared directory such as `/tmp`.
pub(super) fn close_to_others(state: &Path) -> io::Result<()> {
    fs::create_dir_all(state)?;
    let metadata = fs::metadata(state)?;
    let mode = Mode::from_raw_mode(metadata.mode());
    let is_own = metadata.uid() == rustix::process::geteuid().as_raw();
    if is_own && mode.intersects(Mode::RWXO) && !mode.contains(Mode::SVTX) {
        fs::set_permissions(state, Permissions::from_mode(mode.difference(Mode::RWXO).as_raw_mode()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_access_of_other_users_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        let mode = || fs::metadata(&state).unwrap().mode() & 0o7777;
        close_to_others(&state).unwrap();
        assert_eq!(mode() & 0o007, 0);
        for (before, after) in [(0o755, 0o750), (0o2777, 0o2770), (0o1777, 0o1777)] {
            fs::set_permissions(&state, Permissions::from_mode(before)).unwrap();
            close_to_others(&state).unwrap();
            assert_eq!(mode(), after);
        }
    }
}
