//! Continuing a log in a new epoch: positions, replicas behind or ahead of the recovered log, and interrupted
//! recovery steps.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::scripted::ScriptedApp;
use decree_sidecar::backend::raft::codec::{Ingested, encode_ingested};
use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::recovery::{self, RecoveryStep};
use decree_sidecar::backend::raft::storage::disk::Disk;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::storage::log_store::{OfflineStore, renew};
use decree_sidecar::backend::raft::types::{CommittedLeaderId, Entry, LogId, Proposal};
use decree_sidecar::backend::raft::{RaftLog, Settings as RaftSettings, codec};
use decree_sidecar::log::{self, Log, NewEntry};
use decree_sidecar::replica::{Config, Handle, Progress, Replica, Wiring};
use decree_wire::ancestor::MARGIN;
use decree_wire::control::Control;
use decree_wire::group::{self, Durability, MemberId};
use decree_wire::heartbeat::{CallsFor, State};
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::settings::{Dedup, Settings};
use openraft::EntryPayload;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::group::{ELECTION_TIMEOUT, append, command, id, member, read};
use super::network::Network;
use crate::support::member::settings;
use crate::support::replica::replica_config;
use crate::wait::{Deadline, WAIT_TIMEOUT, eventually};

fn name(epoch: &str) -> Incarnation {
    Incarnation(epoch.into())
}

fn engine() -> EngineName {
    EngineName { namespace: "n".into(), name: "e".into() }
}

/// Retries while a closed store still holds the directory lock.
async fn disk(folder: &Path) -> Disk {
    let deadline = Deadline::start();
    loop {
        match Disk::open(folder.to_owned(), MemberMetrics::default()).await {
            Err(error) if error.to_string().contains("ock") => deadline.tick(&error.to_string()).await,
            opened => return opened.unwrap(),
        }
    }
}

/// Opens the only member of a single-member group.
async fn open(disk: &Disk) -> RaftLog {
    let settings =
        RaftSettings { election_timeout: ELECTION_TIMEOUT, heartbeat_interval: Duration::from_millis(50) };
    let log = RaftLog::open(disk, settings, Network::default().transport("x")).await.unwrap();
    log.initialize(member(0)).await.unwrap();
    log
}

async fn append_settings(log: &RaftLog) {
    let dedup = Dedup { window: 1_000_000, outcomes: 100, outcome_bytes: 1 << 20 };
    let settings = Settings { engine: engine(), dedup, classes: [].into(), ..settings() };
    let settings = NewEntry::Control(Control::Settings(settings));
    timeout(WAIT_TIMEOUT, async { while log.append(&settings).await.is_err() {} }).await.unwrap();
}

/// Starts a log with the settings as its first entry and leaves it open.
async fn new_log(folder: &Path) -> (Disk, RaftLog, group::Genesis) {
    let disk = disk(folder).await;
    let genesis = group::Genesis {
        incarnation: name("one"),
        base: Position(0),
        first: MemberId(disk.id()),
        durability: Durability::Quorum,
        ancestors: vec![],
    };
    disk.adopt(genesis.clone().into()).await.unwrap();
    let log = open(&disk).await;
    append_settings(&log).await;
    (disk, log, genesis)
}

/// The genesis of a new epoch that continues the log on `disk`.
fn child(disk: &Disk, parent: &group::Genesis, name: &str) -> group::Genesis {
    let log = disk.last().map(|last| (&parent.incarnation, last.index()));
    parent.child(Incarnation(name.into()), MemberId(disk.id()), log, Position(0))
}

