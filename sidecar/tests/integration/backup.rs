//! Exports, imports and read-only engines, with sidecar processes on loopback.

mod added_class;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use decree_sidecar::backup::{self, Summary};
use decree_wire::command::Command;
use decree_wire::document::Document;
use decree_wire::group::Durability;
use decree_wire::position::Incarnation;
use serde_json::{Value, json};

use crate::support::client::{TestResponse, post_until_result};
use crate::support::member::{Member, Members, static_group};
use crate::support::redis::Redis;
use crate::wait::{until, until_some};

/// Sends `body` as the first part of `length` bytes. HTTP/1.0 has no chunks to decode.
fn exchange(member: &Member, line: &str, body: &[u8], length: usize) -> (u16, Vec<u8>) {
    let mut stream = TcpStream::connect(member.api()).unwrap();
    write!(stream, "{line} HTTP/1.0\r\nhost: test\r\ncontent-length: {length}\r\n\r\n").unwrap();
    stream.write_all(body).unwrap();
    if body.len() < length {
        stream.shutdown(Shutdown::Write).unwrap();
    }
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let Some(end) = response.windows(4).position(|window| window == b"\r\n\r\n") else {
        return (0, response);
    };
    (String::from_utf8_lossy(&response[9..12]).parse().unwrap(), response.split_off(end + 4))
}

/// Retries while the member is not ready for the request.
fn until_answered(member: &Member, line: &str, body: &[u8]) -> (u16, Vec<u8>) {
    until_some(line, || {
        if member.status().is_null() {
            return None;
        }
        let response = exchange(member, line, body, body.len());
        (response.0 != 503).then_some(response)
    })
}

struct Export {
    file: Vec<u8>,
    summary: Summary,
}

fn export(member: &Member, request: &Value) -> Export {
    let (status, file) = until_answered(member, "POST /v1/export", request.to_string().as_bytes());
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&file));
    let summary = backup::verify(&file[..]).unwrap();
    Export { file, summary }
}

fn import(member: &Member, file: &[u8]) -> (u16, String) {
    let (status, body) = until_answered(member, "PUT /v1/import", file);
    (status, String::from_utf8(body).unwrap())
}

/// Started members of a new log that waits for an import.
fn importing(count: usize, first_position: u64, adjust: impl Fn(&mut Document)) -> Members {
    let mut members = Members::fixed(count, Durability::Quorum, |document| {
        let fixed = static_group(document);
        fixed.incarnation = Incarnation(format!("from-{first_position}"));
        adjust(document);
    });
    members.extend("import", json!({"firstPosition": first_position}));
    members.start();
    members
}

fn imported(count: usize, export: &Export, adjust: impl Fn(&mut Document)) -> Members {
    let members = importing(count, export.summary.first_position.0, adjust);
    let (status, body) = import(&members.all[0], &export.file);
    assert_eq!(status, 200, "{body}");
    members.until_ready();
    members
}

fn with_snapshots(document: &mut Document) {
    document.features.snapshots = Some(serde_json::from_value(json!({"keep": 1})).unwrap());
}

/// Applies a command whose body is its ID.
fn apply(member: &Member, id: &str) -> TestResponse {
    post_until_result(member.api(), "/v1/commands", &[("ce-id", id)], id)
}

/// Returns the position that the snapshot will cover.
fn request_snapshot(member: &Member) -> u64 {
    until_some("a snapshot is requested", || {
        let response = member.call("POST", "/v1/snapshots", "");
        (response.status == 202).then(|| response.json()["position"].as_u64().unwrap())
    })
}

fn snapshot(members: &Members) {
    let position = request_snapshot(&members.all[0]);
    for member in &members.all {
        member.until_snapshot(position);
    }
}

