//! Runs the sidecar and the application as separate processes and kills both at random with SIGKILL. The last
//! application instance must have the count that the log implies.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use decree_sidecar::app::http::HttpApp;
use decree_sidecar::app::instance::system::KernelDetector;
use decree_sidecar::log::memory::MemoryLog;
use decree_sidecar::replica::{Progress, Replica, Wiring};
use decree_wire::heartbeat::{CallsFor, State};
use decree_wire::settings::{ClassSettings, Dedup, Settings};
use tokio_util::sync::CancellationToken;

use crate::support::ports;
use crate::support::process::child_test;
use crate::support::replica::{app_settings, filled_log, replica_config};
use crate::support::settings::{class_settings, log_settings};
use crate::wait::{Deadline, until};

const FOLDER: &str = "DECREE_TEST_SIGKILL_BOTH";
const COMMANDS: u64 = 1_500;
const KILLS: u64 = 24;
const LIMIT: Duration = Duration::from_secs(120);

/// Builds the same log for every sidecar run. Every third command is a duplicate.
fn log() -> MemoryLog {
    let dedup = Dedup { window: 100_000, outcomes: 1_000, outcome_bytes: 1 << 20 };
    let class = ClassSettings { max_attempts: 1_000, ..class_settings() };
    let settings = Settings { dedup, classes: [("a".to_owned(), class)].into(), ..log_settings() };
    filled_log(settings, (0..COMMANDS).map(|n| if n % 3 == 2 { n - 1 } else { n }))
}

/// Counts POST requests in memory and responds to every request with the count.
#[test]
#[ignore = "a process that the other test kills"]
fn child_application() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let port: u16 = std::fs::read_to_string(folder.join("port")).unwrap().parse().unwrap();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let count = Arc::new(AtomicU64::new(0));
    for stream in listener.incoming().flatten() {
        let count = Arc::clone(&count);
        std::thread::spawn(move || serve(stream, &count));
    }
}

fn serve(mut stream: TcpStream, count: &AtomicU64) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let mut first = String::new();
        let mut length = 0;
        if reader.read_line(&mut first)? == 0 {
            return Ok(());
        }
        loop {
            let mut line = String::new();
            reader.read_line(&mut line)?;
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().unwrap();
            }
            if line.trim().is_empty() {
                break;
            }
        }
        reader.read_exact(&mut vec![0; length])?;
        let post = first.starts_with("POST");
        let total =
            if post { count.fetch_add(1, Ordering::SeqCst) + 1 } else { count.load(Ordering::SeqCst) };
        let body = total.to_string();
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes())?;
    }
}

/// Runs the sidecar, which reports restart requests and completion in a file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a process that the other test kills"]
async fn child_sidecar() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let port: u16 = std::fs::read_to_string(folder.join("port")).unwrap().parse().unwrap();
    let config = replica_config(&folder.join("state"));
    let app = Arc::new(HttpApp::new(app_settings(port)));
    let (replica, handle) =
        Replica::open(config, Arc::new(log()), app, Arc::new(KernelDetector::new(port)), Wiring::default())
            .unwrap();
    let stop = CancellationToken::new();
    let run = tokio::spawn(replica.run(stop));
    loop {
        let progress = handle.progress().borrow().clone();
        let report = format_report(&progress, handle.application_known().is_ok());
        std::fs::write(folder.join("report.new"), report).unwrap();
        std::fs::rename(folder.join("report.new"), folder.join("report")).unwrap();
        assert!(!run.is_finished(), "the replica ended");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn format_report(progress: &Progress, known: bool) -> String {
    let state = match progress {
        Progress { calls_for: Some(CallsFor::ContainerRestart), .. } => "restart",
        Progress { suspicion: Some(_), .. } => "suspicious",
        Progress { state: State::Running, .. } if known && progress.caught_up() => "done",
        _ => "busy",
    };
    format!("{state} {} {}", progress.tally.doubts, progress.tally.rebuilds)
}

fn start(folder: &Path, role: &str) -> Child {
    child_test(&format!("sigkill_both::child_{role}"))
        .env(FOLDER, folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

fn kill(child: &mut Child) {
    child.kill().unwrap(); // SIGKILL
    child.wait().unwrap();
}

fn count(port: u16) -> Option<u64> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").ok()?;
    stream.shutdown(std::net::Shutdown::Write).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split("\r\n\r\n").nth(1)?.parse().ok()
}

#[test]
fn after_killing_both_processes_the_last_instance_has_the_logs_count() {
    let folder = tempfile::tempdir().unwrap();
    let port = ports::free_port();
    std::fs::write(folder.path().join("port"), port.to_string()).unwrap();
    let read_report = || std::fs::read_to_string(folder.path().join("report")).unwrap_or_default();
    let mut application = start(folder.path(), "application");
    let mut sidecar = start(folder.path(), "sidecar");
    let mut seed = 0xB07_u64;
    println!("seed {seed:#x}");
    for kill_number in 0..KILLS {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        // Wait for each instance to receive a command before the next kill, so that most kills interrupt a
        // replay.
        let deadline = Deadline::after(LIMIT).with_interval(Duration::from_millis(5));
        while count(port).unwrap_or_default() == 0 && !read_report().starts_with("restart") {
            deadline.blocking_tick(&format!("a command is delivered: {}", read_report()));
        }
        std::thread::sleep(Duration::from_millis((seed >> 33) % 300));
        if kill_number % 2 == 0 || read_report().starts_with("restart") {
            kill(&mut application);
            application = start(folder.path(), "application");
        } else {
            kill(&mut sidecar);
            let _ = std::fs::remove_file(folder.path().join("report")); // the killed sidecar's report, if any
            sidecar = start(folder.path(), "sidecar");
        }
    }
    let deadline = Deadline::after(LIMIT);
    while !read_report().starts_with("done") || count(port).is_none() {
        assert!(!read_report().starts_with("suspicious"), "{}", read_report());
        let before = read_report();
        if before.starts_with("restart") {
            kill(&mut application);
            application = start(folder.path(), "application");
            until("the sidecar notices the restart", || read_report() != before);
        }
        deadline.blocking_tick(&format!("the log is applied: {before}"));
    }
    let distinct = (0..COMMANDS).filter(|n| n % 3 != 2).count() as u64;
    let counted = count(port);
    let last_report = read_report();
    kill(&mut application);
    kill(&mut sidecar);
    println!("{counted:?} counted after {KILLS} kills; done, deliveries in doubt, rebuilds: {last_report}");
    assert_eq!(counted, Some(distinct));
    let numbers: Vec<u64> = last_report.split(' ').skip(1).map(|n| n.parse().unwrap()).collect();
    assert!(numbers[0] > 0 && numbers[1] > 2, "too few faults were injected: {last_report}");
}
