//! Calls and connections that no flag names, and files outside `{dir}`: what `decree dev` does with them, and whether its
//! advice works.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tempfile::tempdir;
use tiny_http::{Response, Server};

use crate::session::Session;
use crate::support::{
    CURRENT_FINDINGS, DECREE, PITFALLS, client, engine_with_generator_7, output_before_findings, spawn,
    start, start_corrected, write_manifest,
};
use crate::wait::{wait_equal_files, wait_exit, wait_for, wait_output};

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

/// The connections that `listener` has received since this was last asked.
fn take_connections(listener: &TcpListener) -> usize {
    listener.set_nonblocking(true).unwrap();
    listener.incoming().map_while(Result::ok).count()
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn a_call_that_no_flag_names_is_made_once_and_no_replay_repeats_it() {
    let directory = tempdir().unwrap();
    let bank = Bank::start();
    let arguments = ["--state-in-dir", "--check-replay", "env", &bank.variable(), "python3", PITFALLS];
    let mut session = start(directory.path(), &arguments);
    post(&session, "/quotes/17");
    wait_equal_files(&session);
    assert!(session.interrupt().unwrap());
    wait_output(&session, "replay check passed");
    assert_eq!(bank.calls.load(Ordering::SeqCst), 1);
    assert!(!session.output().contains("DirectCall"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn another_protocol_is_refused_without_blocking_the_log_until_its_address_is_allowed() {
    let directory = tempdir().unwrap();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    let variable = format!("MAIL={address}");
    let command = ["--agents=2", "env", &variable, "python3", PITFALLS];

    let session = start(directory.path(), &command);
    let response = client().post(format!("{}/mails", session.url)).send_empty().unwrap();
    assert_eq!(response.status(), 503);
    assert!(response.headers().contains_key("decree-position"), "{response:?}");
    post(&session, "/orders/a");
    wait_output(&session, &format!("CallRefused: POST /mails was refused a connection to {address}"));
    wait_output(&session, &format!("--allow-direct {address}"));
    for (agent, _) in session.settled().unwrap() {
        wait_for("the condition", || Ok(agent.status()?["troubles"].to_string().contains("CallRefused")));
    }
    drop(session);
    assert_eq!(take_connections(&server), 0);

    // The refused command is replayed with the setting that it had, so only the new one connects.
    let allow = format!("--allow-direct={address}");
    let mut session = start(directory.path(), &[&[allow.as_str()][..], &command].concat());
    post(&session, "/mails");
    for (agent, _) in session.settled().unwrap() {
        let troubles = agent.status().unwrap()["troubles"].to_string();
        assert!(!troubles.contains("CallRefused") && !troubles.contains("DirectCall"), "{troubles}");
    }
    assert_eq!(take_connections(&server), 2);
    assert!(session.interrupt().unwrap());
    assert!(!session.output().contains("CallRefused"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn copies_that_share_a_database_server_stop_the_run_unless_its_address_is_allowed() {
    let directory = tempdir().unwrap();
    // Only the port identifies a database. This host is not one on which a real server usually listens.
    let candidates = [5432, 26257, 9042, 1521].map(|port| SocketAddr::from(([127, 0, 0, 130], port)));
    let server = TcpListener::bind(&candidates[..]).unwrap();
    let address = server.local_addr().unwrap();
    let variable = format!("DATABASE={address}");
    let command = ["--agents=2", "env", &variable, "python3", PITFALLS];

    let mut session = spawn(&mut Command::new(DECREE), directory.path(), "state", &command);
    assert!(!wait_exit(&mut session.process).success());
    wait_output(&session, &format!("several copies are connected to {address}"));
    wait_output(&session, &format!("--allow-direct {address}"));

    // A run inspects its copies once more before the replay check, which a shared database would prevent.
    let allow = format!("--allow-direct={address}");
    let mut session = start(directory.path(), &[&[&allow, "--check-replay"][..], &command].concat());
    post(&session, "/orders/a");
    assert!(session.interrupt().unwrap());
    wait_output(&session, "replay check passed");
    assert!(!session.output().contains("several copies are connected"), "{}", session.output());
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn with_generator_7_a_direct_call_is_the_first_suspect_and_the_corrected_command_makes_it_once() {
    let directory = tempdir().unwrap();
    let bank = Bank::start();
    let file = write_manifest(directory.path(), &engine_with_generator_7());
    let mut session =
        start(directory.path(), &[&file, "--state-in-dir", "env", &bank.variable(), "python3", PITFALLS]);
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
fn with_generator_7_a_direct_call_only_warns_until_it_is_accepted() {
    let directory = tempdir().unwrap();
    let bank = Bank::start();
    let file = write_manifest(directory.path(), &engine_with_generator_7());
    let run = |flags: &[&str]| {
        let variable = bank.variable();
        let command = [
            &file,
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
