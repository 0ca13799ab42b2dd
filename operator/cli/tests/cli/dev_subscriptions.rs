//! Subscriptions in `decree dev` and `decree replay`, and a class that is added later.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tiny_http::{Response, Server};

use crate::session::{Session, until};
use crate::support::{
    ENGINE, assert_succeeds, client, example, page_url, run, start, take_snapshot, write_manifest,
};
use crate::wait::{wait_for, wait_output};

const SECRET: &str = "\
---
apiVersion: v1
kind: Secret
metadata: {name: hook}
stringData: {key: whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz}
";

/// A webhook that refuses the event with the ID `bad`, unless a test sets another status.
struct Endpoint {
    server: Arc<Server>,
    url: String,
    /// Each request's event ID, in braces if it was in the body, and a `+` for each signature.
    received: Arc<Mutex<Vec<String>>>,
    /// The status for every event.
    status: Arc<Mutex<Option<u16>>>,
}

impl Endpoint {
    fn start() -> Self {
        let server = Arc::new(Server::http("127.0.0.1:0").unwrap());
        let received = Arc::new(Mutex::new(Vec::new()));
        let url = format!("http://{}", server.server_addr());
        let status = Arc::new(Mutex::new(None));
        let endpoint = Self {
            server: Arc::clone(&server),
            url,
            received: Arc::clone(&received),
            status: Arc::clone(&status),
        };
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                let structured = serde_json::from_reader(request.as_reader()).unwrap_or(Value::Null);
                let header = |name: &'static str| {
                    let found = request.headers().iter().find(|header| header.field.equiv(name));
                    found.map(|header| header.value.to_string())
                };
                let id =
                    header("ce-id").unwrap_or_else(|| format!("{{{}}}", structured["id"].as_str().unwrap()));
                let signatures = header("webhook-signature").map_or(0, |value| value.split(' ').count());
                let status = status.lock().unwrap_or(if id == "bad" { 422 } else { 200 });
                received.lock().push(id + &"+".repeat(signatures));
                let _ = request
                    .respond(Response::from_string(format!("<b>{status}</b>")).with_status_code(status));
            }
        });
        endpoint
    }

    /// Waits for as many requests as `expected` has, and forgets them.
    fn expect(&self, expected: &[&str]) {
        wait_for("the events", || Ok(self.received.lock().len() >= expected.len()));
        assert_eq!(std::mem::take(&mut *self.received.lock()), expected);
    }

    fn manifest(&self, directory: &Path, paused: bool, secret: &str) -> String {
        let to =
            json!({"upstream": "hook", "path": "/paid", "signingSecret": {"name": "hook", "key": "key"}});
        let pay = json!({"name": "pay", "from": {"class": "credit"}, "to": to, "paused": paused});
        let hook = json!({"name": "hook", "url": self.url});
        manifest(directory, &format!("  upstreams: [{hook}]\n  subscriptions: [{pay}]\n{secret}"))
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.server.unblock();
    }
}

/// Writes [`ENGINE`] followed by `rest`, and returns the flag for that file.
fn manifest(directory: &Path, rest: &str) -> String {
    write_manifest(directory, &format!("{ENGINE}{rest}"))
}

fn pay(session: &Session, id: &str) {
    assert_eq!(session.write("POST", "/payments/ann", id, "1").unwrap().0, 200);
}

/// Waits until the first subscription has these numbers, and returns its report.
fn wait_report(session: &Session, events: u64, backlog: u64) -> Value {
    until("the subscription's report", || {
        let report = session.agents()?[0].status()?["subscriptions"][0].clone();
        anyhow::ensure!(report["events"] == events && report["backlog"] == backlog, "{report}");
        Ok(Some(report))
    })
    .unwrap()
}

#[test]
fn a_refusal_is_printed_and_neither_a_replay_check_nor_a_restart_sends_an_event_again() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let endpoint = Endpoint::start();
    let file = endpoint.manifest(directory.path(), false, SECRET);
    let mut session = start(directory.path(), &[&file, "--agents=2", "--check-replay", &credit]);
    pay(&session, "bad");
    wait_output(&session, "EventsRefused: Subscription pay");
    pay(&session, "a");
    endpoint.expect(&["bad+", "a+"]);
    assert!(session.interrupt().unwrap());
    wait_output(&session, "after 2 new commands");

    let file = endpoint.manifest(directory.path(), false, "");
    let hook = format!("--upstream=hook={}", endpoint.url);
    let session = start(directory.path(), &[&file, &hook, "--agents=2", &credit]);
    wait_output(&session, "upstream hook gets unsigned events");
    pay(&session, "b");
    endpoint.expect(&["b"]);
}

/// Runs `decree events` until its output has `expected`.
fn events(directory: &Path, arguments: &[&str], expected: &str) -> String {
    until("the output of decree events", || {
        let (_, out, error) = run(directory, &[&["events", "--state-dir=state"], arguments].concat());
        let output = out + &error;
        anyhow::ensure!(output.contains(expected), "{output}");
        Ok(Some(output))
    })
    .unwrap()
}

