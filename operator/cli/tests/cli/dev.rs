//! `decree dev` with the `credit` example.

use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::processes::processes;
use crate::session::Session;
use crate::support::{ENGINE, assert_spent, client, example, start, write_manifest};
use crate::wait::{output_of, wait_for, wait_history, wait_no_processes, wait_output, wait_snapshot};

const REPLICATE: &str = "--replicate=PUT,POST /";

fn pay(session: &Session, id: &str, amount: u64) -> Value {
    serde_json::from_str(&session.write("POST", "/payments/ann", id, &amount.to_string()).unwrap().1).unwrap()
}

/// Changes one replica behind Decree's back, so that it responds differently to the next payment.
fn bypass(session: &Session, limit: u64) {
    let agent = &session.settled().unwrap()[1].0;
    client().put(format!("http://{}/limits/ann", agent.application)).send(limit.to_string()).unwrap();
}

#[test]
fn the_quickstart_passes() {
    let output = output_of(&mut Command::new(example("quickstart")));
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("All replicas agree"), "{text}{output:?}");
    assert!(!text.contains("DIVERGED"), "{text}");
}

#[test]
fn state_survives_a_crash_and_a_restart_and_no_process_survives_the_end() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    // The application has a child of its own, and finds its directory empty at every start.
    let script = r#"set -e; mkdir '{dir}/mark'; echo "{agent} on {port}=$PORT"; sleep 600 & exec "$0""#;
    let arguments = [REPLICATE, "--", "sh", "-c", script, &credit];
    let mut session = start(directory.path(), &arguments);
    let agent = session.agents().unwrap().remove(2);
    let port = agent.application.rsplit(':').next().unwrap();
    wait_output(&session, &format!("agent-2 | agent-2 on {port}={port}\n"));
    assert_eq!(pay(&session, "a", 600), json!({"approved": true, "available": 400}));
    kill_process(Pid::from_raw(agent.application_pid.unwrap()).unwrap(), Signal::KILL).unwrap();
    wait_output(&session, "agent-2 is ready again");
    session.agents().unwrap()[0].kill().unwrap();
    wait_output(&session, "agent-0 is ready again");
    assert_spent(&session, 600);
    assert!(session.interrupt().unwrap());
    assert_eq!(processes(directory.path()), [""; 0]);

    let session = start(directory.path(), &arguments);
    assert_eq!(pay(&session, "a", 600)["available"], 400, "a repeated ID gets the original response");
    assert_eq!(pay(&session, "b", 600)["approved"], false);
    assert_spent(&session, 600);
    drop(session);

    let mut session = start(directory.path(), &[REPLICATE, "--reset", "--agents=1", &credit]);
    assert_eq!(pay(&session, "a", 1)["available"], 999);
    session.process.kill().unwrap();
    wait_no_processes(directory.path());
}

#[test]
fn differing_responses_are_reported_with_the_command() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let session = start(directory.path(), &[REPLICATE, &credit]);
    pay(&session, "equal", 1);
    bypass(&session, 5);
    pay(&session, "an odd/id?", 7);
    wait_output(&session, "not deterministic");
    let report = r#": POST /payments/ann 7
decree  |   agent-0: 200 {"approved":true,"available":992}
decree  |   agent-1: 200 {"approved":false,"available":4}
decree  |   agent-2: 200 {"approved":true,"available":992}
"#;
    let output = session.output();
    assert!(output.contains(report) && output.matches("DIVERGED").count() == 1, "{output}");
    drop(session);

    // The changed setting reaches the existing log.
    let session = start(directory.path(), &[REPLICATE, "--digest=status", &credit]);
    pay(&session, "after the settings", 1);
    bypass(&session, 5);
    pay(&session, "only the body differs", 7);
    let replicas = session.settled().unwrap();
    assert_eq!(replicas[0].1["digest"], replicas[1].1["digest"]);
    assert_ne!(replicas[0].0.get("/accounts").unwrap(), replicas[1].0.get("/accounts").unwrap());
}

#[test]
fn a_poison_command_halts_the_agent_and_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let file = write_manifest(directory.path(), &ENGINE.replace("8000", "8000, maxAttempts: 1"));
    let session = start(directory.path(), &[file.as_str(), "--agents=1", &credit]);
    pay(&session, "fine", 1);
    wait_history(&session);
    let (agent, replica) = session.settled().unwrap().remove(0);
    let application = Pid::from_raw(agent.application_pid.unwrap()).unwrap();
    // The application dies with the command in its socket.
    kill_process(application, Signal::STOP).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| client().post(format!("{}/payments/ann", session.url)).send("1").map(drop));
        let unread = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let port =
                format!(":{:04X}", agent.application.rsplit(':').next().unwrap().parse::<u16>().unwrap());
            fields[1].ends_with(&port) && fields[3] == "01" && !fields[4].ends_with(":00000000")
        };
        let sockets = || std::fs::read_to_string("/proc/net/tcp");
        wait_for("the delivery", || Ok(sockets()?.lines().any(unread)));
        kill_process(application, Signal::KILL).unwrap();
    });
    wait_output(&session, &format!("or add --skip {}.", replica["position"].as_u64().unwrap() + 1));
}

#[test]
fn a_cluster_manifest_runs_with_its_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let engine =
        ENGINE.replace("consensusGroup: {name: credit}", "kafka: {bootstrapServers: ['kafka.invalid:9092']}");
    let engine = engine.replace("8000", "8000, deliverHeaders: {secret: {name: token}}");
    let engine = engine.replace("replicate:\n", "replicate:\n      authorize: {anyone: true}\n");
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: token}, stringData: {X-Token: t}}";
    let run = |engine: &str| {
        let manifest = format!("\u{feff}{secret}\n---\n{engine}").replace('\n', "\r\n");
        let file = write_manifest(directory.path(), &manifest);
        start(directory.path(), &[file.as_str(), &credit])
    };
    let session = run(&engine);
    assert!(session.output().contains("spec.kafka is ignored"));
    pay(&session, "first", 500);
    drop(session);

    let with_snapshots = format!("{ENGINE}  snapshots: {{everyCommands: 5}}\n");
    let session = run(&with_snapshots);
    for number in 0..10 {
        pay(&session, &number.to_string(), 1);
    }
    for agent in session.agents().unwrap() {
        wait_snapshot(&agent);
    }
    drop(session);

    let session = run(&with_snapshots);
    assert_spent(&session, 510);
    for agent in session.agents().unwrap() {
        assert!(agent.status().unwrap()["snapshots"]["restored"].is_number(), "{}", agent.name);
    }
}
