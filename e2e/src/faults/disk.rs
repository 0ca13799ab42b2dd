//! Disk faults: replaces a sidecar's state volume with a small disk that can be filled, or one that can be
//! frozen.
//!
//! Test cluster nodes share one disk, so no write to an emptyDir fails. The volume is therefore copied and
//! replaced while the sidecar is suspended, and the restarted sidecar finds its state on the new disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::fstatvfs;
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::cluster::node;
use crate::cluster::process::{self, Program};
use crate::faults::node_of;

/// The volume of a pod in which its sidecar keeps its state.
const VOLUME: &str = "decree-state";

/// Copies the volume `$1` to the disk that one of the next two scripts mounted at `$2`, then mounts that disk
/// over `$1`.
const REPLACE: &str = r#"
cp -a "$1/." "$2/"
mount --bind "$2" "$1"
umount "$2"
rmdir "$2"
"#;

/// Mounts a tmpfs with `$3` KiB of free space beyond the current contents.
const MOUNT_TMPFS: &str = r#"
used=$(du -sk "$1" | cut -f1)
mkdir "$2"
mount -t tmpfs -o size=$((used + $3))k decree-disk "$2"
"#;

/// Mounts a loop device. Its backing file is freed with the last unmount.
const MOUNT_LOOP_DEVICE: &str = r#"
PATH="$PATH:/usr/sbin:/sbin"
truncate -s 1G "$2.file"
mkfs.ext4 -q -F "$2.file"
mkdir "$2"
mount -o loop "$2.file" "$2"
rm "$2.file"
"#;

/// Enlarges the volume `$1`, because an untruncated log keeps growing.
const ENLARGE: &str = r#"if mountpoint -q "$1"; then mount -o remount,size=1g "$1"; fi"#;

/// Location of a replaced disk.
#[derive(Debug)]
struct Mount {
    cluster: TestCluster,
    node: usize,
    /// PID of the node's containerd, whose mount namespace holds the mount.
    runtime: u32,
    volume: PathBuf,
}

/// A sidecar disk with little free space.
#[derive(Debug)]
pub struct SmallDisk {
    location: Mount,
    filler: PathBuf,
}

/// A sidecar disk that can be frozen.
#[derive(Debug)]
pub struct FreezableDisk(Mount);

/// Guard that unfreezes the disk on drop.
#[derive(Debug)]
pub struct FreezeGuard<'a>(&'a Mount);

impl TestCluster {
    /// Gives a pod's sidecar a disk with `free_kib` of free space. Kills the sidecar, because a running
    /// process cannot switch disks.
    pub fn small_disk(&self, pod: &Value, container: &str, free_kib: u64) -> Result<SmallDisk> {
        let location = self.replace_disk(pod, container, MOUNT_TMPFS, &[free_kib.to_string()])?;
        // The mount is visible only in the node's mount namespace.
        let root = PathBuf::from(format!("/proc/{}/root", location.runtime));
        let disk = root.join(location.volume.strip_prefix("/").unwrap_or(&location.volume));
        Ok(SmallDisk { filler: disk.join("filler"), location })
    }

    /// Gives a pod's sidecar a dedicated disk. Kills the sidecar.
    pub fn freezable_disk(&self, pod: &Value, container: &str) -> Result<FreezableDisk> {
        self.replace_disk(pod, container, MOUNT_LOOP_DEVICE, &[]).map(FreezableDisk)
    }

    fn replace_disk(
        &self,
        pod: &Value,
        container: &str,
        mount: &str,
        extra_arguments: &[String],
    ) -> Result<Mount> {
        let node = node_of(pod)?;
        let uid = pod["metadata"]["uid"].as_str().context("find a pod's uid")?;
        let pod_directory = node::pods(self, node).join(uid);
        let volume = pod_directory.join("volumes/kubernetes.io~empty-dir").join(VOLUME);
        let runtime = process::pid(self, &node::runtime_name(node)).context("find the node's containerd")?;
        let location = Mount { cluster: self.clone(), node, runtime, volume };
        let sidecar = self.container_process(pod, container)?;

        let stopped = sidecar.stop()?;
        let arguments = [&[pod_directory.join("other-disk").display().to_string()], extra_arguments].concat();
        location.run(&format!("{mount}{REPLACE}"), &arguments).context("replace the sidecar's disk")?;
        sidecar.kill()?;
        drop(stopped);
        Ok(location)
    }
}