#[test]
fn events_can_be_listed_as_soon_as_the_engine_is_ready() {
    let directory = tempfile::tempdir().unwrap();
    let endpoint = Endpoint::start();
    let file = endpoint.manifest(directory.path(), false, SECRET);
    let _session = start(directory.path(), &[&file, "--agents=1", &example("credit")]);
    assert_succeeds(directory.path(), &["events", "--state-dir=state"]);
}

#[test]
fn undelivered_events_are_listed_and_controlled_across_a_snapshot_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let endpoint = Endpoint::start();
    let directory = directory.path();
    let file = endpoint.manifest(directory, false, &format!("  snapshots: {{}}\n{SECRET}"));
    let session = start(directory, &[&file, "--agents=2", &credit]);
    pay(&session, "bad");
    endpoint.expect(&["bad+"]);
    *endpoint.status.lock() = Some(410);
    pay(&session, "a");
    pay(&session, "b");
    wait_output(&session, "run `decree events --subscription pay --resume`");
    wait_report(&session, 3, 2);
    take_snapshot(&session);
    drop(session);

    let session = start(directory, &[&file, "--agents=2", &credit]);
    let list = events(directory, &[], "Stopped until --resume: the endpoint responds with 410");
    let rows: Vec<Vec<_>> =
        list.lines().skip(3).map(|row| row.split("   ").map(str::trim).collect()).collect();
    for (row, expected) in rows.iter().zip([["a", "<b>410</b>"], ["b", "waiting"], ["bad", "<b>422</b>"]]) {
        assert!(expected.iter().all(|cell| row.contains(cell)) && rows.len() == 3, "{list}");
    }
    let base = page_url(&session);
    let engine = session.agents().unwrap()[0].status().unwrap()["engine"].as_str().unwrap().to_owned();
    let mut response = client().get(format!("{base}events?engine={engine}")).call().unwrap();
    let page = response.body_mut().read_to_string().unwrap();
    assert!(page.contains("Stopped") && page.contains("&lt;b&gt;422&lt;/b&gt;"), "{page}");

    events(directory, &["--skip=3"], "only the next event can be skipped, and that is 2");
    events(directory, &["--subscription=other"], "Choose one of: pay");
    events(directory, &["--skip=2"], "passes over event 2");
    events(directory, &[], "refused: skipped");
    *endpoint.status.lock() = Some(200);
    events(directory, &["--resume"], "resumes, with 1 event waiting");
    endpoint.expect(&["a+", "b+"]);
    events(directory, &["--resend=1"], "sends 1 event again");
    endpoint.expect(&["bad+"]);
    events(directory, &[], "0 waiting, 1 refused");
    let (_, story, _) = run(directory, &["explain", "bad", "--state-dir=state"]);
    assert!(story.contains("sent") && !story.contains("refused"), "{story}");
    drop(session);

    let path = directory.join("engine.yaml");
    let annotated = "metadata:\n  annotations: {decree.dev/event-request: 1 resend pay all}\n";
    let manifest = std::fs::read_to_string(&path).unwrap();
    std::fs::write(
        &path,
        manifest.replacen("metadata: {name: credit}\n", &format!("{annotated}  name: credit\n"), 1),
    )
    .unwrap();
    let _session = start(directory, &[&file, "--agents=2", &credit]);
    endpoint.expect(&["a+"]);
    events(directory, &[], "0 waiting, 0 refused");
}

#[test]
fn a_structured_event_is_signed_with_both_secrets_of_a_rotation() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let endpoint = Endpoint::start();
    let file = endpoint.manifest(directory.path(), false, &SECRET.replace("key: ", "key: whsec_YQ== "));
    let path = directory.path().join("engine.yaml");
    let manifest = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, manifest.replace(r#""to":{"#, r#""to":{"contentMode":"Structured","#)).unwrap();
    let session = start(directory.path(), &[&file, "--agents=1", &credit]);
    pay(&session, "a");
    endpoint.expect(&["{a}++"]);
}

