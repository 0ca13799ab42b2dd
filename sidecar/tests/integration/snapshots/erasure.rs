//! Deleted data leaves every file and object, and the state survives that.

use std::fs;
use std::path::Path;
use std::time::Duration;

use decree_sidecar::backup::Request;
use serde_json::{Value, json};

use super::fixture::{Stores, compacted, enable, endpoints};
use crate::support::client::request;
use crate::support::exports::{self, history};
use crate::support::member::{Member, Members};
use crate::support::s3::{Conditions, ReadFault, S3Server};
use crate::wait::{Deadline, until, until_some};

/// No part of it repeats, so LZ4 in the Raft store leaves it as it is.
pub(super) const SECRET: &str = "qZ7xKw3JvB9mYp5TnR2hLc8GdF4sUa6E";
const HOUR_MS: u64 = 3_600_000;

fn has_secret(name: &str, content: &[u8]) -> bool {
    let decompressed = name.ends_with(".zst").then(|| zstd::decode_all(content).unwrap_or_default());
    memchr::memmem::find(decompressed.as_deref().unwrap_or(content), SECRET.as_bytes()).is_some()
}

fn files_with_secret(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().flat_map(|entry| files_with_secret(&entry.path())).collect();
    }
    let name = path.display().to_string();
    has_secret(&name, &fs::read(path).unwrap_or_default()).then_some(name).into_iter().collect()
}

pub(super) fn remains(member: &Member) -> Vec<String> {
    files_with_secret(&member.state())
}

fn objects_with_secret(server: &S3Server) -> Vec<String> {
    server
        .objects()
        .into_iter()
        .filter(|(key, content)| has_secret(key, content))
        .map(|(key, _)| key)
        .collect()
}

/// Stores the secret in the state, the log, a stored response and some snapshots, and then deletes it.
fn write_and_delete(stores: &mut Stores) {
    stores.send(0, "PUT", "secret", "private", SECRET);
    assert_eq!(stores.send(0, "POST", "echo", "private/echo", "").body, SECRET);
    stores.write_snapshots(2);
    stores.send(0, "DELETE", "forget", "private", "");
}

fn erasure(member: &Member) -> Value {
    member.status()["snapshots"]["erasure"].take()
}

pub(super) fn begin(member: &Member) -> u64 {
    until_some("the erasure begins", || {
        let response = member.call("POST", "/v1/erase", "");
        (response.status == 202).then(|| response.json()["position"].as_u64().unwrap())
    })
}

pub(super) fn has_finished(member: &Member, position: u64) -> bool {
    erasure(member)["position"].as_u64() >= Some(position)
}

#[track_caller]
fn until_finished(stores: &mut Stores, position: u64) {
    let deadline = Deadline::start();
    while !stores.members.all.iter().all(|member| has_finished(member, position)) {
        stores.heal();
        let reported: Value = stores.members.all.iter().map(erasure).collect();
        deadline.blocking_tick(&format!("the erasure at {position}: {reported}"));
    }
}

#[track_caller]
pub(super) fn until_waiting_for(member: &Member, cause: &str) {
    let deadline = Deadline::start();
    while !erasure(member)["waitsFor"].as_str().is_some_and(|text| text.contains(cause)) {
        deadline.blocking_tick(&format!("{cause}: {}", erasure(member)));
    }
}

/// Checks that a retry is not applied again, and that every kind of start still works.
fn assert_restorable(stores: &mut Stores) {
    let last = stores.apps.len() - 1;
    let retry =
        request(stores.members.all[last].proxy(), "PUT", "/data/private", &[("ce-id", "secret")], "other");
    assert_eq!(retry.status, 409, "{retry:?}");
    let retry = request(stores.members.all[0].proxy(), "POST", "/data/history", &[("ce-id", "id-0")], "0,");
    assert_eq!(retry.status, 410, "{retry:?}");
    stores.write(3);
    stores.restart_pods();
    stores.until_equal();
    assert!(stores.snapshots(last)["restored"].is_number());
    assert_eq!(exports::from_running(&stores.members.all[0], &Request::default()).0, 200);
    stores.write_snapshots(1);
    for member in &stores.members.all {
        assert_eq!(remains(member), [""; 0]);
    }
}

