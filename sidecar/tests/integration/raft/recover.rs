//! Continuing a log in a new epoch: positions, replicas behind or ahead of the recovered log, and interrupted
//! recovery steps.

use std::fs;
use std::path::Path;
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
use decree_sidecar::backend::raft::{RaftLog, Settings as Pace, codec};
use decree_sidecar::log::{self, Log, NewEntry};
use decree_sidecar::replica::{Config, Handle, Progress, Replica};
use decree_wire::ancestor::MARGIN;
use decree_wire::control::Control;
use decree_wire::group::{self, Durability, MemberId};
use decree_wire::heartbeat::{CallsFor, State};
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::probe::Restart;
use decree_wire::settings::{Dedup, Settings};
use openraft::EntryPayload;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::group::{LIMIT, TIMEOUT, append, command, eventually, id, member, read};
use super::network::Lines;

fn name(of: &str) -> Incarnation {
    Incarnation(of.into())
}

fn engine() -> EngineName {
    EngineName { namespace: "n".into(), name: "e".into() }
}

/// Retries while a closed store still holds the directory lock.
async fn disk(folder: &Path) -> Disk {
    let until = Instant::now() + LIMIT;
    loop {
        match Disk::open(folder.to_owned(), MemberMetrics::default()).await {
            Err(error) if error.to_string().contains("ock") && Instant::now() < until => {
                sleep(Duration::from_millis(20)).await;
            }
            opened => return opened.unwrap(),
        }
    }
}

/// Opens the only member of a single-member group.
async fn open(disk: &Disk) -> RaftLog {
    let pace = Pace { election_timeout: TIMEOUT, heartbeat_interval: Duration::from_millis(50) };
    let log = RaftLog::open(disk, pace, Lines::default().of("x")).await.unwrap();
    log.initialize(member(0)).await.unwrap();
    log
}

/// Starts a log with the settings as its first entry and leaves it open.
async fn begun(folder: &Path) -> (Disk, RaftLog, group::Genesis) {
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
    let dedup = Dedup { window: 1_000_000, outcomes: 100, outcome_bytes: 1 << 20 };
    let settings = Settings {
        engine: engine(),
        cluster: "c".into(),
        version: None,
        level: None,
        totals: None,
        events: None,
        dedup,
        classes: [].into(),
    };
    let settings = NewEntry::Control(Control::Settings(settings));
    timeout(LIMIT, async { while log.append(&settings).await.is_err() {} }).await.unwrap();
    (disk, log, genesis)
}

/// The genesis of a new epoch that continues the log on `disk`.
fn child(disk: &Disk, of: &group::Genesis, name: &str) -> group::Genesis {
    let log = disk.last().map(|last| (&of.incarnation, last.index()));
    of.child(Incarnation(name.into()), MemberId(disk.id()), log, Position(0))
}

