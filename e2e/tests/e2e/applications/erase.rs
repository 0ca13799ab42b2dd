//! The guide to erasing a record: with `decree erase`, and with a new engine that adopts the state.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::fixtures::tutorial::Terminal;

use super::session::Session;
use super::state_checks::take_snapshot;
use super::stores::{add, serve, until_healthy};
use super::{programs, restore_second_agent, run};

const GUIDE: &str = include_str!("../../../../docs/how-to/erase.md");
const RECORD: &str = "private-diagnosis-of-ann";
/// The note `forget` deletes the private ones, and SQLite leaves them in its free space.
const APPLICATION: [&str; 4] = [
    "sqlite",
    "pragma secure_delete = off",
    "create table if not exists notes (body)",
    "create trigger if not exists forget after insert on notes when new.body = 'forget' begin
         delete from notes where body like 'private-%';
     end",
];

#[test]
#[ignore = "needs Python and sqlite3: cargo verify --full"]
fn a_deleted_record_is_gone_only_from_an_engine_that_adopts_the_state() -> Result<()> {
    let old = tempfile::tempdir()?;
    let mut session = start(old.path(), &[])?;
    for note in [RECORD, "tea", "forget"] {
        add(&session, note)?;
        take_snapshot(&session)?;
    }
    until_healthy(&session, 2)?;
    ensure!(session.interrupt()?);
    let state = old.path().join("state");
    ensure!(has_record(&state, &["--exclude-dir=files"])?, "the old engine lacks the record");

    let work = tempfile::tempdir()?;
    run(Command::new("cp").arg("-r").arg(state.join("agent-0/files")).arg(work.path().join("copy")))?;
    ensure!(has_record(&work.path().join("copy"), &[])?, "the database has no deleted row to remove");
    let mut terminal = Terminal::new(&programs()?, &format!("cd '{}'", work.path().display()))?;
    let built = terminal.run(Command::new("sh"), guides::commands(GUIDE, "Build the export")?)?;
    ensure!(built.code == Some(0), "{built:?}");
    // The export is compressed, so a search of the new engine alone could miss the record.
    ensure!(!has_record(&work.path().join("seed"), &[])?, "the export was built from the record");

    let new = tempfile::tempdir()?;
    let from = format!("--from={}", work.path().join("clean.decree").display());
    let mut session = start(new.path(), &[&from])?;
    add(&session, "milk")?;
    take_snapshot(&session)?;
    until_healthy(&session, 3)?;
    ensure!(session.interrupt()?);
    ensure!(!has_record(new.path(), &[])?, "the new engine has the record");
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify"]
fn decree_erase_returns_once_no_file_has_a_deleted_record() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let manifest = directory.path().join("engine.yaml");
    fs::write(&manifest, guides::block(GUIDE, "yaml")?)?;
    let application = [&["sqlite", "pragma secure_delete = on"], &APPLICATION[2..]].concat();
    let flags = ["--agents=2", "-f", &manifest.display().to_string()];
    let mut session = serve(directory.path(), &flags, "python3", &application)?;
    let state = directory.path().join("state");
    for note in [RECORD, "tea", "forget"] {
        add(&session, note)?;
        take_snapshot(&session)?;
    }
    ensure!(has_record(&state, &[])?, "the engine lacks the record");

    let decree = |arguments: &[&str]| {
        run(Command::new(programs()?.join("decree")).args(arguments).arg("--state-dir").arg(&state))
    };
    let refused = decree(&["erase"]).unwrap_err().to_string();
    ensure!(refused.contains("Pass --yes"), "{refused}");
    ensure!(decree(&["erase", "--yes"])?.starts_with("Nothing that was deleted before "));
    ensure!(!has_record(&state, &[])?, "the engine has the record");
    ensure!(decree(&["status"])?.contains("Erased before: "));

    restore_second_agent(&session)?;
    add(&session, "milk")?;
    until_healthy(&session, 3)?;
    ensure!(session.interrupt()?);
    Ok(())
}

fn start(directory: &Path, flags: &[&str]) -> Result<Session> {
    serve(directory, &[&["--agents=2", "--replicate=POST /"], flags].concat(), "python3", &APPLICATION)
}

fn has_record(directory: &Path, options: &[&str]) -> Result<bool> {
    let status = Command::new("grep").arg("-rqF").args(options).arg(RECORD).arg(directory).status()?;
    ensure!(matches!(status.code(), Some(0 | 1)), "grep failed");
    Ok(status.success())
}
