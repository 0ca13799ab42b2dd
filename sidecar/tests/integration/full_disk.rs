//! When its disk fills up, the sidecar exits with the cause on every start. Once space is freed it resumes,
//! and no command is lost or delivered twice.
//!
//! ```text
//!   test ─▶ keeper (own mount namespace, small tmpfs) ─▶ sidecar, restarted repeatedly
//! ```

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::{App, Connected, Delivery, DeliveryError, HealthError, Outcome};
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::replica::{Replica, Wiring};
use decree_wire::settings::{Dedup, Settings};
use tokio_util::sync::CancellationToken;

use crate::support::process::{child_test, in_mount_namespace};
use crate::support::replica::{filled_log, replica_config};
use crate::support::settings::log_settings;

const FOLDER: &str = "DECREE_TEST_FULL_DISK";
const INSTANCE: &str = "DECREE_TEST_INSTANCE";
const COMMANDS: u64 = 6_000;
const LIMIT: Duration = Duration::from_secs(120);
/// The size of the disk. `FILLER` bytes of it are taken by an unrelated file.
const DISK: &str = "24m";
const FILLER: usize = 20 << 20;
/// Exit code: the whole log is applied.
const DONE: i32 = 0;
/// Exit code: the sidecar requests an application restart.
const RESTART_REQUESTED: i32 = 3;
/// Exit code: the journal failed.
const FAILED: i32 = 4;

/// An application whose state is a file, empty for each new instance. It writes one line per delivery before
/// responding.
#[derive(Debug)]
struct LineApp(PathBuf);

#[async_trait]
impl App for LineApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        Ok(Connected::Fresh)
    }

    async fn disconnect(&self) {}

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let mut lines = OpenOptions::new().create(true).append(true).open(&self.0).unwrap();
        writeln!(lines, "{}", delivery.place.position).unwrap();
        Ok(Outcome { status: 200, headers: vec![], body: vec![b'x'; 500].into(), omitted: None })
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        Ok(())
    }

    fn overdue_after(&self) -> Duration {
        LIMIT
    }
}

/// Builds the same log for every sidecar run.
fn log() -> MemoryLog {
    let dedup = Dedup { window: 1 << 20, outcomes: 1 << 20, outcome_bytes: 1 << 30 };
    filled_log(Settings { dedup, ..log_settings() }, 0..COMMANDS)
}

/// Runs the sidecar until the log is applied, the application must restart, or the journal fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a process that the other test starts"]
async fn child_sidecar() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let instance = std::env::var(INSTANCE).unwrap().parse().unwrap();
    let config = replica_config(&folder.join("disk/state"));
    let app = Arc::new(LineApp(folder.join("lines")));
    let opened = Replica::open(
        config,
        Arc::new(log()),
        app,
        Arc::new(ScriptedDetector::new(instance)),
        Wiring::default(),
    );
    let result = async {
        let (replica, handle) = opened?;
        let mut progress = handle.progress();
        let finished = progress.wait_for(|p| p.next.0 > COMMANDS || p.calls_for.is_some());
        tokio::select! {
            result = replica.run(CancellationToken::new()) => result.map(|()| FAILED),
            progress = finished => Ok(if progress.unwrap().calls_for.is_some() { RESTART_REQUESTED } else { DONE }),
        }
    };
    let code = Box::pin(result).await.unwrap_or_else(|error: decree_sidecar::replica::Error| {
        println!("{error}");
        FAILED
    });
    std::process::exit(code);
}

/// Simulates the kubelet and records what happened.
struct Kubelet {
    folder: PathBuf,
    /// The application instance number, starting at 1.
    instance: u32,
    /// The most deliveries that any instance received.
    max_delivered: usize,
}

impl Kubelet {
    /// Runs one sidecar to completion. Returns its exit code and output.
    fn run_once(&mut self) -> (i32, String) {
        let child = child_test("full_disk::child_sidecar")
            .arg("--nocapture")
            .env(INSTANCE, self.instance.to_string())
            .output()
            .unwrap();
        let code = child.status.code().unwrap();
        let delivered = delivered(&self.folder);
        assert!(delivered.iter().copied().eq(1..=delivered.len() as u64), "each position once and in order");
        self.max_delivered = self.max_delivered.max(delivered.len());
        if code == RESTART_REQUESTED {
            self.instance += 1;
            std::fs::remove_file(self.folder.join("lines")).unwrap();
            assert!(self.instance < 20, "too many application restarts");
        }
        (code, String::from_utf8_lossy(&child.stdout).into_owned())
    }
}

/// Keeps the small disk's mount namespace alive and starts the sidecars in it.
#[test]
#[ignore = "a process that the other test starts"]
fn child_keeper() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let filler = folder.join("disk/filler");
    std::fs::write(&filler, vec![0; FILLER]).unwrap();
    let mut kubelet = Kubelet { folder, instance: 1, max_delivered: 0 };
    let mut failures = 0;
    while failures < 5 {
        let (code, output) = kubelet.run_once();
        match code {
            FAILED => {
                assert!(output.contains("the journal") && output.contains("No space left"), "{output}");
                failures += 1;
            }
            RESTART_REQUESTED => {}
            _ => unreachable!("the sidecar exited with {code} on a full disk: {output}"),
        }
    }
    println!(
        "the disk was full after {} of {COMMANDS} commands, in application instance {}",
        kubelet.max_delivered, kubelet.instance
    );
    assert!(kubelet.max_delivered > 100, "the disk filled up before the sidecar made progress");

    std::fs::remove_file(filler).unwrap();
    loop {
        let (code, output) = kubelet.run_once();
        match code {
            DONE => break,
            RESTART_REQUESTED => {}
            _ => unreachable!("the sidecar exited with {code} after space was freed: {output}"),
        }
    }
    assert_eq!(delivered(&kubelet.folder).len() as u64, COMMANDS);
    println!("applied all, in application instance {}", kubelet.instance);
}

fn delivered(folder: &Path) -> Vec<u64> {
    let lines = std::fs::read_to_string(folder.join("lines")).unwrap_or_default();
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// Runs the keeper in a new mount namespace.
fn run_keeper(folder: &Path) -> Output {
    let mount = format!("mount -t tmpfs -o size={DISK} decree-test \"$0\" && exec \"$@\"");
    in_mount_namespace()
        .args(["sh", "-c", &mount])
        .arg(folder.join("disk"))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "full_disk::child_keeper", "--ignored", "--nocapture"])
        .env(FOLDER, folder)
        .output()
        .unwrap()
}

#[test]
#[ignore = "needs a mount namespace: cargo verify"]
fn a_full_disk_stops_the_sidecar_and_it_resumes_once_space_is_freed() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("disk")).unwrap();
    let keeper = run_keeper(folder.path());
    let output = String::from_utf8_lossy(&keeper.stdout);
    println!("{output}");
    let stderr = String::from_utf8_lossy(&keeper.stderr);
    assert!(keeper.status.success() && output.contains("applied all"), "{stderr}");
}
