//! A sidecar that is killed at any point loses no command and delivers none twice. An interrupted delivery is
//! reported as in doubt.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::{App, Connected, Delivery, DeliveryError, HealthError, Outcome};
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::replica::{Replica, Wiring};
use decree_wire::settings::{Dedup, Settings};
use tokio_util::sync::CancellationToken;

use crate::support::process::child_test;
use crate::support::replica::{filled_log, replica_config};
use crate::support::settings::log_settings;
use crate::wait::Deadline;

const FOLDER: &str = "DECREE_TEST_SIGKILL";
const COMMANDS: u64 = 50_000;
const KILLS: u64 = 30;
const LIMIT: Duration = Duration::from_secs(60);

/// An application whose state outlives the sidecar. It writes one line per delivery before responding.
#[derive(Debug)]
struct LineApp(File);

#[async_trait]
impl App for LineApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        Ok(Connected::Kept)
    }

    async fn disconnect(&self) {}

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let line = format!("{}\n", delivery.place.position);
        (&self.0).write_all(line.as_bytes()).unwrap();
        Ok(Outcome { status: 200, headers: vec![], body: line.into(), omitted: None })
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        Ok(())
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(30)
    }
}

/// An application that accepts no deliveries, used to inspect the state that a killed sidecar left.
#[derive(Debug)]
struct UnavailableApp;

#[async_trait]
impl App for UnavailableApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        Err(HealthError::Unhealthy { detail: "accepts no deliveries".into() })
    }

    async fn disconnect(&self) {}

    async fn deliver(&self, _: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        Err(DeliveryError::NotConnected("accepts no deliveries".into()))
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.connect().await.map(drop)
    }

    fn overdue_after(&self) -> Duration {
        Duration::from_secs(30)
    }
}

/// Builds the same log for every sidecar run.
fn log() -> MemoryLog {
    let dedup = Dedup { window: 500, outcomes: 100, outcome_bytes: 1 << 20 };
    filled_log(Settings { dedup, ..log_settings() }, 0..COMMANDS)
}

fn open(folder: &Path, log: MemoryLog, app: Arc<dyn App>) -> (Replica, decree_sidecar::replica::Handle) {
    let config = replica_config(&folder.join("state"));
    Replica::open(config, Arc::new(log), app, Arc::new(ScriptedDetector::new(1)), Wiring::default()).unwrap()
}

#[tokio::test]
#[ignore = "the process that the other test kills"]
async fn child_sidecar() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let lines = OpenOptions::new().create(true).append(true).open(folder.join("lines")).unwrap();
    let (replica, _handle) = open(&folder, log(), Arc::new(LineApp(lines)));
    replica.run(CancellationToken::new()).await.unwrap();
}

/// Starts a sidecar and kills it `after` its first delivery.
fn kill_one(folder: &Path, after: Duration) {
    let mut child = child_test("sigkill::child_sidecar")
        .env(FOLDER, folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let before = delivered_in(folder).len();
    let deadline = Deadline::after(LIMIT).with_interval(Duration::from_millis(5));
    while delivered_in(folder).len() == before {
        deadline.blocking_tick("the sidecar delivers a command");
    }
    std::thread::sleep(after);
    child.kill().unwrap(); // SIGKILL
    assert!(!child.wait().unwrap().success(), "the sidecar exited before it was killed");
}

fn delivered_in(folder: &Path) -> Vec<u64> {
    let lines = std::fs::read_to_string(folder.join("lines")).unwrap_or_default();
    // A concurrent read may see a partial line.
    let (whole, _) = lines.rsplit_once('\n').unwrap_or_default();
    whole.lines().map(|line| line.parse().unwrap()).collect()
}

/// Returns whether the killed sidecar left a delivery in doubt, and how many positions it recorded as
/// processed.
async fn inspect_journal(folder: &Path, log: &MemoryLog) -> (bool, u64) {
    let (replica, handle) = open(folder, log.clone(), Arc::new(UnavailableApp));
    let stop = CancellationToken::new();
    let mut progress = handle.progress();
    let next = progress.borrow().next.0;
    let run = tokio::spawn(replica.run(stop.clone()));
    let settled = progress.wait_for(|p| p.calls_for.is_some() || p.start_head.is_some());
    let in_doubt = tokio::time::timeout(LIMIT, settled).await.unwrap().unwrap().calls_for.is_some();
    stop.cancel();
    run.await.unwrap().unwrap();
    (in_doubt, next)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_sidecar_loses_no_command_and_delivers_none_twice() {
    let mut folder = tempfile::tempdir().unwrap();
    let log = log();
    let mut seed = 0x5EED_u64;
    let mut doubts = 0;
    let mut applied = 0;
    println!("seed {seed:#x}");
    for kill in 0..KILLS {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // Occasionally run long enough for memtables to be flushed and compacted.
        let long = if kill % 10 == 9 { 2000 } else { 0 };
        kill_one(folder.path(), Duration::from_millis(long) + Duration::from_micros((seed >> 33) % 100_000));
        let delivered = delivered_in(folder.path());
        let expected: Vec<u64> = (1..=delivered.len() as u64).collect();
        assert_eq!(delivered, expected, "kill {kill}: each position once and in order");
        let last = delivered.last().copied().unwrap_or(0);
        let (in_doubt, next) = inspect_journal(folder.path(), &log).await;
        let recorded = next.saturating_sub(1);
        if in_doubt {
            assert!(last == recorded || last == recorded + 1, "kill {kill}: {last}, {recorded}");
            doubts += 1;
        } else {
            assert_eq!(last, recorded, "kill {kill}: every delivery is recorded");
        }
        if in_doubt || last > COMMANDS / 2 {
            applied += last;
            folder = tempfile::tempdir().unwrap();
        }
    }
    println!("{applied} applied and {doubts} doubts in {KILLS} kills");
    assert!(doubts > 0, "no kill interrupted a delivery");
}