/// Everything that the application was told about each command.
fn deliveries(member: &Member) -> Vec<Vec<String>> {
    let headers = ["ce-id", "ce-source", "decree-position", "decree-time", "decree-seed"];
    let values = headers.map(|name| member.application.headers(name));
    assert!(values.iter().all(|column| column.len() == values[0].len()), "{values:?}");
    (0..values[0].len()).map(|n| values.iter().map(|column| column[n].clone()).collect()).collect()
}

fn until_received(members: &mut Members, expected: &[&str]) {
    for member in &mut members.all {
        until(&format!("{} has {expected:?}", member.pod), || {
            !member.heal() && member.application.received() == expected
        });
    }
}

#[test]
fn an_imported_history_is_delivered_as_before_up_to_the_chosen_point() {
    let source = Members::new(1).running();
    let positions = ["a", "b", "bad", "later"].map(|id| apply(&source.all[0], id).position());
    let partial = export(&source.all[0], &json!({"until": {"position": positions[1]}}));
    assert_eq!((partial.summary.commands, partial.summary.last.0), (2, positions[1]));

    let mut restored = imported(3, &partial, |_| {});
    until_received(&mut restored, &["a", "b"]);
    assert_eq!(deliveries(&restored.all[2]), deliveries(&source.all[0])[..2]);
    assert_eq!(apply(&restored.all[1], "b").position(), positions[1], "a retry gets the original outcome");
    assert!(apply(&restored.all[1], "later").position() > positions[3]);

    restored.kill();
    restored.restart_applications();
    restored.all[2].lose_disk();
    restored.start();
    until_received(&mut restored, &["a", "b", "later"]);
    assert!(restored.all.iter().all(|member| member.trouble("NotDeterministic").is_none()));
}

#[test]
fn snapshots_skips_and_ids_survive_two_imports_across_gaps_wider_than_the_window() {
    let mut first = Members::fixed(1, Durability::Quorum, with_snapshots).running();
    let [a, poison] = ["a", "poison"].map(|id| apply(&first.all[0], id).position());
    first.all[0].extend("skips", json!({"skipped": [{"log": "first", "position": poison}]}));
    until_received(&mut first, &["a"]);
    apply(&first.all[0], "b");
    let whole = export(&first.all[0], &json!({}));
    snapshot(&first);
    apply(&first.all[0], "c");
    let Export { file, mut summary } = export(&first.all[0], &json!({}));
    assert_eq!((summary.snapshots.len(), summary.commands), (1, 1));

    let mut replayed = imported(1, &whole, |_| {});
    until_received(&mut replayed, &["a", "b"]);
    assert_eq!(apply(&replayed.all[0], "poison").json()["type"], "urn:decree:problem:skipped");

    summary.first_position.0 = 50_000_000;
    let mut second = imported(3, &Export { file, summary }, with_snapshots);
    until("all members vote", || second.voters() == 3);
    apply(&second.all[0], "d");
    let before_own_snapshot = export(&second.all[1], &json!({}));
    snapshot(&second);
    second.all[2].kill();
    second.all[2].lose_disk();
    second.all[2].restart_application();
    second.all[2].start();
    until_received(&mut second, &["a", "b", "c", "d"]);
    assert_eq!(deliveries(&second.all[2])[..3], deliveries(&first.all[0]));

    for exported in [before_own_snapshot, export(&second.all[2], &json!({}))] {
        let mut third = imported(1, &exported, with_snapshots);
        assert_eq!(apply(&third.all[0], "a").position(), a);
        assert_eq!(apply(&third.all[0], "poison").json()["type"], "urn:decree:problem:skipped");
        until_received(&mut third, &["a", "b", "c", "d"]);
        assert_eq!(deliveries(&third.all[0]), deliveries(&second.all[0]));
    }
}

fn seed(payloads: &[String]) -> Vec<u8> {
    let commands =
        payloads.iter().map(|payload| Ok(Command { payload: payload.clone().into(), ..Command::default() }));
    let mut file = Vec::new();
    backup::seed_from_requests(payloads.len() as u64, commands, &mut file).unwrap();
    file
}

