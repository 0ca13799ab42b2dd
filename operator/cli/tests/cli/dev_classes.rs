//! `decree dev` with several classes, and with local upstreams.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::processes::processes;
use crate::session::until;
use crate::support::{
    ENGINE, PITFALLS, SECOND_CLASS, assert_spent, client, example, run, start, start_corrected,
    write_manifest,
};
use crate::wait::wait_output;

#[test]
fn classes_share_one_log_and_each_has_its_own_command_agents_and_front() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let kafka = "  kafka: {bootstrapServers: ['kafka.invalid:9092']}\n  events: {}\n";
    let file = write_manifest(directory.path(), &format!("{ENGINE}{SECOND_CLASS}{kafka}"));
    let first = format!("--run=credit='{credit}'");
    let second = format!(r#"--run=audit=sh -c 'echo "{{agent}} audits"; exec "$0"' '{credit}'"#);
    let flags = [file.as_str(), "--agents=2", "--agents=audit=1"];
    let mut session = start(directory.path(), &[&flags[..], &[&first, &second]].concat());
    wait_output(&session, "audit-0  | audit-0 audits\n");
    assert!(session.output().contains("spec.events is ignored"));
    let names: Vec<_> = session.agents().unwrap().into_iter().map(|agent| agent.name).collect();
    assert_eq!(names, ["credit-0", "credit-1", "audit-0"]);

    session.write("POST", "/payments/ann", "a", "100").unwrap();
    session.url = session.front("audit").unwrap();
    session.write("POST", "/payments/ann", "b", "20").unwrap();
    assert_spent(&session, 120);
    // Only the class `credit` has a rule for PUT.
    assert_eq!(client().put(format!("{}/limits/ann", session.url)).send("0").unwrap().status(), 400);
    wait_output(&session, "WritesRefused: PUT /limits/ann was refused");
    let audit = session.settled().unwrap().remove(2).0;
    client().put(format!("http://{}/limits/ann", audit.application)).send("0").unwrap();
    // Classes may respond differently. The copies of one class may not.
    session.write("POST", "/payments/ann", "differs between classes", "1").unwrap();
    let copy = session.settled().unwrap().remove(1).0;
    client().put(format!("http://{}/limits/ann", copy.application)).send("0").unwrap();
    session.write("POST", "/payments/ann", "differs between copies", "2").unwrap();
    wait_output(&session, "  credit-1: 200 {\"approved\":false");
    let output = session.output();
    assert!(output.contains("POST /payments/ann 2\n") && output.matches("DIVERGED").count() == 1, "{output}");
    assert!(session.interrupt().unwrap());
    assert_eq!(processes(directory.path()), [""; 0]);

    let (code, _, error) =
        run(directory.path(), &["dev", "--listen=0", "--state-dir=state", "-f=engine.yaml", &first, &second]);
    assert!(code == 1 && error.contains("Pass --agents audit=1 --agents credit=2 with"), "{error}");
    let session = start(directory.path(), &[&flags[..], &[&second, &first]].concat());
    assert_eq!(session.url, session.front("audit").unwrap());
    assert_spent(&session, 123);
    drop(session);

    drop(start(directory.path(), &["--replicate=POST /", "--reset", "--agents=1", &credit]));
    assert!(!directory.path().join("state/audit-0").exists());
}

#[test]
fn a_local_upstream_is_reached_through_each_sidecar_and_restarted() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let upstream =
        "  upstreams: [{name: bank, url: 'https://bank.invalid/payments', headers: {secret: {name: key}}}]";
    let file = write_manifest(directory.path(), &format!("{ENGINE}{upstream}"));
    let bank = format!("--run-upstream=bank=env 'MARK={}' '{credit}'", directory.path().display());
    let application =
        ["env", "BANK=http://{api}/v1/upstreams/bank", "sh", "-c", r#"echo "$BANK"; exec "$0""#];
    let flags = [file.as_str(), "--agents=2", &bank, "--"];
    let mut session = start(directory.path(), &[&flags[..], &application, &[&credit]].concat());
    let pay =
        |url: &str| Ok(client().post(format!("{url}/ann")).send("100")?.body_mut().read_json::<Value>()?);
    let mut url = String::new();
    for (agent, available) in session.agents().unwrap().iter().zip([900, 800]) {
        url = format!("http://{}/v1/upstreams/bank", agent.api);
        wait_output(&session, &format!("{} | {url}\n", agent.name));
        let response: anyhow::Result<Value> = pay(&url);
        assert_eq!(response.unwrap(), json!({"approved": true, "available": available}));
    }

    kill_process(Pid::from_raw(session.upstream_pid("bank").unwrap()).unwrap(), Signal::KILL).unwrap();
    wait_output(&session, "upstream bank was killed by signal 9; restarting it");
    assert_eq!(until("the new process", || Ok(pay(&url)?["available"].as_u64())).unwrap(), 900);
    assert!(session.interrupt().unwrap());
    assert_eq!(processes(directory.path()), [""; 0]);
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn the_corrected_command_runs_although_two_classes_need_a_flag() {
    let directory = tempfile::tempdir().unwrap();
    let file = write_manifest(directory.path(), &format!("{ENGINE}{SECOND_CLASS}"));
    let [first, second] = ["credit", "audit"].map(|class| format!("--run={class}=python3 '{PITFALLS}'"));
    let mut session = start(directory.path(), &[&file, "--agents=2", &first, &second]);
    session.write("POST", "/orders/a", "a", "").unwrap();
    session.settled().unwrap();
    wait_output(&session, "  --class credit --state-in-dir");
    wait_output(&session, "cannot take that for class audit, so set its snapshot.volume");
    assert!(session.interrupt().unwrap());
    assert!(start_corrected(directory.path(), &session).interrupt().unwrap());
}
