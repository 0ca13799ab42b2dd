//! Opens the exports and `decree dev` directories of releases 0.5.0 to 0.7.0, with a volume snapshot and a volume check.
//!
//! The volume has a full-text index, which the hash covers in 0.5.0 and omits from protocol level 21.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::{Parts, Release};
use rusqlite::{Connection, OpenFlags};
use serde_json::json;

use super::hand_over;
use super::project::Project;
use crate::applications::session::Session;
use crate::applications::state_checks::take_snapshot;
use crate::applications::stores::{SCRIPT, add, until_healthy};
use crate::applications::{programs, restore_second_agent};

/// Each note gets a random number and the time from the hook.
const SCHEMA: [&str; 3] = [
    "create table if not exists notes (body)",
    "create virtual table if not exists search using fts5 (body)",
    "create trigger if not exists index_note after insert on notes begin
         insert into search values (new.body || ' ' || random() || ' ' || julianday());
     end",
];
/// The release applies the first note before its snapshot, and the second after it.
const RELEASED_NOTES: [&str; 2] = ["tea", "coffee"];

#[test]
#[ignore = "needs release 0.5.0 and Python: cargo verify --full"]
fn release_0_5_opens_with_a_volume_snapshot_and_a_replay() -> Result<()> {
    open_released_data(Release::V0_5, &[], restore_second_agent)
}

#[test]
#[ignore = "needs release 0.5.0 and Python: cargo verify --full"]
fn release_0_5_opens_with_a_volume_and_a_handover() -> Result<()> {
    open_released_data(Release::V0_5, &["--handover"], hand_over)
}

#[test]
#[ignore = "needs release 0.6.0 and Python: cargo verify --full"]
fn release_0_6_opens_with_a_volume_snapshot_and_a_replay() -> Result<()> {
    open_released_data(Release::V0_6, &[], restore_second_agent)
}

#[test]
#[ignore = "needs release 0.6.0 and Python: cargo verify --full"]
fn release_0_6_opens_with_a_volume_and_a_handover() -> Result<()> {
    open_released_data(Release::V0_6, &["--handover"], hand_over)
}

#[test]
#[ignore = "needs release 0.7.0 and Python: cargo verify --full"]
fn release_0_7_opens_with_a_volume_snapshot_and_a_replay() -> Result<()> {
    open_released_data(Release::V0_7, &[], restore_second_agent)
}

#[test]
#[ignore = "needs release 0.7.0 and Python: cargo verify --full"]
fn release_0_7_opens_with_a_volume_and_a_handover() -> Result<()> {
    open_released_data(Release::V0_7, &["--handover"], hand_over)
}

/// `move_state` makes at least one copy load a new snapshot.
fn open_released_data(
    release: Release,
    flags: &[&str],
    move_state: fn(&Session) -> Result<()>,
) -> Result<()> {
    let old = Parts::locate()?.released(release).join("decree");
    let new = programs()?.join("decree");
    let project = create_project()?;
    project.endpoint.respond_with(200);

    let mut session = start(&project, &old, "original", flags)?;
    add(&session, RELEASED_NOTES[0])?;
    move_state(&session)?;
    add(&session, RELEASED_NOTES[1])?;
    let released = indexed_rows(&project, &session, "original", 2)?;
    project.run(&old, &["export", "--state-dir=original", "-o", "old.decree"])?;
    ensure!(session.interrupt()?, "the release did not stop cleanly");

    // The changelog tells users to replace this spelling in their manifests. The stored data keeps it.
    let manifest = std::fs::read_to_string(project.file("engine.json"))?;
    let replaced = manifest.replace(r#""stateCheck":{"path":"volume"}"#, r#""volumeCheck":{}"#);
    std::fs::write(project.file("engine.json"), replaced)?;
    project.run(&new, &["inspect", "old.decree"])?;
    project.run(&new, &["export", "--state-dir=original", "-o", "new.decree"])?;
    for (state, from) in [
        ("original", None),
        ("from-old-export", Some("--from=old.decree")),
        ("from-new-export", Some("--from=new.decree")),
    ] {
        let flags = [flags, from.as_slice()].concat();
        continue_history(&project, &new, state, &flags, &released, move_state).context(state)?;
    }
    Ok(())
}

/// Checks the `released` rows and retries their notes. Then adds a note, moves the state, and restarts all copies.
fn continue_history(
    project: &Project,
    decree: &Path,
    state: &str,
    flags: &[&str],
    released: &[String],
    move_state: fn(&Session) -> Result<()>,
) -> Result<()> {
    let mut session = start(project, decree, state, flags)?;
    for note in RELEASED_NOTES {
        add(&session, note)?;
    }
    let opened = indexed_rows(project, &session, state, 2)?;
    ensure!(opened == released, "{opened:?} instead of {released:?}");

    add(&session, "milk")?;
    move_state(&session)?;
    take_snapshot(&session)?;
    let upgraded = indexed_rows(project, &session, state, 3)?;
    ensure!(upgraded.starts_with(released), "{upgraded:?} after {released:?}");
    stop_without_alarm(&mut session)?;

    let mut session = start(project, decree, state, flags)?;
    let restarted = indexed_rows(project, &session, state, 3)?;
    ensure!(restarted == upgraded, "{restarted:?} instead of {upgraded:?}");
    stop_without_alarm(&mut session)
}

/// Waits until every copy is healthy with `count` notes, and returns the rows that all have in the full-text table.
fn indexed_rows(project: &Project, session: &Session, state: &str, count: u64) -> Result<Vec<String>> {
    until_healthy(session, count)?;
    let mut copies = Vec::new();
    for agent in session.agents()? {
        let file = project.file(state).join(&agent.name).join("files/app.db");
        let database = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        let mut query = database.prepare("select c0 from search_content order by id")?;
        let rows: Vec<String> = query.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        ensure!(u64::try_from(rows.len())? == count, "{} has {rows:?}", agent.name);
        copies.push(rows);
    }
    ensure!(copies.iter().all(|rows| *rows == copies[0]), "{copies:#?}");
    Ok(copies.remove(0))
}

/// Also fails on an alarm that has cleared since.
fn stop_without_alarm(session: &mut Session) -> Result<()> {
    ensure!(session.interrupt()?, "decree dev did not stop cleanly");
    let output = session.output();
    for alarm in ["DIVERGED", "Disputed", "StateChanged", "NotDeterministic", "SnapshotRejected"] {
        ensure!(!output.contains(alarm), "{output}");
    }
    Ok(())
}

fn create_project() -> Result<Project> {
    let class = json!({
        "class": "notes",
        "app": {"port": 8080, "deterministic": {"runtime": "Python"}, "stateCheck": {"path": "volume"}},
        "replicate": {"service": {"name": "notes"}, "rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
        "snapshot": {"volume": {"name": "data"}},
    });
    Project::create("notes", &class, &json!({"class": "notes"}))
}

fn start(project: &Project, decree: &Path, state: &str, flags: &[&str]) -> Result<Session> {
    let application = ["--start-timeout=90", "--", "python3", SCRIPT, "sqlite"];
    project.start(Command::new(decree), state, &[flags, &application, &SCHEMA].concat())
}
