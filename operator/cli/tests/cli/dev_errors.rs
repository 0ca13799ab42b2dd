//! `decree dev` with mistakes that users make. Each gives one error and leaves nothing running.

use std::path::Path;

use crate::processes::processes;
use crate::support::{ENGINE, SECOND_CLASS, example, run, start};

const FLAGS: [&str; 2] = ["--listen=0", "--replicate=POST /"];

fn assert_fails(directory: &Path, arguments: &[&str], expected: &str) {
    let (code, out, error) = run(directory, &[&["dev"], arguments].concat());
    assert!(code == 1 && error.starts_with("error: ") && error.contains(expected), "{code}\n{out}{error}");
    assert_eq!(error.matches("error: ").count(), 1, "{error}");
    assert_eq!(processes(&directory.join(".decree")), [""; 0]);
}

#[test]
fn a_busy_port_or_a_missing_program_fails_before_anything_is_created() {
    let directory = tempfile::tempdir().unwrap();
    let busy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = busy.local_addr().unwrap().to_string();
    let expected = format!("{address} is already in use");
    assert_fails(directory.path(), &["--listen", &address, "--replicate=POST /", "true"], &expected);
    assert_fails(directory.path(), &[&FLAGS[..], &["no-such-app"]].concat(), "program named \"no-such-app\"");
    assert_fails(directory.path(), &[&FLAGS[..], &["sleep 1"]].concat(), "as separate words");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[test]
fn an_application_that_never_listens_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    assert_fails(
        directory.path(),
        &[&FLAGS[..], &["--start-timeout=1", "sleep", "600"]].concat(),
        "sleep did not listen on port",
    );
    assert_fails(
        directory.path(),
        &[&FLAGS[..], &["sh", "-c", "exit 3"]].concat(),
        "sh exited with status 3 before",
    );
}

#[test]
fn mistakes_in_the_manifests_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    for (manifest, expected) in [
        (
            ENGINE.replace("replicate", "replicat"),
            "spec.agents[0].replicat: unknown field. Did you mean replicate?",
        ),
        (
            ENGINE
                .replace("8000", "8000, deliverHeaders: {secret: {name: token}}")
                .replace("replicate:\n", "replicate:\n      authorize: {anyone: true}\n"),
            "Secret token, which is not in",
        ),
        (
            format!("{ENGINE}---\n{}", ENGINE.replace("credit", "other")),
            "choose one with --engine: credit, other",
        ),
        ("kind: Service".into(), "contain no DecisionEngine"),
    ] {
        std::fs::write(directory.path().join("engine.yaml"), manifest).unwrap();
        assert_fails(directory.path(), &["--listen=0", "-f", "engine.yaml", "true"], expected);
    }
}

#[test]
fn mistakes_in_classes_and_upstreams_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("engine.yaml"), format!("{ENGINE}{SECOND_CLASS}")).unwrap();
    for (flags, expected) in [
        (&["true"][..], "choose one with --class: credit, audit. To run several, pass --run"),
        (&["--run=other=true"], "there is no class other"),
        (&["--run=audit=true", "--run=audit=true"], "more than one --run"),
        (&["--run=audit=true", "--agents=credit=1"], "there is no running class credit"),
        (&["--run=audit=true", "--run=credit=true", "--state-check=/"], "choose one with --class"),
        (&["--run=audit=A=b true"], "begin the command with env"),
        (&["--run=audit=true", "--upstream=bank=bank:80"], "upstreams[].url must be http://"),
        (&["--run=audit=true", "--run-upstream=bank=no-such-app"], "program named \"no-such-app\""),
        (
            &["--run=audit=true", "--run-upstream=slow=sleep 600", "--run-upstream=bank=false"],
            "The program of upstream bank must",
        ),
    ] {
        assert_fails(directory.path(), &[&["--listen=0", "-f=engine.yaml"], flags].concat(), expected);
    }
}

#[test]
fn a_state_directory_is_never_shared_or_taken_from_the_user() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let fails = |flags: &[&str], expected| {
        assert_fails(directory.path(), &[&FLAGS, flags, &[&credit]].concat(), expected)
    };
    let session = start(directory.path(), &["--replicate=POST /", "--agents=1", &credit]);
    fails(&["--state-dir=state", "--reset"], "another decree dev is using it");
    drop(session);
    fails(&["--state-dir=state"], "Pass --agents 1, or --reset");
    fails(&["--state-dir=.", "--reset"], "it holds other files");
    assert!(directory.path().join("state/agent-0/state").exists());
}

#[test]
fn a_lock_is_suspected_if_a_further_copy_cannot_start() {
    let directory = tempfile::tempdir().unwrap();
    let locking = ["sh", "-c", "mkdir lock && exec sleep 600"];
    assert_fails(directory.path(), &[&FLAGS[..], &locking].concat(), "or the lock on a file");
}