/// Ends the current epoch and starts `next`.
async fn start_epoch(disk: Disk, log: RaftLog, next: &group::Genesis, folder: &Path) -> (Disk, RaftLog) {
    log.freeze().await.unwrap();
    disk.record_frozen(&next.parent().unwrap().incarnation).await.unwrap();
    assert!(disk.schedule_epoch(next.clone().into(), member(0)).await.unwrap());
    log.close().await;
    drop((disk, log));
    let disk = self::disk(folder).await;
    let log = open(&disk).await;
    (disk, log)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to)
        } else {
            assert!(fs::copy(entry.path(), to).is_ok())
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn inherited_entries_keep_their_positions_across_two_new_epochs() {
    let folder = tempfile::tempdir().unwrap();
    let (mut disk, mut log, mut genesis) = new_log(folder.path()).await;
    let mut acknowledged = Vec::new();
    for epoch in ["two", "three", "last"] {
        for n in 0..5 {
            let id = format!("{epoch}-{n}");
            acknowledged.push((append(&log, &id).await, id));
        }
        if epoch == "last" {
            break;
        }
        log.freeze().await.unwrap();
        let late = command("late");
        let late = timeout(Duration::from_secs(1), log.append(&late)).await;
        assert!(late.is_err(), "a frozen member commits nothing");
        let next = child(&disk, &genesis, epoch);
        (disk, log) = start_epoch(disk, log, &next, folder.path()).await;
        assert_eq!(log.incarnation().await.unwrap(), next.incarnation);
        genesis = next;
    }
    let head = log.head().await.unwrap();
    let entries = read(&log, acknowledged[0].0, head).await;
    let found: Vec<_> = entries.iter().map(|stored| (stored.entry.position, id(stored))).collect();
    assert_eq!(found, acknowledged, "every entry keeps its acknowledged position");
    assert!(
        acknowledged[5].0.0 > acknowledged[4].0.0 + MARGIN
            && acknowledged[10].0.0 > acknowledged[9].0.0 + MARGIN,
        "{acknowledged:?}"
    );
    for (n, (position, _)) in acknowledged.iter().enumerate() {
        let rest: Vec<_> = read(&log, *position, head).await.iter().map(id).collect();
        assert_eq!(rest, acknowledged[n..].iter().map(|(_, id)| id.clone()).collect::<Vec<_>>());
    }
    let gap = Position(acknowledged[4].0.0 + 100);
    assert_eq!(
        id(&read(&log, gap, head).await[0]),
        acknowledged[5].1,
        "there are no entries between two epochs"
    );
    log.trim(acknowledged[7].0).await.unwrap();
    assert_eq!(log.earliest().await.unwrap(), acknowledged[7].0);
    assert!(matches!(log.trim(Position(head.0 + 1)).await, Err(log::Error::Invalid(_))));
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_epoch_is_rejected_unless_it_continues_the_disks_log() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, log, genesis) = new_log(folder.path()).await;
    append(&log, "a").await;
    log.freeze().await.unwrap();
    let next = child(&disk, &genesis, "two");
    let refused = |next: group::Genesis| {
        let disk = disk.clone();
        async move { matches!(disk.schedule_epoch(next.into(), member(0)).await, Err(log::Error::Replaced(_))) }
    };
    assert!(matches!(disk.record_frozen(&name("other")).await, Err(log::Error::Replaced(_))));
    disk.record_frozen(&name("one")).await.unwrap();
    let last = disk.last().unwrap().index();
    let shorter =
        genesis.child(name("two"), MemberId(disk.id()), Some((&name("one"), last - 1)), Position(0));
    assert!(
        refused(shorter).await
            && refused(genesis.child(name("two"), MemberId(disk.id()), None, Position(0))).await
    );
    assert!(
        refused(group::Genesis { ancestors: vec![], ..next.clone() }).await,
        "the disk's epoch is not an ancestor"
    );
    assert!(disk.schedule_epoch(next.clone().into(), member(0)).await.unwrap());
    assert!(disk.schedule_epoch(next.clone().into(), member(0)).await.unwrap(), "the request is idempotent");
    assert!(
        refused(group::Genesis { incarnation: name("three"), ..next }).await,
        "another epoch is already scheduled"
    );
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_disk_reset_completes_at_the_next_start() {
    let next = Genesis { base: Position(7), ..Genesis::fixed(name("two")) };
    for state in [
        "nothing done",
        "old log renamed",
        "both logs present",
        "old log partly deleted",
        "step recorded only",
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (disk, log, _) = new_log(folder.path()).await;
        append(&log, "a").await;
        let old = disk.id();
        log.close().await;
        drop((disk, log));
        self::disk(folder.path()).await;
        let at = |name: &str| folder.path().join(name);
        recovery::write_step(folder.path(), &RecoveryStep::Renew(Box::new(next.clone()))).unwrap();
        match state {
            "old log renamed" => fs::rename(at("log"), at("log.old")).unwrap(),
            "both logs present" | "old log partly deleted" => {
                renew(folder.path(), &next, || 77).unwrap();
                fs::create_dir_all(at("log.old/store")).unwrap();
            }
            _ => {}
        }
        let disk = self::disk(folder.path()).await;
        assert_eq!((disk.genesis(), disk.last(), disk.has_state()), (Some(&next), None, false), "{state}");
        assert_ne!(disk.id(), old, "{state}");
        assert!(!at("log.old").exists() && !at("log.new").exists() && !at("recovery").exists(), "{state}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_log_has_its_gaps_filled_with_blank_entries() {
    let folder = tempfile::tempdir().unwrap();
    let proposal = |index: u64, term: u64| {
        let NewEntry::Command(command) = command(index) else { unreachable!() };
        let record = NewEntry::Command(command).record().unwrap();
        let origin = Ingested { number: 0, topic: "t".into(), offset: 70 };
        let record =
            if index == 7 { encode_ingested(&origin, &record) } else { codec::encode_record(&record) };
        let log_time = i64::try_from(index).unwrap();
        let log_id = LogId::new(CommittedLeaderId::new(term), index);
        Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time, record }) }
    };
    let mut store = OfflineStore::open(&folder.path().join("log"), || 9).unwrap();
    store.append([proposal(2, 1), proposal(3, 1)]).unwrap();
    store.append([proposal(7, 4)]).unwrap();
    assert!(
        store.append([proposal(7, 4)]).is_err() && store.append([proposal(9, 3)]).is_err(),
        "not in order"
    );
    assert_eq!((store.id(), store.last().unwrap().index()), (9, 7));
    let genesis = Genesis::fixed(name("restored"));
    store.begin(&genesis, member(0)).unwrap();
    OfflineStore::open(&folder.path().join("log"), || 10).unwrap().begin(&genesis, member(0)).unwrap();
    let disk = self::disk(folder.path()).await;
    assert_eq!((disk.id(), disk.genesis()), (9, Some(&genesis)));
    assert_eq!(
        *disk.store().committed().borrow(),
        8,
        "all entries count as committed without being applied again"
    );
    assert_eq!((disk.store().topics().taken, disk.store().topics().next("t")), (1, Some(71)));
    let log = open(&disk).await;
    let after = append(&log, "after").await;
    let found = read(&log, Position(0), after.next()).await;
    let found: Vec<_> = found.iter().map(|stored| (stored.entry.position.0, id(stored))).collect();
    let appended = (after.0, "after".to_owned());
    assert_eq!(found, [(2, "2".into()), (3, "3".into()), (7, "7".into()), appended]);
    log.close().await;
}