#[test]
fn an_interrupted_import_takes_no_writes_and_can_be_repeated_or_replaced() {
    let random = |_| (0..20_000).map(|_| uuid::Uuid::new_v4().simple().to_string()).collect::<String>();
    let payloads: Vec<String> = (0..6).map(random).collect();
    let abandoned = seed(&payloads[..4]);
    let file = seed(&payloads);
    let mut group = importing(3, 1000, |_| {});
    let mut damaged = abandoned.clone();
    *damaged.last_mut().unwrap() ^= 1;
    let (status, body) = import(&group.all[0], &damaged);
    assert!(status == 400 && body.contains("damaged"), "{body}");
    assert_ne!(exchange(&group.all[0], "PUT /v1/import", &file[..file.len() * 2 / 3], file.len()).0, 200);

    group.kill();
    group.start();
    until("the wait is reported", || {
        group.all[1].trouble("ImportPending").is_some_and(|why| why.contains("decree import"))
    });
    let refused = group.all[1].propose("early", "early");
    assert_eq!((refused.status, &refused.json()["reason"]), (503, &json!("ImportPending")));
    for member in [1, 2] {
        assert_eq!(import(&group.all[member], &file).0, 200);
    }
    until_received(&mut group, &payloads.iter().map(String::as_str).collect::<Vec<_>>());
    let (status, body) = import(&group.all[0], &abandoned);
    assert!(status == 409 && body.contains("already imported"), "{body}");
}

#[test]
fn an_engine_refuses_an_export_that_it_cannot_continue() {
    let source = Members::fixed(1, Durability::Quorum, with_snapshots).running();
    let first = apply(&source.all[0], "a").position();
    apply(&source.all[0], "b");
    snapshot(&source);
    let Export { file, summary } = export(&source.all[0], &json!({}));
    let low = importing(1, 5, with_snapshots);
    let without_snapshots = importing(1, summary.first_position.0, |_| {});
    for (target, expected) in
        [(&source, "its own history"), (&low, "at least 100000"), (&without_snapshots, "set spec.snapshots")]
    {
        let (status, body) = import(&target.all[0], &file);
        assert!(status == 409 && body.contains(expected), "{body}");
    }
    let early = json!({"until": {"position": first}}).to_string();
    until("the trimmed history is refused", || {
        let (status, body) = until_answered(&source.all[0], "POST /v1/export", early.as_bytes());
        status == 409 && String::from_utf8(body).unwrap().contains("the earliest point that can be exported")
    });
}

#[test]
#[ignore = "needs Redis: cargo verify"]
fn a_read_only_agent_flushes_its_counters_and_refuses_only_new_writes() {
    let mut redis = Redis::start();
    let features = json!({"conflictFree": {"redis": {"url": redis.url()}, "aggregateEveryMs": 200}});
    let mut group = Members::with_features(1, &features).running();
    let applied = apply(&group.all[0], "a").position();
    redis.kill();
    let add = |member: &Member| member.call("POST", "/v1/counters/n", r#"{"add": 1}"#).status;
    assert_eq!(add(&group.all[0]), 202);

    let member = &mut group.all[0];
    member.extend("readOnly", json!(true));
    until("writes are refused", || member.propose(&uuid::Uuid::new_v4().to_string(), "").status == 503);
    assert_eq!(
        (add(member), member.trouble("WritesStopped")),
        (503, None),
        "the counter is only on the disk"
    );
    redis.restart();
    until("the counter is flushed", || member.trouble("WritesStopped").is_some());
    assert!(member.application.received().last().unwrap().contains(r#""n":1"#));
    assert_eq!(member.propose("b", "b").json()["reason"], "ReadOnly");
    assert_eq!(apply(member, "a").position(), applied);
    assert_eq!(member.call("GET", "/v1/counters/n", "").json()["value"], 1);
}