fn erase_with_a_member_away(mut stores: Stores, server: Option<&S3Server>) {
    write_and_delete(&mut stores);
    stores.until_equal();
    let found = remains(&stores.members.all[2]).join(" ");
    assert!(found.contains("/rows") && found.contains("/log/store/"), "{found}");
    match server {
        Some(server) => assert!(objects_with_secret(server).iter().any(|key| key.contains(".state-"))),
        None => {
            until("a snapshot has it", || remains(&stores.members.all[2]).join(" ").contains(".outcomes-"))
        }
    }
    stores.members.all[2].kill();

    let position = begin(&stores.members.all[0]);
    stores.write(20);
    for member in &stores.members.all[..2] {
        until_waiting_for(member, &format!("pod {}, which does not respond", stores.members.all[2].pod));
        assert_eq!(remains(member), [""; 0]);
        assert!(!has_finished(member, position));
    }
    stores.members.all[2].start();
    until_finished(&mut stores, position);
    assert_eq!(remains(&stores.members.all[2]), [""; 0]);
    assert_eq!(server.map(objects_with_secret).unwrap_or_default(), [""; 0]);
    stores.until_equal();
    assert_restorable(&mut stores);
}

#[test]
fn without_a_bucket_no_file_keeps_deleted_data_even_on_a_member_that_was_away() {
    let stores = Stores::new(3, |document| enable(document, 40, &endpoints()));
    stores.members.extend("eraseAfterMs", json!(24 * HOUR_MS));
    erase_with_a_member_away(stores.running(), None);
}

fn in_bucket(server: &S3Server, count: usize, retain_ms: Option<u64>, after_ms: u64) -> Stores {
    let stores = Stores::of(Members::unformed(count));
    for member in &stores.members.all {
        member.reconfigure(|document| enable(document, 40, &endpoints()));
        server.configure(member);
    }
    stores.members.extend("retainMs", json!(retain_ms));
    stores.members.extend("eraseAfterMs", json!(after_ms));
    stores.formed()
}

#[test]
fn with_a_bucket_and_retention_no_object_keeps_deleted_data_after_an_erasure_on_request() {
    let server = S3Server::start(Conditions::Enforced);
    erase_with_a_member_away(in_bucket(&server, 3, Some(HOUR_MS), 24 * HOUR_MS), Some(&server));
}

#[test]
fn an_idle_engine_erases_by_itself_once_retention_allows_it() {
    const RETAIN_MS: u64 = 5000;
    let server = S3Server::start(Conditions::Enforced);
    let mut stores = in_bucket(&server, 1, Some(RETAIN_MS), 60_000 + RETAIN_MS);
    write_and_delete(&mut stores);
    let deleted = jiff::Timestamp::now().as_millisecond();
    let only = &stores.members.all[0];
    until("the archive has it", || objects_with_secret(&server).iter().any(|key| key.contains(".entries-")));
    let deadline = Deadline::after(Duration::from_secs(180));
    while erasure(only)["erasedBefore"].as_i64() < Some(deleted) {
        deadline.blocking_tick(&format!("an erasure: {}", erasure(only)));
    }
    assert_eq!([remains(only), objects_with_secret(&server)].concat(), [""; 0]);
    assert_eq!(exports::from_running(only, &history(None)).0, 200, "what is left can be read");
    assert_restorable(&mut stores);
}

#[test]
fn nothing_is_deleted_until_the_new_snapshots_can_be_read_back_and_the_alarm_then_clears() {
    let server = S3Server::start(Conditions::Enforced);
    let mut stores = in_bucket(&server, 1, None, 60_000);
    write_and_delete(&mut stores);
    let oldest = stores.kept(0)[0];
    server.fail_reads_of(".state-", ReadFault::Refuse);
    let only = &stores.members.all[0];
    let position = begin(only);
    until_waiting_for(only, "the snapshots' store");
    let deadline = Deadline::after(Duration::from_secs(180));
    while only.trouble("ErasureOverdue").is_none() {
        deadline.blocking_tick("the alarm");
    }
    assert!((oldest..position).contains(&stores.kept(0)[0]), "{:?}", stores.kept(0));
    assert!(only.status()["group"]["first"].as_u64() < Some(position));

    server.serve_reads();
    until_finished(&mut stores, position);
    until("the alarm clears", || !stores.has_trouble(0, "ErasureOverdue"));
    assert_eq!(objects_with_secret(&server), [""; 0]);
    assert_restorable(&mut stores);
}

#[test]
fn an_erasure_is_refused_where_it_cannot_hold() {
    let stores = Stores::new(1, |document| enable(document, 40, &compacted())).running();
    let only = &stores.members.all[0];
    let refusal =
        || Some(only.call("POST", "/v1/erase", "")).filter(|response| response.status == 409).unwrap().body;
    assert!(refusal().contains("set spec.snapshots.eraseAfter"));
    only.extend("eraseAfterMs", json!(HOUR_MS));
    until("the alarm", || stores.has_trouble(0, "ErasureOverdue"));
    assert!(refusal().contains("the snapshots of class a store its commands"));
}
