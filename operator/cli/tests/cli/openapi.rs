//! The local API's responses match `docs/reference/openapi.yaml`. The sidecar's tests compare the routes.

mod schema;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;

use decree_sidecar::inspect::{
    AddedValue, Answer, Call, Cause, ClassStory, CommandResult, Delivery, Event, Response, Story, ToolCall,
};
use decree_wire::position::Position;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use ureq::http::{self, Request};

use crate::session::Session;
use crate::support::{ENGINE, client, example, start, write_manifest};
use crate::wait::{wait_for, wait_history, wait_snapshot};
use schema::{FILE, resolve, violations};

/// Calls the first agent by the operations' IDs, and checks each response against the file.
struct Client {
    api: String,
    authorization: String,
    /// The operations whose success response has been checked.
    succeeded: BTreeSet<&'static str>,
}

impl Client {
    fn new(session: &Session) -> Self {
        let agent = session.agents().unwrap().remove(0);
        Self { api: agent.api, authorization: agent.authorization, succeeded: BTreeSet::new() }
    }

    /// Checks the response's status and headers, and returns it with the schema of its body.
    fn open(
        &mut self,
        id: &'static str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        status: u16,
    ) -> (http::Response<ureq::Body>, &'static Value) {
        let (method, operation) = operations().find(|(_, operation)| operation["operationId"] == id).unwrap();
        let mut request = Request::builder()
            .method(method.to_uppercase().as_str())
            .header("authorization", &self.authorization);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.uri(format!("http://{}{target}", self.api));
        let response = match method {
            "get" | "delete" => client().run(request.body(()).unwrap()),
            _ => client().run(request.body(body).unwrap()),
        };
        let mut response = response.unwrap();
        assert_eq!(response.status(), status, "{target}: {:?}", response.body_mut().read_to_string());
        let responses = &operation["responses"];
        if status < 300 {
            assert!(responses[status.to_string()].is_object(), "{id} does not list {status}");
            self.succeeded.insert(id);
        }
        let documented = resolve(responses.get(status.to_string()).unwrap_or(&responses["default"]));
        for (name, header) in documented["headers"].as_object().into_iter().flatten() {
            assert!(
                resolve(header)["required"] != true || response.headers().contains_key(name),
                "{id}: {name}"
            );
        }
        let content = &documented["content"];
        let schema = match response.body().mime_type() {
            Some(media) => {
                &content.get(media).or(content.get("*/*")).unwrap_or_else(|| panic!("{id}: {media}"))["schema"]
            }
            None => content,
        };
        (response, schema)
    }

    /// Returns the body if it is JSON.
    fn send(
        &mut self,
        id: &'static str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
        status: u16,
    ) -> Value {
        let (mut response, schema) = self.open(id, target, headers, body, status);
        let body = response.body_mut().read_to_vec().unwrap();
        assert_eq!(body.is_empty(), schema.is_null(), "{id}: whether there is a body");
        if body.is_empty() || resolve(schema)["format"] == "binary" {
            return Value::Null;
        }
        let value = serde_json::from_slice(&body).unwrap();
        assert_matches(schema, &value, id);
        value
    }

    fn call(&mut self, id: &'static str, target: &str, status: u16) -> Value {
        self.send(id, target, &[], b"", status)
    }
}

/// Each operation in the file, with its method.
fn operations() -> impl Iterator<Item = (&'static str, &'static Value)> {
    let items = FILE["paths"].as_object().unwrap().values().flat_map(|item| item.as_object().unwrap());
    items
        .filter(|(_, value)| value["operationId"].is_string())
        .map(|(method, operation)| (method.as_str(), operation))
}

#[track_caller]
fn assert_matches(schema: &Value, value: &Value, name: &str) {
    assert_eq!(violations(schema, value, name), [""; 0], "{value}");
}

