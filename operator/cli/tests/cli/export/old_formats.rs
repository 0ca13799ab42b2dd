//! Exports of format 1 start a local run. The fixtures come from the writers of 0.7.0. Never change them.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use serde_json::{Value, json};

use super::{REPLICATE, export, pay};
use crate::support::{example, start};

fn fixture(name: &str) -> String {
    let path = format!("{}/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"));
    assert!(fs::read(&path).unwrap().starts_with(b"decree export\n\0\0\0\x01"));
    path
}

/// Starts from a seed, and checks that the application has the files of `tar-seed.decree`.
fn assert_seeds_files(directory: &Path, seed: &str) {
    drop(start(directory, &["--from", seed, REPLICATE, "--agents=1", &example("credit")]));
    let files = directory.join("state/agent-0/files");
    assert_eq!(fs::read_to_string(files.join("a/text")).unwrap(), "text\n");
    assert_eq!(fs::read_link(files.join("link")).unwrap(), Path::new("a/text"));
    assert!(files.join("a/empty").is_dir());
    let sparse = File::open(files.join("a/sparse")).unwrap();
    let mut data = [0; 4];
    sparse.read_exact_at(&mut data, 1 << 25).unwrap();
    let metadata = sparse.metadata().unwrap();
    assert_eq!((&data, metadata.len(), metadata.mode() & 0o777), (b"data", 1 << 26, 0o640));
    assert!(metadata.blocks() * 512 < 1 << 20);
}

#[test]
fn a_seed_keeps_holes_modes_and_links_as_a_tar_archive_and_as_blocks() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    assert_seeds_files(old.path(), &fixture("tar-seed.decree"));
    let files = old.path().join("state/agent-0/files");
    export(new.path(), "seed.decree", &["--from-files", files.to_str().unwrap()]);
    assert!(fs::read(new.path().join("seed.decree")).unwrap().starts_with(b"decree export\n\0\0\0\x02"));
    assert_seeds_files(new.path(), "seed.decree");
}

#[test]
fn a_history_keeps_its_state_and_its_check_of_the_volume() {
    let directory = tempfile::tempdir().unwrap();
    let history = fixture("history.decree");
    let session = start(directory.path(), &["--from", &history, "--agents=1", &example("credit")]);
    assert_eq!(pay(&session, "new", 1).0, 299);
    let spec = fs::read(directory.path().join("state/spec.json")).unwrap();
    let app = serde_json::from_slice::<Value>(&spec).unwrap()["agents"][0]["app"].take();
    assert_eq!((app.get("stateCheck"), &app["volumeCheck"]), (None, &json!({"every": "5s"})));
}
