//! Exports and searches of the log archive, after the member has purged its own log.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use decree_sidecar::backup::{self, Error, Point};
use decree_wire::document::snapshots::S3;
use decree_wire::position::EngineName;
use serde_json::{Value, json};

use super::*;
use crate::support::exports::{self, history};
use crate::support::member::{Member as Sidecar, Members};
use crate::support::process::child_test;
use crate::support::s3::{Conditions, S3Server};
use crate::wait::until;

/// The child's bucket, last position and folder, as JSON.
const TASK: &str = "DECREE_TEST_EXPORT";

/// A group of one member that keeps one snapshot, and an hour of history.
fn start(server: &S3Server) -> Formation {
    Formation::archiving(server, retain)
}

fn retain(only: &Sidecar) {
    only.reconfigure(|document| {
        let snapshots = document.features.snapshots.as_mut().unwrap();
        snapshots.every_commands = 10;
        snapshots.keep = 1;
    });
    only.extend("retainMs", json!(3_600_000));
}

/// Returns the IDs of the commands that this takes.
fn purge_three_times(only: &Sidecar) -> Vec<String> {
    let mut ids = Vec::new();
    // The archive's start follows each purge with the next upload, so this moves it at least twice.
    for _ in 0..3 {
        let first = only.status()["group"]["first"].as_u64();
        until("the log is purged further", || {
            let id = format!("id-{}", ids.len());
            only.commit(&id, "body");
            ids.push(id);
            only.status()["group"]["first"].as_u64() > first
        });
    }
    ids
}

fn listed_ids(only: &Sidecar) -> Vec<String> {
    let page = only.call("GET", "/v1/inspect/commands?oldestFirst=true&limit=1000", "").json();
    let rows = page["commands"].as_array().unwrap_or_else(|| panic!("{page}"));
    let mut ids: Vec<_> = rows.iter().map(|row| row["id"].as_str().unwrap().to_owned()).collect();
    ids.dedup();
    ids
}

/// The first entry of a stream of decisions.
fn first_streamed(only: &Sidecar, from: &str) -> Value {
    let mut stream = TcpStream::connect(only.api()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    write!(stream, "GET /v1/decisions?from={from} HTTP/1.1\r\nhost: test\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines.find_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok()).unwrap()
}

#[test]
fn commands_that_were_purged_locally_are_explained_listed_and_streamed_from_the_archive() {
    let server = S3Server::start(Conditions::Enforced);
    let mut group = start(&server);
    let ids = purge_three_times(&group.members.all[0]);
    // A kill could leave the last delivery in doubt, and the member would then wait for a restart of the application.
    group.members.all[0].terminate();
    group.members.start();
    let only = &group.members.all[0];
    let story = only.story("id-1");
    assert_eq!([&story["foundIn"], &story["request"]["body"]["text"]], ["log", "body"], "{story}");
    assert_eq!((&story["classes"][0]["result"]["state"], &story["notes"]), (&json!("applied"), &json!([])));
    until("every command is listed", || listed_ids(only) == ids);
    assert_eq!(first_streamed(only, &story["position"].to_string())["id"], "id-1");

    // Without the bucket, the member's own log is still served.
    only.commit("recent", "body");
    drop(server);
    let story = only.story("id-1");
    assert!(
        story["incomplete"] == true && story["notes"].to_string().contains("is in the bucket"),
        "{story}"
    );
    assert_eq!(only.call("GET", "/v1/inspect/commands", "").status, 200);
    assert_eq!(only.call("GET", "/v1/inspect/commands?from=0&oldestFirst=true", "").status, 503);
}

#[test]
fn the_archive_of_an_imported_engine_is_listed_without_the_frames_of_the_import() {
    let mut original = Members::new(1).running();
    original.all[0].commit("imported", "imported");
    original.kill();
    let export = exports::from_stopped(&original.all, backup::Request::default()).unwrap();
    let base = backup::verify(&export[..]).unwrap().first_position;

    let server = S3Server::start(Conditions::Enforced);
    let mut group = Formation::new(1);
    group.members.kill();
    server.configure(&group.members.all[0]);
    retain(&group.members.all[0]);
    group.members.extend("import", json!({"firstPosition": base}));
    group.members.start();
    assert_eq!(group.initialize(0, &Genesis { base, ..group.genesis(0, "one") }).0, 200);
    group.leader(&[0]);
    let settings = member::settings();
    group.operator.post(group.at(0), path::SETTINGS, &settings).read::<Ordered>();
    let only = &group.members.all[0];
    until("the import", || exports::exchange(only.api(), "PUT", "/v1/import", export.clone()).0 == 200);
    group.members.until_ready();

    let ids = purge_three_times(only);
    assert_eq!(listed_ids(only), ids);
    assert_eq!(only.story("id-1")["foundIn"], "log");
}

#[test]
fn commands_that_were_purged_locally_are_exported_from_the_archive() {
    let server = S3Server::start(Conditions::Enforced);
    let mut group = start(&server);
    let only = &mut group.members.all[0];
    let ids = purge_three_times(only);
    let commands = exports::commands(&exports::from_running(only, &history(None)).1);
    assert_eq!(commands.iter().map(|(_, id)| id.clone()).collect::<Vec<_>>(), ids);
    assert_eq!(only.status()["snapshots"].get("restorableFrom"), Some(&json!(null)));
    let last = commands[2].0;
    assert!(only.status()["group"]["first"].as_u64() > Some(last.0));
    let (_, export) = exports::from_running(only, &history(Some(Point::Position(last))));
    assert_eq!(exports::ids(&export), ids[..3]);

    only.kill();
    server.refuse_puts_of(Some(""));
    let folder = tempfile::tempdir().unwrap();
    let child = child_test("group_formation::retention::child_export")
        .env_clear()
        .envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")])
        .env(TASK, json!([server.bucket(), last, folder.path()]).to_string())
        .output()
        .unwrap();
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stdout));
    assert_eq!(exports::ids(&fs::read(folder.path().join("export")).unwrap()), ids[..3]);
    assert_eq!(server.refusals(), 0, "the export writes nothing");
}

#[tokio::test]
#[ignore = "the process that has the bucket's credentials in its environment"]
async fn child_export() {
    let Ok(task) = std::env::var(TASK) else { return };
    let (s3, last, folder): (S3, Position, PathBuf) = serde_json::from_str(&task).unwrap();
    let engine = member::settings().engine;
    let request = history(Some(Point::Position(last)));
    let other = EngineName { name: "other".into(), ..engine.clone() };
    let refused = backup::export_from_bucket(
        &s3,
        Default::default(),
        &other,
        request.clone(),
        &folder,
        std::io::sink(),
    )
    .await;
    assert!(
        matches!(&refused, Err(Error::Refused(why)) if why.contains("has no log archive")),
        "{refused:?}"
    );
    let out = File::create(folder.join("export")).unwrap();
    backup::export_from_bucket(&s3, Default::default(), &engine, request, &folder, out).await.unwrap();
}