#[test]
fn every_operation_responds_as_documented() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    // It never responds, so the events wait and the counters are stale.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap();
    let (header, _) = ENGINE.split_once("  agents:").unwrap();
    let engine = format!(
        "{header}  agents:
  - class: credit
    app: {{port: 8000}}
    apply: {{path: /payments/ann}}
    snapshot: {{http: {{save: /accounts, load: /accounts}}}}
    rollout: {{initialState: EachPod}}
  snapshots: {{}}
  conflictFree: {{redis: {{url: 'redis://{silent}'}}}}
  upstreams: [{{name: hook, url: 'http://{silent}'}}]
  subscriptions: [{{name: pay, from: {{class: credit}}, to: {{upstream: hook, path: /paid}}}}]
"
    );
    let manifest = write_manifest(directory, &engine);
    let credit = example("credit");
    let session = start(directory, &[&manifest, "--agents=1", &credit]);
    let mut client = Client::new(&session);

    propose_and_inspect(&mut client, &session);
    control_the_subscription(&mut client);
    read_the_log(&mut client);
    send_invalid_requests(&mut client);
    let (mut export, _) = client.open("exportHistory", "/v1/export", &[], b"{}", 200);
    let export = export.body_mut().read_to_vec().unwrap();
    update_counters_and_sets(&mut client);
    client.call("requestSnapshot", "/v1/snapshots", 202);
    wait_snapshot(&session.agents().unwrap()[0]);
    client.call("getStatus", "/v1/status", 200);
    drop(session);

    std::fs::write(directory.join("history.decree"), &export).unwrap();
    let session = start(directory, &[&manifest, "--reset", "--from=history.decree", "--agents=1", &credit]);
    let mut client = Client { succeeded: client.succeeded, ..Client::new(&session) };
    client.send("importHistory", "/v1/import", &[], &export, 200);

    drop(session);
    cancel_and_erase(&mut client, header);

    // An upstream's response has no schema, and the drain has no body and is only on the socket.
    let ids = operations().map(|(_, operation)| operation["operationId"].as_str().unwrap());
    let expected: BTreeSet<_> = ids.filter(|id| !id.ends_with("Upstream") && *id != "drain").collect();
    assert_eq!(client.succeeded, expected);
}

/// A stopped application keeps the command unfinished.
fn cancel_and_erase(client: &mut Client, header: &str) {
    let directory = tempfile::tempdir().unwrap();
    let engine = format!(
        "{header}  agents:
  - class: credit
    app: {{port: 8000}}
    apply: {{path: /payments/ann}}
    snapshot: {{http: {{save: /accounts, load: /accounts}}}}
  snapshots: {{eraseAfter: 720h}}
  upstreams: [{{name: model, url: 'http://127.0.0.1:9', record: true}}]
"
    );
    let manifest = write_manifest(directory.path(), &engine);
    let session = start(directory.path(), &[&manifest, "--agents=1", &example("credit")]);
    *client = Client { succeeded: std::mem::take(&mut client.succeeded), ..Client::new(&session) };
    let application = Pid::from_raw(session.agents().unwrap()[0].application_pid.unwrap()).unwrap();
    kill_process(application, Signal::STOP).unwrap();
    let headers = [("ce-id", "a"), ("prefer", "respond-async")];
    let position = client.send("proposeCommand", "/v1/commands", &headers, b"1", 202)["position"].clone();
    let canceled = client.call("cancelCommand", "/v1/cancel?id=a", 202);
    kill_process(application, Signal::CONT).unwrap();
    assert_eq!(canceled["position"], position);

    let begun = client.call("erase", "/v1/erase", 202)["position"].as_u64();
    wait_for("the erasure", || {
        Ok(client.call("getStatus", "/v1/status", 200)["snapshots"]["erasure"]["position"].as_u64() >= begun)
    });
}

fn propose_and_inspect(client: &mut Client, session: &Session) {
    let attributes = [("ce-id", "a"), ("ce-time", "2026-01-02T03:04:05Z"), ("ce-region", "eu")];
    client.send("proposeCommand", "/v1/commands", &attributes, b"100", 200);
    let position = client.call("getCommand", "/v1/commands/a", 200)["position"].clone();
    let committed = client.send("proposeCommand", "/v1/commands", &[("prefer", "respond-async")], b"1", 202);
    // The schema cannot require these, because it also covers the application's own 202.
    assert!(committed["id"].is_string() && committed["position"].is_i64(), "{committed}");
    assert_eq!(committed.as_object().unwrap().len(), 2, "{committed}");
    client.send("proposeCommand", "/v1/commands", &[], b"\xff", 400);
    client.call("waitForBarrier", "/v1/barrier", 204);
    wait_history(session);
    assert_eq!(client.call("getCommand", "/v1/commands/other", 200)["state"], "unknown");
    assert_eq!(
        client.call("listCommands", "/v1/inspect/commands?id=a", 200)["commands"][0]["position"],
        position
    );
    assert_eq!(client.call("explainCommand", "/v1/inspect/story?id=a", 200)["request"]["id"], "a");
    assert_eq!(client.call("getResponse", &format!("/v1/inspect/responses/{position}"), 200)["status"], 200);
    assert_eq!(client.call("getResponse", "/v1/inspect/responses/0", 200), Value::Null);
    assert_eq!(client.call("getHistory", "/v1/inspect/history", 200)[0]["position"], position);
}

