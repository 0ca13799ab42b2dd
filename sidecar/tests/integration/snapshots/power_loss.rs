//! All members lose power at once, under load and around snapshots. Kill tests cannot show this, because the kernel
//! still writes what a killed process has not synced.
//!
//! Each member's state is on an ext4 image. A copy of the mounted image has only what has reached the device.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::fixture::{Stores, compacted, enable, endpoints};
use crate::support::client::request;
use crate::support::cpu;
use crate::support::member::Member;
use crate::support::process::{compile_library, in_mount_namespace};
use crate::wait::{until, until_some};

const FOLDER: &str = "DECREE_TEST_POWER_LOSS";
const MEMBERS: usize = 3;
/// How long after a snapshot's first file each loss happens.
const DELAYS_MS: [u64; 4] = [2000, 0, 300, 50];
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Runs a shell script with `arguments` as `$1` and so on.
fn run(script: &str, arguments: &[&Path]) {
    let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
    let output = Command::new("sh").args(["-ec", &script, "sh"]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl Disk {
    fn create(image: PathBuf, mount_point: PathBuf) -> Self {
        run(r#"truncate -s 1G "$1"; mkfs.ext4 -q -E lazy_itable_init=1,lazy_journal_init=1 "$1""#, &[&image]);
        let disk = Self { image, mount_point };
        disk.mount();
        disk
    }

    /// The file system's journal is committed only by a sync.
    fn mount(&self) {
        run(r#"mount -o loop,commit=600,noinit_itable "$1" "$2""#, &[&self.image, &self.mount_point]);
    }

    fn drop_unsynced_data(&self) {
        let script = r#"cp --sparse=always "$1" "$1.copy"; umount "$2"; mv "$1.copy" "$1""#;
        run(script, &[&self.image, &self.mount_point]);
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The member can then delete its directory.
        let _ = Command::new("umount").arg("--lazy").arg(&self.mount_point).status();
    }
}

struct Group {
    disks: Vec<Disk>,
    stores: Stores,
    boot_id: PathBuf,
    /// Syncs do nothing while this file exists.
    skip_sync: PathBuf,
    losses: usize,
    acknowledged: BTreeSet<String>,
}

impl Group {
    fn start(folder: &Path, source: &Value) -> Self {
        let boot_id = folder.join("boot-id");
        fs::write(&boot_id, uuid::Uuid::new_v4().to_string()).unwrap();
        run(r#"mount --bind "$1" /proc/sys/kernel/random/boot_id"#, &[&boot_id]);
        let library = compile_library(folder, include_str!("skip_sync.c"));
        let skip_sync = folder.join("skip-sync");
        let mut stores = Stores::new(MEMBERS, |document| enable(document, 40, source));
        let mut disks = Vec::new();
        for member in &mut stores.members.all {
            member.environment.push(("LD_PRELOAD", library.display().to_string()));
            member.environment.push(("SKIP_SYNC", skip_sync.display().to_string()));
            disks.push(Disk::create(folder.join(&member.pod), member.state()));
        }
        Self { disks, stores: stores.running(), boot_id, skip_sync, losses: 0, acknowledged: BTreeSet::new() }
    }

    fn snapshot_files(&self) -> BTreeSet<OsString> {
        let folders = self.disks.iter().map(|disk| disk.mount_point.join("snapshots/a"));
        let files = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten();
        files.filter_map(|file| Some(file.ok()?.file_name())).collect()
    }

    /// Writes through every member, and cuts the power `delay` after a new snapshot has begun to appear.
    fn lose_power(&mut self, delay: Duration) {
        self.losses += 1;
        let acknowledged = Mutex::new(Vec::new());
        let stop = CancellationToken::new();
        scope(|scope| {
            let _stop = stop.clone().drop_guard();
            for member in &self.stores.members.all {
                let proxy = member.proxy();
                let client = format!("{}-{}", self.losses, member.pod);
                let acknowledged = &acknowledged;
                let stop = &stop;
                scope.spawn(move || {
                    for n in (0..).take_while(|_| !stop.is_cancelled()) {
                        let id = format!("{client}-{n}");
                        if append(proxy, &id) {
                            acknowledged.lock().push(id);
                        }
                        sleep(WRITE_INTERVAL);
                    }
                });
            }
            until("writes are acknowledged", || acknowledged.lock().len() >= 10);
            let known = self.snapshot_files();
            until("a new snapshot", || !self.snapshot_files().is_subset(&known));
            sleep(delay);
            self.stores.members.kill();
        });
        self.acknowledged.extend(acknowledged.into_inner());
        for disk in &self.disks {
            disk.drop_unsynced_data();
        }
        fs::write(&self.boot_id, uuid::Uuid::new_v4().to_string()).unwrap();
    }

    /// Restarts the group, and returns how many acknowledged writes it lacks once its copies agree.
    fn recover(&mut self) -> usize {
        self.stores.restart_pods();
        let marker = format!("after-{}", self.losses);
        let stores = &mut self.stores;
        let ids = until_some("all copies have a new write, and agree", || {
            for n in 0..MEMBERS {
                if stores.members.all[n].status()["replica"]["callsFor"] == "ContainerRestart" {
                    stores.restart_app(n);
                }
            }
            if !stores.members.all.iter().all(Member::is_ready)
                || !append(stores.members.all[0].proxy(), &marker)
            {
                return None;
            }
            let mut data = stores.app(0).data();
            let agree = (1..MEMBERS).all(|n| stores.app(n).data() == data);
            if agree { data.remove("ids") } else { None }
        });
        let applied: BTreeSet<&str> = ids.split_terminator(',').collect();
        assert_eq!(applied.len(), ids.split_terminator(',').count(), "a write was applied twice: {ids}");
        self.acknowledged.iter().filter(|id| !applied.contains(id.as_str())).count()
    }
}

/// Appends `id` to the application's list. Returns whether that was acknowledged.
fn append(proxy: SocketAddr, id: &str) -> bool {
    let headers = [("ce-id", id), ("prefer", "wait=2")];
    request(proxy, "POST", "/data/ids", &headers, &format!("{id},")).status == 200
}

#[test]
#[ignore = "a process that the other test starts"]
fn child_machines() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    for (name, source) in [("commands", compacted()), ("endpoints", endpoints())] {
        let folder = folder.join(name);
        fs::create_dir(&folder).unwrap();
        let mut group = Group::start(&folder, &source);
        for delay in DELAYS_MS.map(Duration::from_millis) {
            group.lose_power(delay);
            assert_eq!(group.recover(), 0, "{name}: writes were lost {delay:?} after a snapshot");
        }
        group.stores.until_purged(0);
        let acknowledged = group.acknowledged.len();

        // The control: the same fault must lose writes if nothing is synced.
        fs::write(&group.skip_sync, "").unwrap();
        group.lose_power(Duration::ZERO);
        let lost = group.recover();
        assert!(lost > 0, "{name}: the fault drops no unsynced data");
        println!("{name}: all {acknowledged} writes survived, and {lost} were lost without syncs");
    }
}

#[test]
#[ignore = "needs loop devices: cargo verify --full"]
fn a_power_loss_of_all_members_loses_acknowledged_writes_only_without_syncs() {
    let _cpu = cpu::reserve();
    let folder = tempfile::tempdir().unwrap();
    let output = in_mount_namespace()
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "snapshots::power_loss::child_machines", "--ignored", "--nocapture"])
        .env(FOLDER, folder.path())
        .output()
        .unwrap();
    let text =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    println!("{text}");
    assert!(output.status.success() && text.contains("1 passed"));
}
