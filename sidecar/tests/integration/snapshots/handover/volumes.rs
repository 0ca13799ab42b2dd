//! Handovers and restarts of an application with a volume: what is fetched before the pause, and what is rewritten.

mod prepared;
mod sqlite_app;

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::Path;

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::identity::Peer;
use decree_wire::rollout::REVISION_VARIABLE;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::{NEW, prepare};
use crate::snapshots::fixture::{Stores, enable};
use crate::snapshots::store_app::StoreApp;
use crate::support::authority::{When, peer};
use crate::support::old_log;
use crate::support::s3::{Conditions, ReadFault, S3Server};
use crate::wait::{until, until_some};

/// The size of the file `large`, which no command changes after the first snapshot.
const LARGE: u64 = 512 << 10;
const TIMEOUT_MS: u64 = 120_000;
const PACK: &str = ".pack-";

/// Three pods, each with a claim for the application.
struct Pods {
    stores: Stores,
    volumes: [TempDir; 3],
    uids: [String; 3],
}

impl Deref for Pods {
    type Target = Stores;

    fn deref(&self) -> &Stores {
        &self.stores
    }
}

impl DerefMut for Pods {
    fn deref_mut(&mut self) -> &mut Stores {
        &mut self.stores
    }
}

impl Pods {
    /// Runs the old revision, with one snapshot and a few later commands.
    fn start(level: u32, s3: Option<&S3Server>) -> Self {
        let stores = prepare(|document| enable(document, 1_000_000, &json!({"volume": {}})));
        if level < PROTOCOL_LEVEL {
            old_log::start_at(&stores.members, level);
        }
        if let Some(s3) = s3 {
            for member in &stores.members.all {
                s3.configure(member);
            }
        }
        stores.want("old", 1);
        stores.members.extend("fileChecks", json!({"a": 10_000}));
        let volumes = std::array::from_fn(|_| tempfile::tempdir().unwrap());
        let mut pods = Self { stores, volumes, uids: Default::default() };
        for n in 0..3 {
            pods.replace_pod(n, "old");
        }
        for n in 0..3 {
            pods.start_application(n);
        }
        until("the old revision is active", || {
            pods.members.voters() == 3 && (0..3).all(|n| pods.rollout(n)["active"]["revision"] == "old")
        });
        let large: String = (0..LARGE / 8).map(|n| format!("{n:8}")).collect();
        pods.send(0, "PUT", "large", "large", &large);
        pods.expected.insert("large".into(), large);
        pods.write(4);
        assert_eq!(pods.members.all[0].call("POST", "/v1/snapshots", "").status, 202);
        until("every member has the snapshot", || (0..3).all(|n| !pods.kept(n).is_empty()));
        pods.write(4);
        pods
    }

    fn volume(&self, n: usize) -> &Path {
        self.volumes[n].path()
    }

    /// Kills a pod, and starts the sidecar of another on the same claims.
    fn replace_pod(&mut self, n: usize, revision: &str) {
        self.members.all[n].kill();
        self.apps[n] = None;
        let uid = uuid::Uuid::new_v4().to_string();
        self.members.certify_as(n, &Peer { uid: uid.clone(), ..peer(&self.members.all[n].pod) }, When::Now);
        let environment = vec![
            ("DECREE_VOLUME", self.volume(n).display().to_string()),
            ("DECREE_POD_UID", uid.clone()),
            ("DECREE_RESTART", "Pod".into()),
            ("DECREE_LOG", "info,openraft=error".into()),
            (REVISION_VARIABLE, revision.into()),
        ];
        self.uids[n] = uid;
        self.members.all[n].environment = environment;
        self.members.all[n].start();
    }

    /// Starts a pod of the new revision on empty claims.
    fn add_standby(&mut self) {
        self.members.all[NEW].kill();
        self.apps[NEW] = None;
        self.members.all[NEW].lose_disk();
        self.volumes[NEW] = tempfile::tempdir().unwrap();
        self.replace_pod(NEW, "new");
    }

    fn release(&self, generation: u64, timeout_ms: u64) {
        let rollout =
            json!({"wanted": "new", "generation": generation, "timeoutMs": timeout_ms, "storesOrigin": true});
        self.members.extend("rollouts", json!({"a": rollout}));
    }

    fn is_released(&self, n: usize) -> bool {
        fs::read_to_string(self.volume(n).join(".decree")).is_ok_and(|marker| marker.contains(&self.uids[n]))
    }

    fn start_application(&mut self, n: usize) {
        until("the volume is released", || self.is_released(n));
        let application = StoreApp::start(self.ports[n], Some(self.volume(n).into()));
        self.apps[n] = Some(application);
    }