/// Ends the current epoch and starts `next`.
async fn go_on(disk: Disk, log: RaftLog, next: &group::Genesis, folder: &Path) -> (Disk, RaftLog) {
    log.hold().await.unwrap();
    disk.note_held(&next.parent().unwrap().incarnation).await.unwrap();
    assert!(disk.note_next(next.clone().into(), member(0)).await.unwrap());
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
async fn what_lives_on_keeps_its_positions_and_what_comes_has_others_over_two_lives() {
    let folder = tempfile::tempdir().unwrap();
    let (mut disk, mut log, mut genesis) = begun(folder.path()).await;
    let mut told = Vec::new();
    for life in ["two", "three", "last"] {
        for n in 0..5 {
            let id = format!("{life}-{n}");
            told.push((append(&log, &id).await, id));
        }
        if life == "last" {
            break;
        }
        log.hold().await.unwrap();
        let late = command("late");
        let late = timeout(Duration::from_secs(1), log.append(&late)).await;
        assert!(late.is_err(), "a member that is held orders nothing");
        let next = child(&disk, &genesis, life);
        (disk, log) = go_on(disk, log, &next, folder.path()).await;
        assert_eq!(log.incarnation().await.unwrap(), next.incarnation);
        genesis = next;
    }
    let head = log.head().await.unwrap();
    let entries = read(&log, told[0].0, head).await;
    let found: Vec<_> = entries.iter().map(|stored| (stored.entry.position, id(stored))).collect();
    assert_eq!(found, told, "each where it was told to be");
    assert!(told[5].0.0 > told[4].0.0 + MARGIN && told[10].0.0 > told[9].0.0 + MARGIN, "{told:?}");
    for (n, (position, _)) in told.iter().enumerate() {
        let rest: Vec<_> = read(&log, *position, head).await.iter().map(id).collect();
        assert_eq!(rest, told[n..].iter().map(|(_, id)| id.clone()).collect::<Vec<_>>());
    }
    let gap = Position(told[4].0.0 + 100);
    assert_eq!(id(&read(&log, gap, head).await[0]), told[5].1, "between two lives nothing stands");
    log.trim(told[7].0).await.unwrap();
    assert_eq!(log.earliest().await.unwrap(), told[7].0);
    assert!(matches!(log.trim(Position(head.0 + 1)).await, Err(log::Error::Invalid(_))));
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_told_to_begin_with_another_log_than_it_has() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, log, genesis) = begun(folder.path()).await;
    append(&log, "a").await;
    log.hold().await.unwrap();
    let next = child(&disk, &genesis, "two");
    let refused = |next: group::Genesis| {
        let disk = disk.clone();
        async move { matches!(disk.note_next(next.into(), member(0)).await, Err(log::Error::Replaced(_))) }
    };
    assert!(matches!(disk.note_held(&name("other")).await, Err(log::Error::Replaced(_))));
    disk.note_held(&name("one")).await.unwrap();
    let last = disk.last().unwrap().index();
    let less = genesis.child(name("two"), MemberId(disk.id()), Some((&name("one"), last - 1)), Position(0));
    assert!(
        refused(less).await
            && refused(genesis.child(name("two"), MemberId(disk.id()), None, Position(0))).await
    );
    assert!(
        refused(group::Genesis { ancestors: vec![], ..next.clone() }).await,
        "it is of no life before that one"
    );
    assert!(disk.note_next(next.clone().into(), member(0)).await.unwrap());
    assert!(disk.note_next(next.clone().into(), member(0)).await.unwrap(), "again is no error");
    assert!(refused(group::Genesis { incarnation: name("three"), ..next }).await, "it was told already");
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_is_renewed_whole_wherever_that_was_cut_short() {
    let next = Genesis { base: Position(7), ..Genesis::fixed(name("two")) };
    for state in ["nothing done", "the old one aside", "both there", "half of the old one left", "noted only"]
    {
        let folder = tempfile::tempdir().unwrap();
        let (disk, log, _) = begun(folder.path()).await;
        append(&log, "a").await;
        let old = disk.id();
        log.close().await;
        drop((disk, log));
        self::disk(folder.path()).await;
        let at = |name: &str| folder.path().join(name);
        recovery::note(folder.path(), &RecoveryStep::Renew(Box::new(next.clone()))).unwrap();
        match state {
            "the old one aside" => fs::rename(at("log"), at("log.old")).unwrap(),
            "both there" | "half of the old one left" => {
                renew(folder.path(), &next, || 77).unwrap();
                fs::create_dir_all(at("log.old/store")).unwrap();
            }
            _ => {}
        }
        let disk = self::disk(folder.path()).await;
        assert_eq!((disk.genesis(), disk.last(), disk.begun()), (Some(&next), None, false), "{state}");
        assert_ne!(disk.id(), old, "{state}");
        assert!(!at("log.old").exists() && !at("log.new").exists() && !at("recovery").exists(), "{state}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_others_made_is_seeded_with_blanks_between() {
    let folder = tempfile::tempdir().unwrap();
    let proposal = |index: u64, term: u64| {
        let NewEntry::Command(command) = command(index) else { unreachable!() };
        let record = NewEntry::Command(command).record().unwrap();
        let of = Ingested { number: 0, topic: "t".into(), offset: 70 };
        let record = if index == 7 { encode_ingested(&of, &record) } else { codec::encode_record(&record) };
        let log_time = i64::try_from(index).unwrap();
        let log_id = LogId::new(CommittedLeaderId::new(term), index);
        Entry { log_id, payload: EntryPayload::Normal(Proposal { log_time, record }) }
    };
    let mut seed = OfflineStore::open(&folder.path().join("log"), || 9).unwrap();
    seed.append([proposal(2, 1), proposal(3, 1)]).unwrap();
    seed.append([proposal(7, 4)]).unwrap();
    assert!(seed.append([proposal(7, 4)]).is_err() && seed.append([proposal(9, 3)]).is_err(), "not in order");
    assert_eq!((seed.id(), seed.last().unwrap().index()), (9, 7));
    let genesis = Genesis::fixed(name("restored"));
    seed.begin(&genesis, member(0)).unwrap();
    OfflineStore::open(&folder.path().join("log"), || 10).unwrap().begin(&genesis, member(0)).unwrap();
    let disk = self::disk(folder.path()).await;
    assert_eq!((disk.id(), disk.genesis()), (9, Some(&genesis)));
    assert_eq!(*disk.store().certain().borrow(), 8, "all of it is certain, and need not be applied at once");
    assert_eq!((disk.store().topics().taken, disk.store().topics().next("t")), (1, Some(71)));
    let log = open(&disk).await;
    let after = append(&log, "after").await;
    let found = read(&log, Position(0), after.next()).await;
    let found: Vec<_> = found.iter().map(|stored| (stored.entry.position.0, id(stored))).collect();
    let own = (after.0, "after".to_owned());
    assert_eq!(found, [(2, "2".into()), (3, "3".into()), (7, "7".into()), own]);
    log.close().await;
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
        of: &str,
        (app, life): (&Arc<ScriptedApp>, &Arc<ScriptedDetector>),
    ) -> Self {
        let config = Config {
            engine: engine(),
            cluster: watch::channel("c".into()).1,
            class: "x".into(),
            version: 1,
            replicates: false,
            restart: Restart::Container,
            pod: "pod".into(),
            state: folder.join("state"),
            expected: watch::channel(Some(name(of))).1,
            skips: watch::channel(Default::default()).1,
        };
        let log: Arc<dyn Log> = Arc::new(log.clone());
        let (replica, handle) = Replica::open(config, log, app.clone(), life.clone()).unwrap();
        let stop = CancellationToken::new();
        let running = tokio::spawn(replica.run(stop.clone()));
        Self { handle, stop, running }
    }

    async fn until(&self, what: &str, holds: impl Fn(&Progress) -> bool) -> Progress {
        let mut progress = self.handle.progress();
        let seen = timeout(LIMIT, progress.wait_for(|progress| holds(progress))).await;
        match seen {
            Ok(progress) => progress.unwrap().clone(),
            Err(_) => panic!("never {what}: {:#?}", self.handle.progress().borrow().clone()),
        }
    }

    async fn at(&self, position: Position) -> Progress {
        self.until("there", |p| p.position >= Some(position) && p.state == State::Running).await
    }

    async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_no_more_than_lives_on_goes_on_and_one_that_has_more_is_rebuilt() {
    let folder = tempfile::tempdir().unwrap();
    let raft = folder.path().join("raft");
    let (disk, log, genesis) = begun(&raft).await;
    let both = |of: &str| {
        (folder.path().join(of), Arc::new(ScriptedApp::default()), Arc::new(ScriptedDetector::new(1)))
    };
    let (short, long) = (both("short"), both("long"));
    let start = |(folder, app, life): &(std::path::PathBuf, Arc<ScriptedApp>, Arc<ScriptedDetector>),
                 log: &RaftLog,
                 of: &str| { Agent::start(folder, log, of, (app, life)) };
    let (first, second) = (start(&short, &log, "one"), start(&long, &log, "one"));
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
    let kept = folder.path().join("kept");
    self::disk(&raft).await;
    copy(&raft, &kept);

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
    let disk = self::disk(&kept).await;
    let log = open(&disk).await;
    append(&log, "last").await;
    log.hold().await.unwrap();
    let next = child(&disk, &genesis, "two");
    let (_, log) = go_on(disk, log, &next, &kept).await;

    let first = start(&short, &log, "two");
    let resent = append(&log, 12).await;
    let progress = first.at(resent).await;
    assert_eq!((progress.incarnation, progress.tally.rebuilds), (Some(name("two")), 0));
    assert_eq!(short.1.alive().len(), 12, "ten, the last, and the one that came again");
    assert_ne!(progress.digest, digest);
    let second = start(&long, &log, "two");
    let called = second.until("called for a restart", |p| p.calls_for.is_some()).await;
    assert_eq!(called.calls_for, Some(CallsFor::ContainerRestart));
    assert!(called.unknown.unwrap().message.contains("lost its quorum"));
    // The restart request survives a sidecar restart.
    second.stop().await;
    let second = start(&long, &log, "two");
    second.until("called for a restart again", |p| p.calls_for.is_some()).await;
    long.1.restart();
    long.2.restart(2);
    second.at(resent).await;
    eventually("both have one digest", async || {
        let digest = |agent: &Agent| agent.handle.progress().borrow().digest.clone();
        digest(&first).is_some() && digest(&first) == digest(&second)
    })
    .await;
    assert_eq!(long.1.alive(), short.1.alive(), "the same, and what came again is no repeat of what is lost");
    first.stop().await;
    second.stop().await;
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_nothing_left_a_replica_begins_anew_in_an_empty_log() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let (disk, log, genesis) = begun(&old).await;
    let (app, life) = (Arc::new(ScriptedApp::default()), Arc::new(ScriptedDetector::new(1)));
    let agent = Agent::start(folder.path(), &log, "one", (&app, &life));
    let at = append(&log, "a").await;
    agent.at(at).await;
    agent.stop().await;
    log.close().await;
    drop(disk);
    let disk = self::disk(&new).await;
    let next = genesis.child(name("two"), MemberId(disk.id()), None, at);
    disk.adopt(next.clone().into()).await.unwrap();
    let log = open(&disk).await;
    let dedup = Dedup { window: 1_000_000, outcomes: 100, outcome_bytes: 1 << 20 };
    let settings = Settings {
        engine: engine(),
        cluster: "c".into(),
        version: None,
        level: None,
        totals: None,
        events: None,
        dedup,
        classes: [].into(),
    };
    let settings = NewEntry::Control(Control::Settings(settings));
    timeout(LIMIT, async { while log.append(&settings).await.is_err() {} }).await.unwrap();
    let again = append(&log, "a").await;
    assert!(again.0 > at.0 + MARGIN);
    let agent = Agent::start(folder.path(), &log, "two", (&app, &life));
    agent.until("called for a restart", |p| p.calls_for.is_some()).await;
    app.restart();
    life.restart(2);
    agent.at(again).await;
    assert_eq!(app.alive(), [again.0], "the same command is new");
    agent.stop().await;
    log.close().await;
}
