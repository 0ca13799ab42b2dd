//! A volume's snapshots as blocks: kills, damage, a small disk, buckets and exports.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use decree_sidecar::backup::{self, Request};
use decree_wire::identity::Peer;
use decree_wire::position::Incarnation;
use serde_json::json;
use tempfile::TempDir;

use super::erasure::{self, SECRET};
use super::fixture::{Stores, enable};
use super::store_app::StoreApp;
use crate::support::authority::{When, peer};
use crate::support::member::{Member, static_group};
use crate::support::s3::{Conditions, S3Server};
use crate::support::{cpu, exports};
use crate::wait::{Deadline, until, until_some};

const DEFAULT_VOLUME_BYTES: usize = 1 << 30;

/// Creating 100,000 files takes minutes on a busy machine.
fn until_copied(what: &str, is_done: impl Fn() -> bool) {
    let deadline = Deadline::after(Duration::from_secs(300)).with_interval(Duration::from_millis(50));
    while !is_done() {
        deadline.blocking_tick(what);
    }
}

/// The only pod of an engine, which takes snapshots only on request.
struct Pod {
    stores: Stores,
    volume: TempDir,
    uid: String,
    state_limit: usize,
}

impl Pod {
    fn new() -> Self {
        let stores = Stores::new(1, |document| {
            enable(document, 1_000_000, &json!({"volume": {}}));
        });
        Self {
            stores,
            volume: TempDir::new().unwrap(),
            uid: String::new(),
            state_limit: DEFAULT_VOLUME_BYTES,
        }
    }

    fn member(&self) -> &Member {
        &self.stores.members.all[0]
    }

    /// Starts the sidecar of a new pod on the same claims.
    fn start_sidecar(&mut self) {
        self.stores.members.kill();
        self.stores.apps[0] = None;
        self.uid = uuid::Uuid::new_v4().to_string();
        self.stores.members.certify_as(0, &Peer { uid: self.uid.clone(), ..peer("a-0") }, When::Now);
        self.stores.members.all[0].environment = vec![
            ("DECREE_VOLUME", self.volume.path().display().to_string()),
            ("DECREE_POD_UID", self.uid.clone()),
            ("DECREE_RESTART", "Pod".into()),
            ("DECREE_STATE_LIMIT", self.state_limit.to_string()),
        ];
        self.stores.members.start();
    }

    /// Also checks the application's state.
    fn start_app(&mut self) {
        let marker = self.volume.path().join(".decree");
        until_copied("the volume is released", || {
            fs::read_to_string(&marker).is_ok_and(|text| text.contains(&self.uid))
        });
        self.stores.apps[0] = Some(StoreApp::start(self.stores.ports[0], Some(self.volume.path().into())));
        self.stores.until_equal();
    }

    fn start(&mut self) {
        self.start_sidecar();
        self.start_app();
    }

    fn start_on_an_empty_volume(&mut self) {
        self.stores.members.kill();
        self.volume = TempDir::new().unwrap();
        self.start();
    }

    /// Adds compressible files that no command has written, so that only a snapshot can bring them back.
    fn fill(&mut self, files: usize, bytes: usize) {
        for n in 0..files {
            let content = format!("{n:>64}").repeat(bytes / 64);
            fs::write(self.volume.path().join(format!("bulk-{n}")), &content).unwrap();
            self.stores.expected.insert(format!("bulk-{n}"), content);
        }
    }

    fn request_snapshot(&mut self) -> u64 {
        self.stores.write(5);
        until_some("a snapshot is requested", || {
            let response = self.member().call("POST", "/v1/snapshots", "");
            (response.status == 202).then(|| response.json()["position"].as_u64().unwrap())
        })
    }

    fn take_snapshots(&mut self, count: usize) {
        for _ in 0..count {
            let position = self.request_snapshot();
            until_copied("a snapshot", || self.stores.kept(0).pop() >= Some(position));
            until("the round ends", || self.stores.snapshots(0)["busy"] == false);
        }
    }

    fn kept_copy(&self) -> PathBuf {
        self.member().state().join("snapshot-staging/volume-copy")
    }