    fn finish_handover(&mut self) {
        self.start_application(NEW);
        self.until_handed_over();
        self.write(1);
        assert!(self.app(NEW).data() == self.expected);
    }

    /// Waits for a log line whose message starts like this, and returns the last.
    fn logged(&self, n: usize, message: &str) -> Value {
        until_some(message, || {
            let output = self.members.all[n].output();
            let mut lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.rfind(|line| line["message"].as_str().is_some_and(|text| text.starts_with(message)))
        })
    }

    /// Takes a snapshot, kills the pods, and replaces its blocks with a tar archive, as earlier releases stored it.
    fn store_archive(&mut self) {
        let position = until_some("a snapshot is requested", || {
            self.members.all[0].call("POST", "/v1/snapshots", "").json()["position"].as_u64()
        });
        until("every member has the snapshot", || (0..3).all(|n| self.kept(n).pop() >= Some(position)));
        self.members.kill();
        let mut archive = tar::Builder::new(Vec::new());
        for name in self.expected.keys() {
            archive.append_path_with_name(self.volume(0).join(name), name).unwrap();
        }
        let state = zstd::encode_all(&archive.into_inner().unwrap()[..], 1).unwrap();
        for member in &self.members.all {
            let store = member.state().join("snapshots");
            let paths = fs::read_dir(store.join("a")).unwrap().map(|file| file.unwrap().path());
            let newest =
                paths.filter(|path| path.extension().is_some_and(|end| end == "manifest")).max().unwrap();
            let text = fs::read_to_string(&newest).unwrap();
            let mut manifest: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
            let name = manifest["content"]["values"]["name"].as_str().unwrap().replace(".values-", ".state-");
            let part = json!({"name": name, "bytes": state.len(), "sha256": format!("{:x}", Sha256::digest(&state))});
            manifest["format"] = 1.into();
            manifest["content"]["state"] = json!({"volume": {"part": part}});
            fs::write(store.join(name), &state).unwrap();
            fs::write(newest, format!("{manifest}\n{:x}\n", Sha256::digest(manifest.to_string()))).unwrap();
        }
    }

    /// The bytes that the last restore wrote.
    fn rewritten(&self, n: usize) -> u64 {
        self.logged(n, "restored a snapshot")["written_bytes"].as_u64().unwrap()
    }
}

/// Starts a release whose prefetch meets `fault`.
fn release_with(fault: ReadFault, timeout_ms: u64) -> (Pods, S3Server) {
    let s3 = S3Server::start(Conditions::Enforced);
    let mut pods = Pods::start(PROTOCOL_LEVEL, Some(&s3));
    pods.add_standby();
    s3.fail_reads_of(PACK, fault);
    pods.release(2, timeout_ms);
    until("the prefetch asks for a pack", || s3.refusals() > 0);
    (pods, s3)
}

#[test]
fn a_new_member_writes_only_the_changes_in_the_pause_and_later_pods_reuse_their_claims() {
    let mut pods = Pods::start(PROTOCOL_LEVEL, None);
    pods.release(2, TIMEOUT_MS);
    pods.add_standby();
    pods.finish_handover();
    assert!((1..1000).contains(&pods.rewritten(NEW)));

    // Neither the size nor the time shows this change.
    let path = pods.volume(1).join("large");
    let modified = path.metadata().unwrap().modified().unwrap();
    fs::write(&path, pods.expected["large"].replacen(' ', "x", 1)).unwrap();
    fs::File::open(&path).unwrap().set_modified(modified).unwrap();
    fs::write(pods.volume(1).join("stray"), "x").unwrap();
    for n in 0..NEW {
        pods.replace_pod(n, "new");
        pods.start_application(n);
    }
    pods.until_equal();
    assert_eq!(pods.rewritten(0), 0);
    assert!((1..=LARGE / 2).contains(&pods.rewritten(1)));
    for step in ["restored a snapshot", "checked the restored state", "replayed the log"] {
        assert!(pods.logged(1, step)["took"].is_string());
    }
    assert!((0..3).all(|n| !pods.has_trouble(n, "StateChanged")));
}

#[test]
fn writes_continue_during_a_prefetch_and_a_kill_in_it_aborts_no_handover() {
    let (mut pods, s3) = release_with(ReadFault::Hang, TIMEOUT_MS);
    pods.write(4);
    assert!(pods.members.all[NEW].trouble("AwaitingHandover").unwrap().contains("fetches the snapshot"));
    assert!(pods.rollout(NEW)["prepared"].is_null() && !pods.is_released(NEW));
    pods.members.all[NEW].kill();
    s3.serve_reads();
    pods.members.all[NEW].start();
    pods.finish_handover();
    assert!(pods.rewritten(NEW) < 1000);
    assert!(pods.members.all.iter().all(|member| !member.output().contains("aborting a handover")));
}

