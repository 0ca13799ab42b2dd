//! Locks a target directory to one checkout. Two checkouts that built there concurrently would run each
//! other's binaries.

use std::fs::{self, File};
use std::io::{Read, Result, Seek, Write};
use std::path::Path;
use std::process;

use crate::copy::{sync, with_path};

/// Lock file. It holds the checkout's path, followed by the processes that use its build.
const NAME: &str = "decree-checkout";

/// Claims `target` for a checkout and syncs `copy` with it. Returns `false` if another checkout is using
/// `target`. The claim lasts until this process exits, including across `exec`.
///
/// # Errors
/// If a file cannot be read, or `target` is not writable.
pub(crate) fn claim(target: &Path, checkout: &Path, copy: &Path) -> Result<bool> {
    fs::create_dir_all(target).map_err(|error| with_path(target, &error))?;
    let path = target.join(NAME);
    let lock_file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
    let mut lock_file = lock_file.map_err(|error| with_path(&path, &error))?;
    lock_file.lock()?;
    let mut text = String::new();
    lock_file.read_to_string(&mut text)?;
    let (last, users) = text.split_once('\n').unwrap_or((&text, ""));
    let checkout_path = checkout.display().to_string();
    let this = user(process::id());
    let mut users: Vec<&str> = users.lines().filter(|known| is_alive(known)).collect();
    if last != checkout_path {
        if users.iter().any(|user| Some(*user) != this.as_deref()) {
            return Ok(false);
        }
        users.clear();
    }
    sync(checkout, copy, target)?;
    users.extend(this.as_deref().filter(|this| !users.contains(this)));
    lock_file.set_len(0)?;
    lock_file.rewind()?;
    lock_file.write_all(format!("{checkout_path}\n{}", users.join("\n")).as_bytes())?;
    Ok(true)
}

/// Identifies a process by PID and start time (field 22 of `stat`, see proc(5)), which guards against PID
/// reuse.
fn user(id: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    // An exited process remains as a zombie until its parent reaps it.
    let is_running = fields.first().is_some_and(|state| !matches!(*state, "Z" | "X"));
    let start_time = fields.get(19)?;
    is_running.then(|| format!("{id} {start_time}"))
}

fn is_alive(known: &str) -> bool {
    let id = known.split(' ').next().and_then(|id| id.parse().ok());
    id.and_then(user).is_some_and(|user| user == known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_checkout_can_claim_the_target_directory_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let target = directory.path().join("target");
        let copy = target.join("copy");
        let clones = ["a", "b"].map(|name| directory.path().join(name));
        for (clone, text) in clones.iter().zip(["a", "b"]) {
            fs::create_dir_all(clone).unwrap();
            fs::write(clone.join("lib.rs"), text).unwrap();
        }
        let claims = |clone: usize| claim(&target, &clones[clone], &copy).unwrap();
        let compiled = || fs::read_to_string(copy.join("lib.rs")).unwrap();
        assert!(claims(0) && compiled() == "a");
        assert!(claims(1) && compiled() == "b", "the only user may switch checkouts");
        let mut other = process::Command::new("sleep").arg("60").spawn().unwrap();
        let lock_file =
            |user: &str| fs::write(target.join(NAME), format!("{}\n{user}", clones[1].display())).unwrap();
        lock_file(&user(other.id()).unwrap());
        assert!(!claims(0) && compiled() == "b" && claims(1), "another process holds the claim");
        lock_file(&format!("{} 1", other.id()));
        assert!(claims(0), "the PID was reused");
        other.kill().and_then(|()| other.wait()).unwrap();
    }
}