    /// Polls much faster than `until`, to interrupt the step that `path` is part of.
    fn kill_once_written(&mut self, path: &Path) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !fs::read(path).is_ok_and(|content| content.first().is_some_and(|byte| *byte != 0)) {
            assert!(Instant::now() < deadline, "{path:?} was not written");
            std::thread::sleep(Duration::from_micros(200));
        }
        self.stores.members.kill();
    }
}

#[test]
fn kills_during_a_capture_and_a_restore_lose_nothing() {
    let mut pod = Pod::new();
    pod.start();
    pod.fill(40, 1 << 20);
    pod.take_snapshots(2);
    pod.stores.overwrite("added", 1);
    pod.request_snapshot();
    pod.kill_once_written(&pod.kept_copy().join("added"));

    pod.volume = TempDir::new().unwrap();
    pod.start_sidecar();
    pod.kill_once_written(&pod.volume.path().join("bulk-0"));
    pod.stores.members.start();
    pod.start_app();
    pod.take_snapshots(1);
    pod.start();
}

#[test]
fn an_erasure_rewrites_the_packs_and_deletes_the_kept_copy() {
    let mut pod = Pod::new();
    pod.member().extend("eraseAfterMs", json!(86_400_000));
    pod.start();
    pod.fill(4, 1 << 20);
    pod.stores.send(0, "PUT", "secret", "private", SECRET);
    pod.take_snapshots(2);
    pod.stores.send(0, "DELETE", "forget", "private", "");
    pod.take_snapshots(3);
    assert!(erasure::remains(pod.member()).iter().any(|name| name.contains(".pack-")), "no pack is reused");
    let position = erasure::begin(pod.member());
    until("the erasure", || erasure::has_finished(pod.member(), position));
    assert_eq!(erasure::remains(pod.member()), [""; 0]);
    assert!(!pod.kept_copy().exists());
    pod.start_on_an_empty_volume();
}

#[test]
fn a_restore_that_meets_a_damaged_pack_uses_the_other_chain() {
    let mut pod = Pod::new();
    pod.start();
    pod.fill(1, 1 << 20);
    pod.take_snapshots(3);
    let kept = pod.stores.kept(0);
    let files = fs::read_dir(pod.member().state().join("snapshots/a")).unwrap();
    let paths = files.map(|file| file.unwrap().path().display().to_string());
    fs::write(paths.filter(|path| path.contains(".pack-")).min().unwrap(), "damaged").unwrap();
    pod.start_on_an_empty_volume();
    assert_eq!(pod.stores.snapshots(0)["restored"], kept[1]);
    pod.take_snapshots(1);
    until("the damage is replaced", || !pod.stores.has_trouble(0, "SnapshotDamaged"));
    pod.start_on_an_empty_volume();
}

#[test]
fn a_snapshot_that_fails_on_a_full_disk_succeeds_once_the_state_fits() {
    let mut pod = Pod { state_limit: 16 << 20, ..Pod::new() };
    pod.start();
    pod.fill(1, 1 << 20);
    pod.take_snapshots(1);
    let mut noise = vec![0; 20 << 20];
    getrandom::getrandom(&mut noise).unwrap();
    fs::write(pod.volume.path().join("noise"), noise).unwrap();
    let position = pod.request_snapshot();
    until("the failure", || {
        pod.member().trouble("SnapshotFailed").is_some_and(|why| why.contains("no space"))
    });
    fs::remove_file(pod.volume.path().join("noise")).unwrap();
    pod.member().until_snapshot(position);
    until("the failure is cleared", || !pod.stores.has_trouble(0, "SnapshotFailed"));
    pod.start_on_an_empty_volume();
}

fn outgrow_the_kept_copy(scale: usize) {
    let mut pod = Pod { state_limit: DEFAULT_VOLUME_BYTES / scale, ..Pod::new() };
    pod.start();
    for (mebibytes, is_kept) in [(100, true), (600, false)] {
        pod.fill(mebibytes / scale, 1 << 20);
        pod.take_snapshots(2);
        assert_eq!(pod.kept_copy().exists(), is_kept);
        assert_eq!(pod.member().status()["troubles"], json!([]));
    }
    pod.start_on_an_empty_volume();
}

#[test]
fn a_state_that_outgrows_the_kept_copy_is_saved_without_it() {
    outgrow_the_kept_copy(20);
}