#[test]
fn a_handover_goes_on_after_its_prefetch_fails() {
    let (mut pods, _s3) = release_with(ReadFault::RefuseOnce, TIMEOUT_MS);
    pods.logged(NEW, "cannot prefetch");
    pods.finish_handover();
    assert!(pods.rewritten(NEW) >= LARGE);
}

#[test]
#[ignore = "waits for a timeout: cargo verify --full"]
fn a_handover_goes_on_after_its_prefetch_times_out() {
    let (mut pods, s3) = release_with(ReadFault::Hang, 8000);
    pods.release(2, TIMEOUT_MS);
    pods.logged(NEW, "the prefetch exceeded");
    s3.serve_reads();
    pods.finish_handover();
}

#[test]
#[ignore = "waits for a backoff: cargo verify --full"]
fn a_release_that_is_undone_in_its_prefetch_and_then_in_its_pause_leaves_nothing_behind() {
    let (mut pods, s3) = release_with(ReadFault::Hang, TIMEOUT_MS);
    pods.want("old", 3);
    until("the prefetch ends", || {
        pods.members.all[NEW].trouble("AwaitingHandover").is_some_and(|message| message.contains("waits"))
    });
    assert!(pods.rollout(0)["failure"].is_null() && !pods.is_released(NEW));

    s3.serve_reads();
    pods.release(4, TIMEOUT_MS);
    until("the class waits for the new application", || pods.is_released(NEW));
    fs::write(pods.volume(NEW).join("history"), "half of a migration").unwrap();
    pods.want("old", 5);
    pods.write(1);
    assert_eq!(pods.rollout(0)["failure"]["revision"], "new");

    pods.replace_pod(NEW, "new");
    pods.release(6, TIMEOUT_MS);
    pods.finish_handover();
}

#[test]
fn a_log_below_level_21_is_stored_and_prefetched_as_blocks() {
    let mut pods = Pods::start(20, None);
    pods.release(2, TIMEOUT_MS);
    pods.add_standby();
    pods.finish_handover();
    assert!((1..1000).contains(&pods.rewritten(NEW)));
    for n in 0..NEW {
        pods.replace_pod(n, "new");
        pods.start_application(n);
    }
    pods.until_equal();
    assert!((0..3).all(|n| !pods.has_trouble(n, "StateChanged")));
}

#[test]
fn an_archive_is_not_prefetched_and_replaces_what_the_claim_holds() {
    let mut pods = Pods::start(20, None);
    pods.store_archive();
    fs::write(pods.volume(0).join("stray"), "x").unwrap();
    for (n, revision) in ["old", "old", "new"].into_iter().enumerate() {
        pods.replace_pod(n, revision);
    }
    for n in 0..NEW {
        pods.start_application(n);
    }
    assert!(pods.logged(0, "restored a snapshot")["written_bytes"].is_null());
    assert!(!pods.volume(0).join("stray").exists());
    pods.release(2, TIMEOUT_MS);
    pods.finish_handover();
    assert!(!pods.members.all[NEW].output().contains("prefetch"));
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn new_rules_for_the_hash_contradict_neither_an_earlier_check_nor_an_earlier_snapshot() {
    let mut pods = Pods::start(20, None);
    pods.members.extend("fileChecks", json!({"a": 1000}));
    let until_checked = |pods: &Pods, covers_store: bool| {
        until("every pod's check", || {
            pods.members.all.iter().all(|member| {
                let replica = member.status()["replica"].take();
                replica["stateCheck"]["hash"]
                    .as_str()
                    .is_some_and(|hash| hash.contains("chroma") == covers_store)
            })
        });
    };
    pods.overwrite("chroma.sqlite3", 1);
    let position = pods.members.all[0].call("POST", "/v1/snapshots", "").json()["position"].as_u64();
    until("the snapshot", || (0..3).all(|n| pods.kept(n).pop() >= position));
    pods.write(1);
    until_checked(&pods, true);
    // A static group raises its level when its sidecars start.
    pods.members.kill();
    old_log::name_newest_level(&pods.members);
    pods.want("old", 1);
    pods.members.extend("fileChecks", json!({"a": 1000}));
    pods.members.start();
    until_checked(&pods, false);
    pods.replace_pod(1, "old");
    pods.start_application(1);
    pods.until_equal();
    until_checked(&pods, false);
    for reason in ["StateChanged", "Disputed", "NotDeterministic"] {
        assert!(pods.members.all.iter().all(|member| !member.output().contains(reason)), "{reason}");
    }
}
