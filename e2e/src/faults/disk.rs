//! Another disk under the state of a running sidecar: a small one to be filled up, or one that can stand still. The bed's nodes
//! have one disk for all, and limit no emptyDir; so it is exchanged while the process stands still, and the next one finds on it
//! what was there.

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

/// `$1` the volume's folder, `$2` one beside, on which the first of these mounts the disk.
const EXCHANGE: &str = r#"
cp -a "$1/." "$2/"
mount --bind "$2" "$1"
umount "$2"
rmdir "$2"
"#;

/// `$3`: what it has room for beyond what is there, in KiB.
const IN_MEMORY: &str = r#"
used=$(du -sk "$1" | cut -f1)
mkdir "$2"
mount -t tmpfs -o size=$((used + $3))k decree-disk "$2"
"#;

/// The file that it is on goes with the last mount.
const ON_A_FILE: &str = r#"
PATH="$PATH:/usr/sbin:/sbin"
truncate -s 1G "$2.file"
mkfs.ext4 -q -F "$2.file"
mkdir "$2"
mount -o loop "$2.file" "$2"
rm "$2.file"
"#;

/// `$1` the volume's folder: a log that is kept whole grows on.
const ENLARGE: &str = r#"if mountpoint -q "$1"; then mount -o remount,size=1g "$1"; fi"#;

/// Where a sidecar's exchanged disk is.
#[derive(Debug)]
struct Place {
    cluster: TestCluster,
    node: usize,
    /// The node's containerd, in whose namespace it is mounted.
    runtime: u32,
    volume: PathBuf,
}

/// A sidecar's disk, with little room on it.
#[derive(Debug)]
pub struct SmallDisk {
    place: Place,
    filler: PathBuf,
}

/// A sidecar's disk that can stand still.
#[derive(Debug)]
pub struct OwnDisk(Place);

/// Ends with this value.
#[derive(Debug)]
pub struct StandsStill<'a>(&'a Place);

impl TestCluster {
    /// Gives the sidecar of a listed pod a disk with so much room beyond what it has now. Its process is killed for it: one
    /// does not exchange a disk under a running one.
    pub fn small_disk(&self, pod: &Value, container: &str, room_kib: u64) -> Result<SmallDisk> {
        let place = self.exchange_disk(pod, container, IN_MEMORY, &[room_kib.to_string()])?;
        // As the node's own processes see it: the mount is in their namespace.
        let root = PathBuf::from(format!("/proc/{}/root", place.runtime));
        let disk = root.join(place.volume.strip_prefix("/").unwrap_or(&place.volume));
        Ok(SmallDisk { filler: disk.join("filler"), place })
    }

    /// Gives the sidecar of a listed pod a disk that nobody else is on. Its process is killed for it, too.
    pub fn own_disk(&self, pod: &Value, container: &str) -> Result<OwnDisk> {
        self.exchange_disk(pod, container, ON_A_FILE, &[]).map(OwnDisk)
    }

    fn exchange_disk(&self, pod: &Value, container: &str, mount: &str, others: &[String]) -> Result<Place> {
        let node = node_of(pod)?;
        let uid = pod["metadata"]["uid"].as_str().context("find a pod's uid")?;
        let own = node::pods(self, node).join(uid);
        let volume = own.join("volumes/kubernetes.io~empty-dir").join(VOLUME);
        let runtime = process::pid(self, &node::runtime_name(node)).context("find the node's containerd")?;
        let place = Place { cluster: self.clone(), node, runtime, volume };
        let sidecar = self.container_process(pod, container)?;

        let stopped = sidecar.stop()?;
        let arguments = [&[own.join("other-disk").display().to_string()], others].concat();
        place.run(&format!("{mount}{EXCHANGE}"), &arguments).context("exchange a sidecar's disk")?;
        sidecar.kill()?;
        drop(stopped);
        Ok(place)
    }
}

impl Place {
    /// Runs a script as the node; `$1` is the volume's folder.
    fn run(&self, script: &str, others: &[String]) -> Result<()> {
        Program::new(format!("disk-node{}", self.node), crate::cluster::node_name(self.node), "sh")
            .with_view_of(self.runtime)
            .args(["-ec", script, "disk"])
            .args([self.volume.display().to_string()])
            .args(others.iter().cloned())
            .run(&self.cluster)
            .map(drop)
    }
}

impl OwnDisk {
    /// From now on whoever writes to it waits, as on a disk of a cloud that is moved or throttled.
    pub fn stand_still(&self) -> Result<StandsStill<'_>> {
        self.0
            .run(r#"PATH="$PATH:/usr/sbin:/sbin"; fsfreeze --freeze "$1""#, &[])
            .context("freeze a disk")?;
        Ok(StandsStill(&self.0))
    }
}

impl Drop for OwnDisk {
    /// The kubelet takes away no folder with a disk on it that it has not mounted, and the pod would never be gone. The sidecar
    /// that runs keeps its disk; its next one would find what was there before.
    fn drop(&mut self) {
        if let Err(error) = self.0.run(r#"umount "$1""#, &[]) {
            eprintln!("a disk stays mounted, and keeps its pod: {error:#}");
        }
    }
}

impl Drop for StandsStill<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.run(r#"PATH="$PATH:/usr/sbin:/sbin"; fsfreeze --unfreeze "$1""#, &[]) {
            eprintln!("a disk stands still for ever: {error:#}");
        }
    }
}

impl SmallDisk {
    /// Takes all the room that there is, as somebody else on the same disk would; gives how much that was.
    pub fn fill(&self) -> Result<u64> {
        let mut file = File::create(&self.filler).with_context(|| describe(&self.filler))?;
        let (mut taken, mut piece) = (0, vec![0; 1 << 20]);
        while !piece.is_empty() {
            match file.write_all(&piece) {
                Ok(()) => taken += piece.len() as u64,
                Err(error) if error.kind() == ErrorKind::StorageFull => piece.truncate(piece.len() / 2),
                Err(error) => return Err(error).with_context(|| describe(&self.filler)),
            }
        }
        ensure!(taken > 0, "there was no room to take at {}", self.filler.display());
        Ok(taken)
    }

    /// Takes room until one part in so many of the disk is left.
    pub fn leave(&self, part: u64) -> Result<()> {
        let what = || describe(&self.filler);
        let mut file = File::options().append(true).create(true).open(&self.filler).with_context(what)?;
        let disk = fstatvfs(&file).with_context(what)?;
        let taken = disk.f_bavail.saturating_sub(disk.f_blocks / part) * disk.f_frsize;
        io::copy(&mut io::repeat(0).take(taken), &mut file).map(drop).with_context(what)
    }

    /// Gives the room back, and more for all that comes. A disk that went with its pod needs none.
    pub fn free(&self) -> Result<()> {
        match fs::remove_file(&self.filler) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| describe(&self.filler));
            }
            Ok(()) | Err(_) => {}
        }
        self.place.run(ENLARGE, &[]).context("enlarge a sidecar's disk")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(error) = self.free() {
            eprintln!("a disk stays full: {error:#}");
        }
    }
}

fn describe(filler: &Path) -> String {
    format!("fill a disk by {}", filler.display())
}