impl Mount {
    /// Runs a script on the node, with the volume's directory as `$1`.
    fn run(&self, script: &str, extra_arguments: &[String]) -> Result<()> {
        Program::new(format!("disk-node{}", self.node), crate::cluster::node_name(self.node), "sh")
            .in_namespaces_of(self.runtime)
            .args(["-ec", script, "disk"])
            .args([self.volume.display().to_string()])
            .args(extra_arguments.iter().cloned())
            .run(&self.cluster)
            .map(drop)
    }
}

impl FreezableDisk {
    /// Freezes the file system so that writes block, like a cloud disk that is being migrated or throttled.
    pub fn freeze(&self) -> Result<FreezeGuard<'_>> {
        self.0
            .run(r#"PATH="$PATH:/usr/sbin:/sbin"; fsfreeze --freeze "$1""#, &[])
            .context("freeze a disk")?;
        Ok(FreezeGuard(&self.0))
    }
}

impl Drop for FreezableDisk {
    /// The kubelet cannot remove a directory with an unknown mount, so the pod would never finish
    /// terminating. The running sidecar keeps the disk, but a restarted one would see the state from before
    /// the replacement.
    fn drop(&mut self) {
        if let Err(error) = self.0.run(r#"umount "$1""#, &[]) {
            eprintln!("failed to unmount a disk, which blocks the deletion of its pod: {error:#}");
        }
    }
}

impl Drop for FreezeGuard<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.run(r#"PATH="$PATH:/usr/sbin:/sbin"; fsfreeze --unfreeze "$1""#, &[]) {
            eprintln!("failed to unfreeze a disk: {error:#}");
        }
    }
}

impl SmallDisk {
    /// Fills the disk, as another process on it might. Returns the number of bytes written.
    pub fn fill(&self) -> Result<u64> {
        let mut file = File::create(&self.filler).with_context(|| describe(&self.filler))?;
        let mut bytes = 0;
        let mut chunk = vec![0; 1 << 20];
        while !chunk.is_empty() {
            match file.write_all(&chunk) {
                Ok(()) => bytes += chunk.len() as u64,
                Err(error) if error.kind() == ErrorKind::StorageFull => chunk.truncate(chunk.len() / 2),
                Err(error) => return Err(error).with_context(|| describe(&self.filler)),
            }
        }
        ensure!(bytes > 0, "no free space to fill at {}", self.filler.display());
        Ok(bytes)
    }

    /// Fills the disk until `1/part` of it is free.
    pub fn fill_leaving(&self, part: u64) -> Result<()> {
        let what = || describe(&self.filler);
        let mut file = File::options().append(true).create(true).open(&self.filler).with_context(what)?;
        let disk = fstatvfs(&file).with_context(what)?;
        let bytes = disk.f_bavail.saturating_sub(disk.f_blocks / part) * disk.f_frsize;
        io::copy(&mut io::repeat(0).take(bytes), &mut file).map(drop).with_context(what)
    }

    /// Deletes the filler and enlarges the disk. Succeeds if the disk was removed with its pod.
    pub fn free(&self) -> Result<()> {
        match fs::remove_file(&self.filler) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| describe(&self.filler));
            }
            Ok(()) | Err(_) => {}
        }
        self.location.run(ENLARGE, &[]).context("enlarge a sidecar's disk")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = self.free() {
            eprintln!("failed to free a full disk: {error:#}");
        }
    }
}

fn describe(filler: &Path) -> String {
    format!("fill the disk with {}", filler.display())
}