/// What survives a restart of an [`Agent`].
struct Pod {
    folder: PathBuf,
    app: Arc<ScriptedApp>,
    detector: Arc<ScriptedDetector>,
}

/// A replica running on a Raft log.
struct Agent {
    handle: Handle,
    stop: CancellationToken,
    running: JoinHandle<Result<(), decree_sidecar::replica::Error>>,
}

impl Agent {
    fn start(
        folder: &Path,
        log: &RaftLog,
        epoch: &str,
        app: &Arc<ScriptedApp>,
        detector: &Arc<ScriptedDetector>,
    ) -> Self {
        let config = Config {
            engine: engine(),
            class: "x".into(),
            pod: "pod".into(),
            expected: watch::channel(Some(name(epoch))).1,
            ..replica_config(&folder.join("state"))
        };
        let log: Arc<dyn Log> = Arc::new(log.clone());
        let (replica, handle) =
            Replica::open(config, log, app.clone(), detector.clone(), Wiring::default()).unwrap();
        let stop = CancellationToken::new();
        let running = tokio::spawn(replica.run(stop.clone()));
        Self { handle, stop, running }
    }

    async fn until(&self, what: &str, condition: impl Fn(&Progress) -> bool) -> Progress {
        let mut progress = self.handle.progress();
        let waited = timeout(WAIT_TIMEOUT, progress.wait_for(|progress| condition(progress))).await;
        match waited {
            Ok(progress) => progress.unwrap().clone(),
            Err(_) => panic!("never {what}: {:#?}", self.handle.progress().borrow().clone()),
        }
    }

    async fn at(&self, position: Position) -> Progress {
        self.until("reached the position", |p| p.position >= Some(position) && p.state == State::Running)
            .await
    }