#[test]
fn an_export_sends_nothing_until_it_is_resumed_and_then_continues_at_the_cursor() {
    let original = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let original = original.path();
    let copy = copy.path();
    let credit = example("credit");
    let endpoint = Endpoint::start();
    for (id, paused, events) in [("sent", false, 1), ("waits", true, 2)] {
        let session = start(original, &[&endpoint.manifest(original, paused, SECRET), "--agents=1", &credit]);
        pay(&session, id);
        wait_report(&session, events, events - 1);
    }
    endpoint.expect(&["sent+"]);
    let file = endpoint.manifest(copy, false, SECRET);
    let hook = format!("--upstream=hook={}", endpoint.url);
    let export = ["export", "--state-dir=state", "-o=all.decree"];
    let replay = ["replay", "all.decree", &file, &hook, "--", &credit];
    for arguments in [&export[..], &replay[..]] {
        assert_succeeds(original, arguments);
    }

    let from = format!("--from={}", original.join("all.decree").display());
    for (source, id, events) in [(&from, "first", 3), (&file, "second", 4)] {
        let session = start(copy, &[source, &hook, "--agents=1", &credit]);
        wait_output(&session, "subscription pay is paused, because the log started from an export");
        pay(&session, id);
        wait_report(&session, events, events - 1);
    }
    endpoint.expect(&[]);
    let session = start(copy, &[&file, "--resume-subscriptions", "--agents=1", &credit]);
    endpoint.expect(&["waits+", "first+", "second+"]);
    drop(session);
    assert!(!start(copy, &[&file, "--agents=1", &credit]).output().contains("is paused"));
}

#[test]
fn an_export_sends_the_backlog_from_before_its_snapshot() {
    let original = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let original = original.path();
    let copy = copy.path();
    let credit = example("credit");
    let endpoint = Endpoint::start();
    let rest = format!("  snapshots: {{}}\n{SECRET}");
    let session = start(original, &[&endpoint.manifest(original, true, &rest), "--agents=1", &credit]);
    pay(&session, "waits");
    wait_report(&session, 1, 1);
    take_snapshot(&session);
    drop(session);
    assert_succeeds(original, &["export", "--state-dir=state", "-o=all.decree"]);

    let file = endpoint.manifest(copy, false, &rest);
    let from = format!("--from={}", original.join("all.decree").display());
    let session = start(copy, &[&file, &from, "--resume-subscriptions", "--agents=1", &credit]);
    pay(&session, "new");
    endpoint.expect(&["waits+", "new+"]);
}

#[test]
fn a_refused_event_from_before_an_exports_snapshot_can_be_resent_by_the_new_engine() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let endpoint = Endpoint::start();
    let file = endpoint.manifest(directory, false, &format!("  snapshots: {{}}\n{SECRET}"));
    let session = start(directory, &[&file, "--agents=1", &example("credit")]);
    pay(&session, "bad");
    pay(&session, "good");
    wait_report(&session, 2, 0);
    take_snapshot(&session);
    drop(session);
    endpoint.expect(&["bad+", "good+"]);
    assert_succeeds(directory, &["export", "--state-dir=state", "-o=all.decree"]);

    let copy = tempfile::tempdir().unwrap();
    let file = endpoint.manifest(copy.path(), false, &format!("  snapshots: {{}}\n{SECRET}"));
    let from = format!("--from={}", directory.join("all.decree").display());
    *endpoint.status.lock() = Some(200);
    let _session =
        start(copy.path(), &[&file, &from, "--resume-subscriptions", "--agents=1", &example("credit")]);
    events(copy.path(), &["--resend=all"], "sends 1 event again");
    endpoint.expect(&["bad+"]);
    events(copy.path(), &[], "0 waiting, 0 refused");
}

#[test]
fn an_added_class_starts_empty_and_a_loop_with_it_stops() {
    let directory = tempfile::tempdir().unwrap();
    let credit = example("credit");
    let first = format!("--run=credit='{credit}'");
    let second = format!("--run=audit='{credit}'");
    let added = "  - class: audit
    startAt: Now
    app: {port: 8000}
    replicate: {rules: [{methods: [POST], pathPrefix: /}]}
  subscriptions:
  - {name: ask, from: {class: credit}, to: {class: audit, path: /question}}
  - {name: answer, from: {class: audit, pathPrefix: /question}, to: {class: credit, path: /answer}}
";
    let file = manifest(directory.path(), added);
    let session = start(directory.path(), &[&file, "--agents=1", &first]);
    wait_output(&session, "subscription ask is left out, because class audit does not run");
    pay(&session, "before");
    drop(session);

    let session = start(directory.path(), &[&file, "--agents=1", &first, &second]);
    pay(&session, "after");
    wait_output(&session, "LoopStopped: Subscription ask");
    // The odd hops are its own, and the 17th is refused.
    let report = wait_report(&session, 9, 0);
    let agents = session.settled().unwrap();
    let spent =
        agents.iter().map(|(agent, _)| json!([agent.name, agent.get("/accounts").unwrap()["ann"]["spent"]]));
    assert_eq!(spent.collect::<Value>(), json!([["agent-0", 2], ["audit-0", 1]]));
    // The comparison of copies finds an event's outcome in this way.
    let lookup = format!("http://{}/v1/commands/{}?source=", agents[1].0.api, report["lastCommand"]);
    let command: Value = client()
        .get(lookup)
        .header("authorization", &agents[1].0.authorization)
        .call()
        .unwrap()
        .body_mut()
        .read_json()
        .unwrap();
    assert_eq!(command["outcome"]["status"], 404, "{command}");
}