#[test]
#[ignore = "writes 1.3 GiB: cargo verify --full"]
fn compressible_files_of_600_mib_are_saved_on_the_default_volume() {
    let _cpu = cpu::reserve();
    outgrow_the_kept_copy(1);
}

#[test]
#[ignore = "writes 300,000 files: cargo verify --full"]
fn a_hundred_thousand_files_take_few_objects_and_fit_the_default_memory_limit() {
    let _cpu = cpu::reserve();
    let mut pod = Pod { state_limit: 2 * DEFAULT_VOLUME_BYTES, ..Pod::new() };
    pod.start();
    pod.fill(100_000, 128);
    pod.take_snapshots(3);
    assert!(pod.kept_copy().exists());
    assert!(fs::read_dir(pod.member().state().join("snapshots/a")).unwrap().count() < 30);
    let saving = pod.member().peak_rss_kib();
    pod.start_on_an_empty_volume();
    let restoring = pod.member().peak_rss_kib();
    println!("peak memory: {saving} KiB while saving, {restoring} KiB while restoring");
    assert!(saving.max(restoring) < 128 << 10);
}

#[test]
fn both_chains_move_from_the_volume_to_a_bucket_and_on_to_another() {
    let [old, new] = [(); 2].map(|()| S3Server::start(Conditions::Enforced));
    let mut pod = Pod::new();
    pod.start();
    pod.fill(1, 1 << 20);
    pod.take_snapshots(5);
    let kept = pod.stores.kept(0);
    old.configure(pod.member());
    let local = pod.member().state().join("snapshots/a");
    until("the volume has no snapshot", || fs::read_dir(&local).unwrap().next().is_none());
    assert!(pod.stores.kept(0).contains(&kept[2]));

    pod.stores.members.kill();
    new.refuse_puts_of(Some(".manifest"));
    new.configure(pod.member());
    pod.member().extend("previousBuckets", json!([old.bucket()]));
    pod.start_on_an_empty_volume();
    until("the copy is interrupted", || new.refusals() > 0);
    pod.stores.members.kill();
    new.refuse_puts_of(None);
    pod.start();
    until("the copy", || pod.stores.has_trouble(0, "SnapshotsMoved") && pod.stores.kept(0).len() == 3);
    drop(old);
    pod.start_on_an_empty_volume();
    pod.take_snapshots(1);
}

#[test]
fn an_export_holds_every_pack_and_starts_another_engine() {
    let mut source = Pod::new();
    source.start();
    // Two packs with the same content.
    let content = "x".repeat(64 << 20);
    fs::write(source.volume.path().join("bulk"), &content).unwrap();
    source.stores.expected.insert("bulk".into(), content);
    source.take_snapshots(3);
    source.stores.write(3);
    let (_, file) = exports::from_running(source.member(), &Request::default());
    let summary = backup::verify(&file[..]).unwrap();
    assert!(file.starts_with(b"decree export\n\0\0\0\x02") && summary.snapshots[0].source == "volume");

    let mut pod = Pod::new();
    pod.stores.expected = std::mem::take(&mut source.stores.expected);
    drop(source);
    pod.member().reconfigure(|document| static_group(document).incarnation = Incarnation("imported".into()));
    pod.member().extend("import", json!({"firstPosition": summary.first_position}));
    pod.start_sidecar();
    until("the import", || {
        !pod.member().status().is_null()
            && exports::exchange(pod.member().api(), "PUT", "/v1/import", file.clone()).0 == 200
    });
    pod.start_app();
}

#[test]
fn a_volume_whose_journal_is_damaged_gets_no_replay_even_if_only_the_container_is_to_restart() {
    let mut pod = Pod::new();
    pod.start();
    pod.stores.write(3);
    pod.stores.members.kill();
    pod.stores.apps[0] = None;
    let paths = fs::read_dir(pod.member().state()).unwrap().map(|entry| entry.unwrap().path().join("rows"));
    let [rows] = &paths.filter(|path| path.exists()).collect::<Vec<_>>()[..] else { panic!("no journal") };
    fs::write(rows, [1; 100]).unwrap();
    pod.stores.members.all[0].environment.retain(|(name, _)| *name != "DECREE_RESTART");
    pod.stores.members.start();
    until("the eviction", || pod.member().status()["replica"]["callsFor"] == "Eviction");
    pod.start();
}