    async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_recovery_only_a_replica_ahead_of_the_recovered_log_is_rebuilt() {
    let folder = tempfile::tempdir().unwrap();
    let raft = folder.path().join("raft");
    let (disk, log, genesis) = new_log(&raft).await;
    let pod = |name: &str| Pod {
        folder: folder.path().join(name),
        app: Arc::new(ScriptedApp::default()),
        detector: Arc::new(ScriptedDetector::new(1)),
    };
    let short = pod("short");
    let long = pod("long");
    let start = |pod: &Pod, log: &RaftLog, epoch: &str| {
        Agent::start(&pod.folder, log, epoch, &pod.app, &pod.detector)
    };
    let first = start(&short, &log, "one");
    let second = start(&long, &log, "one");
    let mut at = Position(0);
    for n in 0..10 {
        at = append(&log, n).await;
    }
    let digest = first.at(at).await.digest;
    second.at(at).await;
    first.stop().await;
    second.stop().await;
    log.close().await;
    drop((disk, log));
    let backup = folder.path().join("kept");
    self::disk(&raft).await;
    copy(&raft, &backup);

    // Only the second replica applies these entries, and the recovery loses them.
    let disk = self::disk(&raft).await;
    let log = open(&disk).await;
    let second = start(&long, &log, "one");
    for n in 10..15 {
        at = append(&log, n).await;
    }
    second.at(at).await;
    second.stop().await;
    log.close().await;
    drop((disk, log));
    let disk = self::disk(&backup).await;
    let log = open(&disk).await;
    append(&log, "last").await;
    log.freeze().await.unwrap();
    let next = child(&disk, &genesis, "two");
    let (_, log) = start_epoch(disk, log, &next, &backup).await;

    let first = start(&short, &log, "two");
    let resent = append(&log, 12).await;
    let progress = first.at(resent).await;
    assert_eq!((progress.incarnation, progress.tally.rebuilds), (Some(name("two")), 0));
    assert_eq!(short.app.current_positions().len(), 12, "ten, the last, and the resent one");
    assert_ne!(progress.digest, digest);
    let second = start(&long, &log, "two");
    let progress_after = second.until("requested a restart", |p| p.calls_for.is_some()).await;
    assert_eq!(progress_after.calls_for, Some(CallsFor::ContainerRestart));
    assert!(progress_after.unknown.unwrap().message.contains("lost its quorum"));
    // The restart request survives a sidecar restart.
    second.stop().await;
    let second = start(&long, &log, "two");
    second.until("requested a restart again", |p| p.calls_for.is_some()).await;
    long.app.restart();
    long.detector.restart(2);
    second.at(resent).await;
    eventually("both replicas have the same digest", async || {
        let digest = |agent: &Agent| agent.handle.progress().borrow().digest.clone();
        digest(&first).is_some() && digest(&first) == digest(&second)
    })
    .await;
    assert_eq!(
        long.app.current_positions(),
        short.app.current_positions(),
        "a resent command is not a duplicate of a lost one"
    );
    first.stop().await;
    second.stop().await;
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_rebuilt_when_the_new_epoch_inherits_no_entries() {
    let folder = tempfile::tempdir().unwrap();
    let old = folder.path().join("old");
    let new = folder.path().join("new");
    let (disk, log, genesis) = new_log(&old).await;
    let app = Arc::new(ScriptedApp::default());
    let detector = Arc::new(ScriptedDetector::new(1));
    let agent = Agent::start(folder.path(), &log, "one", &app, &detector);
    let at = append(&log, "a").await;
    agent.at(at).await;
    agent.stop().await;
    log.close().await;
    drop(disk);
    let disk = self::disk(&new).await;
    let next = genesis.child(name("two"), MemberId(disk.id()), None, at);
    disk.adopt(next.clone().into()).await.unwrap();
    let log = open(&disk).await;
    append_settings(&log).await;
    let again = append(&log, "a").await;
    assert!(again.0 > at.0 + MARGIN);
    let agent = Agent::start(folder.path(), &log, "two", &app, &detector);
    agent.until("requested a restart", |p| p.calls_for.is_some()).await;
    app.restart();
    detector.restart(2);
    agent.at(again).await;
    assert_eq!(app.current_positions(), [again.0], "the same command is new");
    agent.stop().await;
    log.close().await;
}
