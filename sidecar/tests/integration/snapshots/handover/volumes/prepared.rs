//! Handovers of a SQLite database that an old pod has prepared: what their pause reads, and a kill at each step.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use serde_json::json;

use super::sqlite_app::{SqliteApp, UNMIGRATED};
use super::{NEW, Pods, TIMEOUT_MS, enable, prepare};
use crate::support::client::request;
use crate::wait::Deadline;

/// Above the size from which a volume is prepared and a database is pinned.
const LARGE_KIB: u64 = 18 << 10;
const SMALL_KIB: u64 = 1 << 10;
/// An abort takes a lease, and the next attempt a backoff.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const COPIED: &str = "copied the changed files";
/// The magic numbers of ext4, XFS and Btrfs. On other file systems, the sidecar reads every file.
const VERSIONED: [u32; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

/// Sends the numbers from 0 on, each until some pod acknowledges it.
struct Writer {
    acknowledged: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    /// Returns the responses.
    thread: Option<JoinHandle<Vec<String>>>,
}

impl Writer {
    fn start(proxies: Vec<SocketAddr>) -> Self {
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let count = acknowledged.clone();
        let is_stopped = stop.clone();
        let thread = spawn(move || {
            let mut responses = Vec::new();
            let mut deadline = Deadline::after(WAIT_TIMEOUT);
            for proxy in proxies.iter().cycle() {
                let id = responses.len().to_string();
                let headers = [("ce-id", id.as_str()), ("prefer", "wait=2")];
                let response = request(*proxy, "POST", "/data/writes", &headers, &id);
                if response.status == 200 {
                    responses.push(response.body);
                    count.store(responses.len(), SeqCst);
                    deadline = Deadline::after(WAIT_TIMEOUT);
                    if is_stopped.load(SeqCst) {
                        break;
                    }
                }
                deadline.check("a write is acknowledged");
                sleep(Duration::from_millis(50));
            }
            responses
        });
        Self { acknowledged, stop, thread: Some(thread) }
    }

    fn finish(&mut self) -> Vec<String> {
        self.stop.store(true, SeqCst);
        self.thread.take().unwrap().join().unwrap()
    }
}

/// Two pods of the old revision and one of the new, under a steady load.
struct Release {
    pods: Pods,
    apps: [Option<SqliteApp>; 3],
    revisions: [&'static str; 3],
    kibibytes: u64,
    /// Keeps the new pod's application from starting.
    holds_start: bool,
    writer: Writer,
}

impl Release {
    fn start(kibibytes: u64, is_pinned: bool) -> Self {
        let stores = prepare(|document| enable(document, 1_000_000, &json!({"volume": {}})));
        stores.members.extend("fileChecks", json!({"a": 10_000}));
        if is_pinned {
            stores.members.extend("pinSqlite", json!(["a"]));
            stores.members.extend("pinsAnySize", json!(kibibytes < LARGE_KIB));
        }
        let volumes = std::array::from_fn(|_| tempfile::tempdir().unwrap());
        let mut pods = Pods { stores, volumes, uids: Default::default() };
        for n in 0..3 {
            pods.replace_pod(n, "old");
        }
        let writer = Writer::start((0..3).map(|n| pods.proxy(n)).collect());
        let apps = Default::default();
        let mut release = Self { pods, apps, revisions: ["old"; 3], kibibytes, holds_start: false, writer };
        release.until("the old revision is active", |pods| {
            pods.members.voters() == 3 && (0..3).all(|n| pods.rollout(n)["active"]["revision"] == "old")
        });
        release.until_written();
        assert_eq!(release.pods.members.all[0].call("POST", "/v1/snapshots", "").status, 202);
        release.until("every member has the snapshot", |pods| {
            (0..3).all(|n| !pods.kept(n).is_empty() && pods.snapshots(n)["busy"] == false)
        });
        release.add_standby();
        release.pods.release(2, TIMEOUT_MS);
        release
    }

    fn add_standby(&mut self) {
        self.pods.members.all[NEW].kill();
        self.apps[NEW] = None;
        self.revisions[NEW] = "new";
        self.pods.add_standby();
    }

    fn replace_pod(&mut self, n: usize) {
        self.pods.members.all[n].kill();
        self.apps[n] = None;
        self.pods.replace_pod(n, self.revisions[n]);
    }

    fn app(&self, n: usize) -> &SqliteApp {
        self.apps[n].as_ref().unwrap()
    }

    /// Does the work of the kubelet and the operator until `condition` holds.
    fn until(&mut self, what: &str, mut condition: impl FnMut(&Pods) -> bool) {
        let deadline = Deadline::after(WAIT_TIMEOUT);
        while !condition(&self.pods) {
            for n in 0..3 {
                if self.pods.members.all[n].status()["replica"]["callsFor"].is_string() {
                    self.replace_pod(n);
                } else if self.apps[n].is_none()
                    && self.pods.is_released(n)
                    && !(n == NEW && self.holds_start)
                {
                    let migrates = self.revisions[n] == "new";
                    let app =
                        SqliteApp::start(self.pods.ports[n], self.pods.volume(n), self.kibibytes, migrates);
                    self.apps[n] = Some(app);
                }
            }
            deadline.blocking_tick(what);
        }
    }

    fn until_written(&mut self) {
        let acknowledged = self.writer.acknowledged.clone();
        let before = acknowledged.load(SeqCst);
        self.until("further writes are acknowledged", |_| acknowledged.load(SeqCst) >= before + 3);
    }

    /// Waits until an old pod takes the snapshot ahead of the handover, and returns that pod.
    fn until_preparing(&mut self) -> usize {
        let mut provider = None;
        self.until("an old pod prepares the handover", |pods| {
            provider = (0..NEW).find(|n| pods.members.all[*n].output().contains("ahead of a handover"));
            provider.is_some()
        });
        provider.unwrap()
    }

    fn until_prepared(&mut self) {
        self.until("the new pod has the prepared snapshot", |pods| {
            pods.rollout(NEW)["prepared"] == true || pods.rollout(NEW)["role"] == "Incoming"
        });
    }

    /// Completes the rollout, and checks that every pod has each acknowledged write once, and the same migration.
    fn finish(&mut self) {
        self.holds_start = false;
        self.until("the new revision serves", |pods| {
            pods.is_ready(NEW) && pods.rollout(NEW)["role"] == "Active"
        });
        self.until_written();
        for n in 0..NEW {
            self.revisions[n] = "new";
            self.replace_pod(n);
            self.until("the next pod serves", |pods| pods.is_ready(n));
        }
        let responses = self.writer.finish();
        self.until("all replicas agree", |pods| {
            let replicas = [0, 1, 2].map(|n| pods.members.all[n].status()["replica"].take());
            let checked = &replicas[0]["stateCheck"];
            checked.is_object()
                && replicas.iter().all(|replica| {
                    replica["digest"] == replicas[0]["digest"]
                        && replica["stateCheck"]["hash"] == checked["hash"]
                })
        });
        let token = responses.last().unwrap();
        let mut migrated = responses.iter().skip_while(|response| *response == UNMIGRATED);
        assert!(token != UNMIGRATED && migrated.all(|response| response == token), "{responses:?}");
        let written: Vec<_> = (0..responses.len()).map(|id| id.to_string()).collect();
        for n in 0..3 {
            let app = self.app(n);
            assert_eq!(app.query("SELECT group_concat(body) FROM writes"), written.join(","), "pod {n}");
            assert_eq!(app.query("SELECT token FROM revision"), *token, "pod {n}");
            assert_eq!(app.query("PRAGMA integrity_check"), "ok", "pod {n}");
            assert!(!self.pods.has_trouble(n, "StateChanged") && !self.pods.has_trouble(n, "Disputed"));
        }
    }

    /// How many times the database's size was read in the pause: by the old pod, the restore and the origin.
    fn reads(&mut self, provider: usize) -> Option<[u64; 3]> {
        self.until("the new revision serves", |pods| pods.is_ready(NEW));
        let steps = [(provider, COPIED), (NEW, "restored the volume"), (NEW, COPIED)];
        let read = steps.map(|(n, message)| self.pods.logged(n, message)["read_bytes"].as_u64().unwrap());
        let file_system = rustix::fs::statfs(self.pods.volume(NEW)).unwrap().f_type as u32;
        VERSIONED.contains(&file_system).then(|| read.map(|bytes| bytes / (self.kibibytes * 1000)))
    }
}

#[test]
fn a_pinned_database_is_not_read_in_the_pause() {
    let mut release = Release::start(LARGE_KIB, true);
    let provider = release.until_preparing();
    release.until_prepared();
    release.app(provider).run("PRAGMA wal_checkpoint(PASSIVE)");
    assert!(release.reads(provider).is_none_or(|reads| reads == [0, 0, 0]));
    // A retired pod holds no pin.
    release.app(provider).run("PRAGMA wal_checkpoint(TRUNCATE)");
    release.finish();
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_database_without_a_pin_is_read_once_by_each_pod() {
    let mut release = Release::start(LARGE_KIB, false);
    let provider = release.until_preparing();
    release.until_prepared();
    release.app(provider).run("PRAGMA wal_checkpoint(TRUNCATE)");
    assert!(release.reads(provider).is_none_or(|reads| reads == [1, 0, 1]));
    release.finish();
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_lost_pin_is_reported_and_its_database_is_read_in_the_pause() {
    let mut release = Release::start(LARGE_KIB, true);
    let provider = release.until_preparing();
    release.until_prepared();
    release.app(provider).run("PRAGMA wal_checkpoint(TRUNCATE)");
    release.pods.logged(provider, "lost a pin");
    assert!(release.reads(provider).is_none_or(|reads| reads == [1, 0, 1]));
    release.finish();
}

#[test]
#[ignore = "waits for a lease: cargo verify --full"]
fn the_pin_ends_when_the_new_pod_goes_away() {
    let mut release = Release::start(SMALL_KIB, true);
    let provider = release.until_preparing();
    release.until("the snapshot is stored", |pods| pods.snapshots(provider)["busy"] == false);
    release.pods.members.all[NEW].kill();
    let database = release.pods.volume(provider).join("app.db");
    let modified = || database.metadata().unwrap().modified().unwrap();
    let pinned = modified();
    let deadline = Deadline::after(WAIT_TIMEOUT);
    while modified() == pinned {
        release.app(provider).run("PRAGMA wal_checkpoint(PASSIVE)");
        deadline.blocking_tick("a checkpoint writes to the database");
    }
    assert!(!release.pods.members.all[provider].output().contains("lost a pin"));
    release.replace_pod(NEW);
    release.finish();
}

/// Runs two releases up to the step that `reach` waits for. It kills the old pod that has prepared the first, and the new
/// pod of the second, which also loses its claims.
fn kill_either_pod(reach: impl Fn(&mut Release, usize)) {
    for kills_new in [false, true] {
        let mut release = Release::start(SMALL_KIB, true);
        let provider = release.until_preparing();
        reach(&mut release, provider);
        if kills_new {
            release.add_standby();
        } else {
            release.replace_pod(provider);
        }
        for app in release.apps.iter().flatten() {
            app.hold_commands(false);
        }
        release.finish();
    }
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_kill_while_the_pinned_database_is_copied_loses_nothing() {
    kill_either_pod(|_, _| {});
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_kill_while_the_prepared_snapshot_is_fetched_loses_nothing() {
    kill_either_pod(|release, provider| {
        release.until("the snapshot is stored", |pods| pods.snapshots(provider)["busy"] == false);
    });
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_kill_in_the_roll_call_loses_nothing() {
    kill_either_pod(|release, _| release.until_prepared());
}

#[test]
#[ignore = "waits for a backoff: cargo verify --full"]
fn a_kill_while_the_old_pods_stop_loses_nothing() {
    kill_either_pod(|release, provider| {
        release.until_prepared();
        release.app(provider).hold_commands(true);
        release.until("the handover begins", |pods| pods.rollout(NEW)["role"] == "Incoming");
    });
}

#[test]
#[ignore = "waits for a backoff: cargo verify --full"]
fn a_kill_while_the_changes_are_saved_loses_nothing() {
    kill_either_pod(|release, provider| {
        release.until_prepared();
        // This step is too short for the usual interval.
        let deadline = Deadline::after(WAIT_TIMEOUT);
        while !matches!(release.pods.rollout(provider)["step"].as_str(), Some("Saving" | "Loading")) {
            deadline.check("the old pod saves its changes");
        }
    });
}

#[test]
#[ignore = "waits for a backoff: cargo verify --full"]
fn a_kill_before_the_migration_loses_nothing() {
    kill_either_pod(|release, _| {
        release.holds_start = true;
        release.until("the new pod has the state", |pods| pods.is_released(NEW));
    });
}

#[test]
#[ignore = "waits for a backoff: cargo verify --full"]
fn a_kill_while_the_migrated_state_is_saved_loses_nothing() {
    kill_either_pod(|release, _| {
        release.until("the origin is captured", |pods| pods.members.all[NEW].output().contains(COPIED));
    });
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_kill_after_the_first_writes_of_the_new_revision_loses_nothing() {
    kill_either_pod(|release, _| {
        release.until("the new revision serves", |pods| pods.is_ready(NEW));
        release.until_written();
    });
}
