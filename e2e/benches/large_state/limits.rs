//! Gives each agent a pod's memory limits and a cloud disk's read rate, with cgroup v1.
//!
//! The page cache counts toward a memory limit, so a large database is then really read from the disk. Writes are not
//! slowed, because cgroup v1 does not limit those that go through the page cache.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise, major, minor};

use crate::engine::Engine;

const SIDECAR_BYTES: u64 = 128 << 20;
const APPLICATION_BYTES: u64 = 512 << 20;
const READ_BYTES_PER_SECOND: u64 = 125 << 20;

/// The cgroups that it has created. It must outlive the engine's processes.
#[derive(Default)]
pub(crate) struct Limits {
    groups: BTreeSet<PathBuf>,
    limited: BTreeSet<i32>,
}

impl Limits {
    /// Limits the processes that have started since the last call.
    pub(crate) fn apply(&mut self, engine: &Engine) -> Result<()> {
        // The list may just be being replaced.
        for agent in engine.session.agents().unwrap_or_default() {
            let directory = engine.directory(&agent);
            let processes = [
                ("sidecar", agent.sidecar_pid, SIDECAR_BYTES),
                ("application", agent.application_pid, APPLICATION_BYTES),
            ];
            for (role, pid, bytes) in processes {
                let Some(pid) = pid.filter(|pid| self.limited.insert(*pid)) else { continue };
                let device = directory.metadata()?.dev();
                let rate = format!("{}:{} {READ_BYTES_PER_SECOND}", major(device), minor(device));
                let container = format!("{}-{role}", agent.name);
                self.join(pid, "memory", &container, "memory.limit_in_bytes", &bytes.to_string())?;
                self.join(pid, "blkio", &agent.name, "blkio.throttle.read_bps_device", &rate)?;
                forget_cached(&directory);
            }
        }
        Ok(())
    }

    fn join(&mut self, pid: i32, controller: &str, name: &str, setting: &str, value: &str) -> Result<()> {
        let group =
            PathBuf::from(format!("/sys/fs/cgroup/{controller}/decree-bench-{}-{name}", std::process::id()));
        if self.groups.insert(group.clone()) {
            fs::create_dir(&group).context("create a cgroup, which needs root and cgroup v1")?;
            fs::write(group.join(setting), value).with_context(|| format!("set {setting}"))?;
        }
        // The process may have exited.
        let _ = fs::write(group.join("cgroup.procs"), pid.to_string());
        Ok(())
    }
}

impl Drop for Limits {
    fn drop(&mut self) {
        for group in &self.groups {
            if let Err(error) = fs::remove_dir(group) {
                eprintln!("cannot remove {}: {error}", group.display());
            }
        }
    }
}

/// Drops the pages that were cached before a limit applied. It skips files that are deleted meanwhile.
fn forget_cached(directory: &Path) {
    for path in directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            forget_cached(&path);
        } else if path.is_file()
            && let Ok(file) = fs::File::open(&path)
        {
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
    }
}
