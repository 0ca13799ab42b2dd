//! The volume check with stores whose files differ between replicas, using the real libraries.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use serde_json::{Value, json};

use super::model_server::python_tools;
use super::session::{Session, until};
use super::{problems, restore_second_agent, run, start, state_hashes};

pub(super) const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/applications/stores.py");

/// Runs the script with these arguments, and with a volume check unless `flags` choose another.
pub(super) fn serve(directory: &Path, flags: &[&str], python: &str, arguments: &[&str]) -> Result<Session> {
    start(
        directory,
        &[&["--state-in-dir", "--start-timeout=90"], flags, &["--", python, SCRIPT], arguments].concat(),
    )
}

pub(super) fn add(session: &Session, note: &str) -> Result<()> {
    session.write("POST", &format!("/{note}"), note, "").map(drop)
}

/// Waits until every copy has `count` notes, the same hash and no problem.
pub(super) fn until_healthy(session: &Session, count: u64) -> Result<()> {
    until("equal copies without a problem", || {
        let hashes = state_hashes(session)?;
        ensure!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
        for (agent, _) in session.settled()? {
            ensure!(agent.get("/")? == count, "{} has {} notes", agent.name, agent.get("/")?);
            ensure!(problems(&agent)?.is_empty(), "{}: {:?}", agent.name, problems(&agent)?);
        }
        Ok(Some(()))
    })
}

fn python() -> Result<String> {
    Ok(Parts::locate()?.ensure_python_stores(&Progress::new())?.join("bin/python").display().to_string())
}

/// Checks that a copy is restored without a report. Returns what is not compared.
fn survives_a_restore(flags: &[&str], store: &str) -> Result<Value> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &[&["--agents=2"], flags].concat(), &python()?, &[store])?;
    add(&session, "tea")?;
    restore_second_agent(&session)?;
    add(&session, "coffee")?;
    until_healthy(&session, 2)?;
    ensure!(!session.output().contains("DIVERGED"));
    Ok(session.agents()?[1].status()?["replica"]["uncomparedFiles"].take())
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn chroma_and_lancedb_are_listed_and_stop_no_snapshot() -> Result<()> {
    for (store, listed) in [("chroma", "chroma.sqlite3 (Chroma)"), ("lance", "notes.lance/ (LanceDB)")] {
        let uncompared = survives_a_restore(&[], store)?;
        ensure!(uncompared.as_array().is_some_and(|stores| stores.contains(&json!(listed))), "{uncompared}");
    }
    Ok(())
}

#[test]
#[ignore = "needs Python: cargo verify --full"]
fn a_faiss_index_that_differs_passes_the_advised_check_by_request() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &["--agents=2"], &python()?, &["faiss"])?;
    until_healthy(&session, 0)?;
    add(&session, "tea")?;
    let has_advice = |output: String| {
        output.split("differ in file index").skip(1).any(|rest| rest.contains("--state-check "))
    };
    until("the advice", || Ok(has_advice(session.output()).then_some(())))?;
    drop(session);
    survives_a_restore(&["--state-check=/"], "faiss").map(drop)
}

#[test]
#[ignore = "needs ruff and mypy: cargo verify --full"]
fn the_script_passes_the_linter_and_the_type_checker() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let tools = python_tools()?;
    run(Command::new(tools.join("bin/ruff")).args(["check", SCRIPT]).current_dir(&directory))?;
    let mut mypy = Command::new("python3");
    run(mypy.args(["-m", "mypy", "--strict", SCRIPT]).env("PYTHONPATH", &tools).current_dir(&directory))
        .map(drop)
}
