//! Removes a test cluster in any state, without relying on records from startup.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::TestCluster;
use crate::cluster::{cgroup, network};
use crate::util::command::run_uncaptured;

/// A lazy unmount does not block.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(60);

/// Removes all processes, cgroups, network namespaces, mounts and files.
pub(crate) fn everything(cluster: &TestCluster) -> Result<()> {
    all_but_logs(cluster)?;
    let directory = cluster.dir();
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("remove {}", directory.display()))?;
    }
    Ok(())
}

/// Like [`everything`], but keeps the logs for diagnosing a failed startup.
pub(crate) fn all_but_logs(cluster: &TestCluster) -> Result<()> {
    let directory = cluster.dir();
    let _ = fs::remove_file(cluster.ready_file());
    // All processes, including containers and their shims, are in the test cluster's cgroups. Killing them
    // also releases the nodes' mounts and the pods' network namespaces.
    cgroup::kill(cluster)?;
    cgroup::remove(cluster)?;
    network::remove(cluster)?;
    unmount_below(&directory)?;
    let remaining = processes_with_mounts_below(&directory)?;
    ensure!(
        remaining.is_empty(),
        "test cluster processes are still running outside its cgroups: {}",
        remaining.join(", ")
    );
    let Ok(entries) = fs::read_dir(&directory) else { return Ok(()) };
    for entry in entries {
        let path = entry?.path();
        if path == cluster.logs() {
            continue;
        }
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("remove {}", path.display()))?;
    }
    Ok(())
}

/// Finds containers and other processes in a node's mount namespace, by their mounts alone.
fn processes_with_mounts_below(directory: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let below = format!("{}/", directory.display());
    for process in fs::read_dir("/proc").context("list the processes")? {
        let process = process?.path();
        // Skip entries that are not processes, and processes that have just exited.
        let Ok(mounts) = fs::read_to_string(process.join("mountinfo")) else { continue };
        if mounts.contains(&below) {
            let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
            found.push(format!("{} ({})", name.trim_end(), process.display()));
        }
    }
    Ok(found)
}

/// Unmounts anything that was mounted below `directory` manually, so that deleting the directory does not
/// delete the mounted content.
fn unmount_below(directory: &Path) -> Result<()> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("read the table of mounts")?;
    let targets = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .filter(|at| Path::new(at).starts_with(directory));
    for target in targets.collect::<Vec<_>>().into_iter().rev() {
        let status =
            run_uncaptured("umount", Command::new("umount").args(["--lazy", target]), UNMOUNT_TIMEOUT)?;
        ensure!(status.success(), "unmount {target}");
    }
    Ok(())
}
