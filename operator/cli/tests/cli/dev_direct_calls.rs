//! Calls that bypass the sidecar, and files outside `{dir}`: whether `decree dev` names them, and its advice works.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tempfile::tempdir;
use tiny_http::{Response, Server};

use crate::session::Session;
use crate::support::{CURRENT_FINDINGS, PITFALLS, output_before_findings, start, start_corrected};
use crate::wait::{wait_equal_files, wait_output};

/// A service that numbers its responses.
struct Bank {
    address: SocketAddr,
    calls: Arc<AtomicUsize>,
}

impl Bank {
    fn start() -> Self {
        let server = Server::http("127.0.0.1:0").unwrap();
        let bank = Self { address: server.server_addr().to_ip().unwrap(), calls: Arc::default() };
        let calls = Arc::clone(&bank.calls);
        std::thread::spawn(move || {
            for request in server.incoming_requests() {
                let number = calls.fetch_add(1, Ordering::SeqCst);
                let _ = request.respond(Response::from_string(number.to_string()));
            }
        });
        bank
    }

    fn variable(&self) -> String {
        format!("BANK=http://{}/pay?key=secret", self.address)
    }
}

fn post(session: &Session, path: &str) {
    assert_eq!(session.write("POST", path, &uuid::Uuid::new_v4().to_string(), "").unwrap().0, 200);
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_direct_call_is_the_first_suspect_and_the_corrected_command_makes_it_once() {
    let directory = tempdir().unwrap();
    let bank = Bank::start();
    let mut session =
        start(directory.path(), &["--state-in-dir", "env", &bank.variable(), "python3", PITFALLS]);
    post(&session, "/orders/a");
    wait_equal_files(&session);
    post(&session, "/quotes/17");
    wait_output(&session, &format!("The first suspect is the direct call to {}", bank.address));
    assert!(session.interrupt().unwrap());
    wait_output(&session, "To follow the advice above");
    let output = output_before_findings(&session);
    let finding = format!("DirectCall: POST /quotes/* calls {} directly", bank.address);
    assert_eq!(output.matches(&finding).count(), 1, "{output}");
    assert!(!output.contains("key=secret") && !output.contains("unknown"), "{output}");
    assert!(session.output().split_once(CURRENT_FINDINGS).unwrap().1.contains(&finding));

    bank.calls.store(0, Ordering::SeqCst);
    let mut session = start_corrected(directory.path(), &session);
    post(&session, "/quotes/17");
    wait_equal_files(&session);
    assert!(session.interrupt().unwrap());
    assert_eq!(bank.calls.load(Ordering::SeqCst), 1);
    assert!(!session.output().contains("DirectCall"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn a_direct_call_only_warns_until_it_is_accepted() {
    let directory = tempdir().unwrap();
    let bank = Bank::start();
    let run = |flags: &[&str]| {
        let variable = bank.variable();
        let command = [
            "--check-replay",
            "--reset",
            "--agents=2",
            "--allow-shared=session.json",
            "env",
            &variable,
            "python3",
            PITFALLS,
        ];
        let mut session = start(directory.path(), &[flags, &command].concat());
        post(&session, "/refunds");
        post(&session, "/sessions");
        assert!(session.interrupt().unwrap());
        wait_output(&session, "Only responses were compared");
        session
    };
    let session = run(&[]);
    wait_output(&session, &format!("each replay repeats the direct calls to {}", bank.address));
    wait_output(&session, &format!("--allow-direct {}", bank.address));

    let output = run(&[&format!("--allow-direct={}", bank.address)]).output();
    assert!(!output.contains("DirectCall") && !output.contains("SHARED FILE"), "{output}");
}
