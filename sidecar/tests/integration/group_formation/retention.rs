//! Exports from the log archive, after the member has purged its own log.

use std::fs::{self, File};
use std::path::PathBuf;

use decree_sidecar::backup::{self, Error, Point};
use decree_wire::document::snapshots::S3;
use decree_wire::position::EngineName;
use serde_json::json;

use super::*;
use crate::support::exports::{self, history};
use crate::support::process::child_test;
use crate::support::s3::{Conditions, S3Server};
use crate::wait::until;

/// The child's bucket, last position and folder, as JSON.
const TASK: &str = "DECREE_TEST_EXPORT";

/// A group of one member that keeps one snapshot, and an hour of history.
fn start(server: &S3Server) -> Formation {
    Formation::archiving(server, |only| {
        only.reconfigure(|document| {
            let snapshots = document.features.snapshots.as_mut().unwrap();
            snapshots.every_commands = 10;
            snapshots.keep = 1;
        });
        only.extend("retainMs", json!(3_600_000));
    })
}

#[test]
fn commands_that_were_purged_locally_are_exported_from_the_archive() {
    let server = S3Server::start(Conditions::Enforced);
    let mut group = start(&server);
    let only = &mut group.members.all[0];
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
    let refused = backup::export_from_bucket(&s3, &other, request.clone(), &folder, std::io::sink()).await;
    assert!(
        matches!(&refused, Err(Error::Refused(why)) if why.contains("has no log archive")),
        "{refused:?}"
    );
    let out = File::create(folder.join("export")).unwrap();
    backup::export_from_bucket(&s3, &engine, request, &folder, out).await.unwrap();
}
