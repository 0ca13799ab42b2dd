//! One cgroup per host in every hierarchy, so that teardown finds all processes of a test cluster, even after
//! a crash.
//!
//! cgroup v1 has one hierarchy per controller. cgroup v2 has a single hierarchy, in which only leaf groups
//! may contain processes (see the kernel's Documentation/admin-guide/cgroup-v2.rst).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::TestCluster;
use crate::util::wait;

/// Creates a host's cgroups and returns their `cgroup.procs` files. A process joins by writing its PID to
/// them, and its children, including containers, inherit the membership.
pub(crate) fn create(cluster: &TestCluster, host: &str) -> Result<Vec<PathBuf>> {
    let mut members = Vec::new();
    for top in groups_of(cluster)? {
        let group = top.join(host);
        fs::create_dir_all(&group).with_context(|| format!("create {}", group.display()))?;
        if top.starts_with(ROOT) && is_unified() {
            [Path::new(ROOT), &top, &group].into_iter().try_for_each(delegate_controllers)?;
            let leaf = group.join("bed");
            fs::create_dir_all(&leaf).with_context(|| format!("create {}", leaf.display()))?;
            members.push(leaf.join("cgroup.procs"));
            continue;
        }
        // A new cpuset is empty and accepts no processes until it is configured.
        for parent in [&top, &group] {
            for file in ["cpuset.cpus", "cpuset.mems"] {
                inherit(parent, file)?;
            }
        }
        members.push(group.join("cgroup.procs"));
    }
    Ok(members)
}

/// Mount point of the unified (v2) hierarchy.
const ROOT: &str = "/sys/fs/cgroup";

/// Whether the machine uses only cgroup v2, which is Debian's default.
pub(crate) fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// A host's cgroup path relative to the v2 root.
pub(crate) fn below_root(cluster: &TestCluster, host: &str) -> PathBuf {
    Path::new("/").join(name(cluster)).join(host)
}

/// Enables all controllers of `group` for its children.
fn delegate_controllers(group: &Path) -> Result<()> {
    let read = fs::read_to_string(group.join("cgroup.controllers"));
    let controllers = read.with_context(|| format!("read the controllers of {}", group.display()))?;
    let all: Vec<String> = controllers.split_whitespace().map(|name| format!("+{name}")).collect();
    let file = group.join("cgroup.subtree_control");
    fs::write(&file, all.join(" ")).with_context(|| format!("write {}", file.display()))
}

fn inherit(group: &Path, file: &str) -> Result<()> {
    let path = group.join(file);
    let parent = group.with_file_name(file);
    if path.exists() && fs::read_to_string(&path)?.trim().is_empty() && parent.exists() {
        fs::write(&path, fs::read_to_string(parent)?).with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}

/// A host's group in each hierarchy, and the hierarchy's root.
pub(crate) fn roots(cluster: &TestCluster, host: &str) -> Result<Vec<(PathBuf, PathBuf)>> {
    let pair = |top: PathBuf| Some((top.join(host), top.parent()?.to_path_buf()));
    Ok(groups_of(cluster)?.into_iter().filter_map(pair).collect())
}

fn name(cluster: &TestCluster) -> String {
    format!("decree-bed-{}", cluster.name())
}

/// The test cluster's cgroup path in each hierarchy, whether or not it exists.
fn groups_of(cluster: &TestCluster) -> Result<Vec<PathBuf>> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("read the table of mounts")?;
    let hierarchies = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let target = fields.nth(1)?;
        let kind = fields.next()?;
        kind.starts_with("cgroup").then(|| Path::new(target).join(name(cluster)))
    });
    Ok(hierarchies.collect())
}

/// Kills all processes of the test cluster.
pub(crate) fn kill(cluster: &TestCluster) -> Result<()> {
    let groups = groups_of(cluster)?;
    wait::until_every(
        Duration::from_millis(20),
        "the test cluster's processes to exit",
        Duration::from_secs(30),
        || {
            let alive: BTreeSet<i32> = groups.iter().flat_map(|group| processes_below(group)).collect();
            for pid in alive.iter().filter_map(|pid| Pid::from_raw(*pid)) {
                // The process may have exited already.
                let _ = kill_process(pid, Signal::KILL);
            }
            anyhow::ensure!(alive.is_empty(), "still running: {alive:?}");
            Ok(Some(()))
        },
    )
}

fn processes_below(group: &Path) -> Vec<i32> {
    let procs = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    let mut found: Vec<i32> = procs.lines().filter_map(|line| line.parse().ok()).collect();
    for child in children(group) {
        found.extend(processes_below(&child));
    }
    found
}

fn children(group: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(group) else { return Vec::new() };
    entries.filter_map(|entry| entry.ok().map(|entry| entry.path())).filter(|path| path.is_dir()).collect()
}

/// Removes the test cluster's cgroups, which must contain no processes.
pub(crate) fn remove(cluster: &TestCluster) -> Result<()> {
    let groups = groups_of(cluster)?;
    // The kernel releases a cgroup shortly after its last process exits.
    wait::until_every(
        Duration::from_millis(20),
        "control groups to be removed",
        Duration::from_secs(10),
        || {
            groups.iter().try_for_each(|group| remove_tree(group))?;
            Ok(Some(()))
        },
    )
}

fn remove_tree(group: &Path) -> Result<()> {
    if !group.exists() {
        return Ok(());
    }
    children(group).iter().try_for_each(|child| remove_tree(child))?;
    fs::remove_dir(group).with_context(|| format!("remove {}", group.display()))
}
