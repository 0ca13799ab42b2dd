//! Tests of the export file: what is written is read back, and everything else is refused.

use std::fs;

use decree_wire::command::{Command, Request};
use decree_wire::entry::Body;
use tar::{Builder, EntryType, Header};

use super::error::Error;
use super::format::frame::{MAGIC, MAX_PAYLOAD};
use super::format::verify::{MAX_RECORD_BYTES, inspect, verify};
use super::fuzz::{export_with_entries, export_with_files, with_state};
use super::seed::{seed_from_files, seed_from_requests};
use crate::snapshot::manifest::AppState;

mod conflict;
pub(crate) mod engine;
mod handovers;
mod origins;
mod subscriptions;

fn command(n: u64, size: usize) -> Command {
    let request =
        Request { method: "PUT".into(), target: format!("/{n}"), headers: vec![("a".into(), "b".into())] };
    let payload: Vec<u8> = (0..size / 16).flat_map(|_| uuid::Uuid::new_v4().into_bytes()).collect();
    Command { id: Some(n.to_string()), request: Some(request), payload: payload.into(), ..Command::default() }
}

fn export(commands: &[Command]) -> Vec<u8> {
    let mut file = Vec::new();
    seed_from_requests(commands.len() as u64, commands.iter().cloned().map(Ok), &mut file).unwrap();
    file
}

fn refusal(file: &[u8]) -> String {
    match verify(file) {
        Err(Error::Invalid(message)) => message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn entries_round_trip_across_frames_and_sections() {
    let commands: Vec<_> = (1..=10).map(|n| command(n, MAX_PAYLOAD + 16)).collect();
    let file = export(&commands);
    let mut read = Vec::new();
    let summary = inspect(&file[..], |entry| read.push((entry.position.0, entry.body))).unwrap();
    assert!(read == (1..).zip(commands.into_iter().map(Body::Command)).collect::<Vec<_>>());
    assert_eq!((summary.commands, summary.last.0, summary.first_position.0), (10, 10, 1000));
    assert_eq!(summary.bytes, file.len() as u64);
}

#[test]
fn every_truncation_flipped_byte_and_addition_is_refused() {
    let file = export(&[command(1, 32), command(2, 32)]);
    for at in 1..file.len() {
        assert!(refusal(&file[..at]).contains("truncated"), "{at}: {}", refusal(&file[..at]));
        let mut flipped = file.clone();
        flipped[at] ^= 1;
        let expected: &[&str] = match at.checked_sub(MAGIC.len()) {
            None => &["not a Decree export"],
            Some(..4) => &["has format"],
            Some(_) => &["damaged", "truncated"],
        };
        assert!(expected.iter().any(|word| refusal(&flipped).contains(word)), "{at}: {}", refusal(&flipped));
    }
    assert!(refusal(&[0x1f, 0x8b, 8]).contains("compressed with gzip"));
    assert!(refusal(&[]).contains("not a Decree export"));
    assert!(refusal(&[&file[..], b"\n"].concat()).contains("other data follows"));
}

#[test]
fn a_newer_format_asks_for_an_upgrade() {
    let mut file = export(&[]);
    file[MAGIC.len() + 3] = 3;
    assert_eq!(
        refusal(&file),
        "the export has format 3, but this version of Decree reads only up to format 2; upgrade Decree"
    );
}

#[test]
fn a_failed_export_ends_in_its_error() {
    let error = Error::Unavailable("the log is gone".into());
    let mut file = Vec::new();
    let commands = [Ok(command(1, 32)), Err(error.clone())];
    assert_eq!(seed_from_requests(2, commands.into_iter(), &mut file), Err(error));
    assert_eq!(verify(&file[..]).unwrap_err().to_string(), "the export was aborted: the log is gone");
}

#[test]
fn content_that_expands_beyond_its_limit_is_refused() {
    let length = MAX_RECORD_BYTES as u32 + 1;
    let bomb = export_with_entries(&[&length.to_be_bytes()[..], &vec![0; length as usize]].concat());
    assert!(bomb.len() < 10_000 && refusal(&bomb).contains("expands beyond the limit of 40 MiB"));
    let body = |length| with_state(&[0; 100], |part| AppState::Http { part, content_type: None, length });
    assert!(
        refusal(&body(99)).contains("expands beyond its stated length")
            && refusal(&body(101)).contains("shorter")
    );
    assert_eq!(verify(&body(100)[..]).unwrap().snapshots[0].source, "http");
}

#[test]
fn a_part_with_another_checksum_is_refused_whatever_its_size() {
    for size in [16, 4 << 20] {
        let file = with_state(&command(1, size).payload, |mut part| {
            part.sha256 = "0".repeat(64);
            AppState::Http { part, content_type: None, length: size as u64 }
        });
        assert!(refusal(&file).contains("does not match its checksum"));
    }
}

#[test]
fn a_path_that_leaves_the_volume_is_refused() {
    let archive = |entries: &[(&str, EntryType)]| {
        let mut builder = Builder::new(Vec::new());
        for (path, kind) in entries {
            // The builder's own methods refuse these paths.
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.set_entry_type(*kind);
            header.set_size(0);
            header.set_link_name("/etc").unwrap();
            header.set_cksum();
            builder.append(&header, std::io::empty()).unwrap();
        }
        export_with_files(&builder.into_inner().unwrap())
    };
    let file = EntryType::Regular;
    let link = EntryType::Symlink;
    let folder = EntryType::Directory;
    assert!(verify(&archive(&[("a", folder), ("a/b", file), ("c", link)])[..]).is_ok());
    for entries in [
        &[("../a", file)][..],
        &[("/a", file)],
        &[("a", folder), ("a/../../b", file)],
        &[("a", link), ("a/b", file)],
        &[("a", folder), ("a", link), ("a/b", file)],
        &[(".decree", file)],
    ] {
        assert!(refusal(&archive(entries)).contains("leaves the volume"), "{entries:?}");
    }
    assert!(refusal(&archive(&[("a", EntryType::Link)])).contains("is not a file"));
}

#[test]
fn the_files_of_a_real_directory_pass_verification() {
    let folder = tempfile::tempdir().unwrap();
    let scratch = tempfile::tempdir().unwrap();
    let nested = folder.path().join("a").join("long ü".repeat(30));
    fs::create_dir_all(&nested).unwrap();
    fs::write(nested.join("data"), command(1, 2 << 20).payload).unwrap();
    fs::write(folder.path().join("a.db"), "text").unwrap();
    fs::File::create(folder.path().join("sparse")).unwrap().set_len(1 << 40).unwrap();
    std::os::unix::fs::symlink("/etc", folder.path().join("link")).unwrap();
    let mut file = Vec::new();
    seed_from_files(folder.path(), None, scratch.path(), &mut file).unwrap();
    assert_eq!(verify(&file[..]).unwrap().snapshots[0].source, "volume");
}