fn control_the_subscription(client: &mut Client) {
    wait_for("an event", || {
        Ok(client.call("listEvents", "/v1/subscriptions/pay", 200)["waiting"][0].is_object())
    });
    client.call("controlSubscription", "/v1/subscriptions/pay/resend?events=all", 409);
    client.call("controlSubscription", "/v1/subscriptions/pay/skip?events=1", 202);
}

fn read_the_log(client: &mut Client) {
    client.send("proposeCommand", "/v1/commands", &[("ce-id", "last")], b"1", 200);
    let accept = [("accept", "application/x-ndjson")];
    let (response, schema) = client.open("streamDecisions", "/v1/decisions?from=earliest", &accept, b"", 200);
    for line in BufReader::new(response.into_body().into_reader()).lines() {
        let entry = serde_json::from_str(&line.unwrap()).unwrap();
        assert_matches(schema, &entry, "entry");
        if entry["id"] == "last" {
            return;
        }
    }
    panic!("the stream ended early");
}

fn update_counters_and_sets(client: &mut Client) {
    client.send("incrementCounter", "/v1/counters/n", &[], br#"{"add": 1}"#, 202);
    client.call("getCounter", "/v1/counters/n", 200);
    client.call("addMember", "/v1/sets/s/a", 202);
    assert_eq!(client.call("getSet", "/v1/sets/s", 200)["members"], json!(["a"]));
    client.call("removeMember", "/v1/sets/s/a", 202);
}

fn send_invalid_requests(client: &mut Client) {
    let reused = client.send("proposeCommand", "/v1/commands", &[("ce-id", "a")], b"2", 409);
    assert_eq!(reused["id"], "a");
    for (id, target, status) in [
        ("getCommand", "/v1/commands/%ff", 400),
        ("getCommand", "/v1/commands/a?source=a&source=b", 400),
        ("streamDecisions", "/v1/decisions?from=1&from=2", 400),
        ("streamDecisions", "/v1/decisions?from=999999", 416),
        ("listCommands", "/v1/inspect/commands?limit=many", 400),
        ("getResponse", "/v1/inspect/responses/first", 400),
        ("listEvents", "/v1/subscriptions/other", 404),
        ("incrementCounter", "/v1/counters/n", 400),
        ("importHistory", "/v1/import", 409),
        ("getUpstream", "/v1/upstreams/other/path", 404),
    ] {
        assert_eq!(client.call(id, target, status)["status"], status, "{target}");
    }
}

#[test]
fn a_command_and_the_applications_202_can_have_any_fields() {
    let operation = &FILE["paths"]["/v1/commands"]["post"];
    for message in [&operation["requestBody"], &operation["responses"]["202"]] {
        for value in [json!({"order": 7}), json!({"id": 7, "position": "first"})] {
            assert_matches(&message["content"]["application/json"]["schema"], &value, "body");
        }
    }
}

/// These parts would need many more features in a running engine.
#[test]
fn every_part_of_a_story_is_documented() {
    let of = Position(1);
    let answer = Answer { tool_calls: vec![ToolCall::default()], ..Answer::default() };
    let call =
        Call { response: Some(Response { answer: Some(answer), ..Response::default() }), ..Call::default() };
    let results = [
        CommandResult::Unverified,
        CommandResult::Ordered,
        CommandResult::Duplicate { of },
        CommandResult::Reused { of },
        CommandResult::Void { why: String::new() },
        CommandResult::Skipped,
        CommandResult::Filtered,
        CommandResult::Unknown,
    ];
    let deliveries = [
        Delivery::Pending,
        Delivery::Sent { time: 1 },
        Delivery::Refused { status: 400 },
        Delivery::Command { class: String::new() },
        Delivery::Dropped,
        Delivery::Unknown,
    ];
    let mut story = Story {
        enrichment: vec![AddedValue::default()],
        classes: results
            .map(|result| ClassStory { result, calls: vec![call.clone()], ..ClassStory::default() })
            .into(),
        events: deliveries.map(|delivery| Event { delivery, ..Event::default() }).into(),
        ..Story::default()
    };
    for cause in [
        Cause::Schedule { name: String::new(), due: 1 },
        Cause::Event { subscription: String::new(), position: of },
    ] {
        story.cause = Some(cause);
        assert_matches(&FILE["components"]["schemas"]["Story"], &json!(story), "story");
    }
}
