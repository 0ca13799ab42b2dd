//! Opens the exports and `decree dev` directories that release 0.2.0 writes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::{Parts, Release};
use serde_json::{Value, json};

use crate::applications::session::Session;
use crate::applications::{problems, programs, restore_second_agent, run};

const RECORDER: &str = env!("CARGO_BIN_EXE_recorder");

#[test]
#[ignore = "needs release 0.2.0: cargo verify --full"]
fn directories_and_exports_open_with_a_whole_log() -> Result<()> {
    open_released_data(tempfile::tempdir()?.path(), &["--replicate=POST /decisions"], |_| Ok(()))
}

#[test]
#[ignore = "needs release 0.2.0: cargo verify --full"]
fn directories_and_exports_open_with_a_snapshot() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let replicate = json!({
        "service": {"name": "ledger", "port": 80},
        "rules": [{"methods": ["POST"], "pathPrefix": "/decisions"}],
    });
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "ledger"},
        "spec": {
            "consensusGroup": {"name": "ledger"},
            "snapshots": {"everyCommands": 150},
            "agents": [{"class": "recorder", "app": {"port": 8080}, "replicate": replicate}],
        },
    });
    let manifest = directory.path().join("engine.json").display().to_string();
    std::fs::write(&manifest, engine.to_string())?;
    open_released_data(directory.path(), &["-f", &manifest], restore_second_agent)
}

/// The release applies two commands, and runs `between` after the first.
fn open_released_data(directory: &Path, flags: &[&str], between: fn(&Session) -> Result<()>) -> Result<()> {
    let old = Parts::locate()?.released(Release::V0_2).join("decree");
    let new = programs()?.join("decree");
    let start = |decree: &Path, state: &str, export: Option<&str>| {
        let from = export.map(|file| format!("--from={}", directory.join(file).display()));
        let mut arguments = flags.to_vec();
        arguments.extend(from.as_deref());
        arguments.extend(["--agents=2", "--", RECORDER]);
        Session::start(decree, &directory.join(state), &arguments, true)
    };
    let export = |decree: &Path, file: &str| {
        run(Command::new(decree).args(["export", "--state-dir=original", "-o", file]).current_dir(directory))
    };

    let session = start(&old, "original", None)?;
    let first = write(&session, "first")?;
    between(&session)?;
    let responses = [first, write(&session, "second")?];
    let commands = recorded(&session)?;
    ensure!(commands.len() == 2, "{commands:?}");
    export(&old, "old.decree")?;
    drop(session);
    // A directory that started from an export has its own format.
    drop(start(&old, "imported", Some("old.decree"))?);

    run(Command::new(&new).args(["inspect", "old.decree"]).current_dir(directory))?;
    export(&new, "new.decree")?;
    for (state, file) in [
        ("original", None),
        ("imported", None),
        ("from-old-export", Some("old.decree")),
        ("from-new-export", Some("new.decree")),
    ] {
        let session = start(&new, state, file).context(state)?;
        let retried = [write(&session, "first")?, write(&session, "second")?];
        ensure!(retried == responses, "{state}: {retried:?} instead of {responses:?}");
        write(&session, "third")?;
        let found = recorded(&session).context(state)?;
        ensure!(found.len() == 3 && found.starts_with(&commands), "{state}: {found:?} after {commands:?}");
    }
    Ok(())
}

fn write(session: &Session, id: &str) -> Result<(u16, String)> {
    session.write("POST", "/decisions", id, &json!({"name": id}).to_string())
}

/// The commands that every copy of the application has, with their positions, times and seeds.
fn recorded(session: &Session) -> Result<Vec<Value>> {
    let agents = session.settled()?;
    let commands = agents[0].0.get("/log")?;
    for (agent, _) in &agents {
        ensure!(agent.get("/log")? == commands, "{} differs", agent.name);
        ensure!(problems(agent)?.is_empty(), "{}: {:?}", agent.name, problems(agent)?);
    }
    Ok(serde_json::from_value(commands)?)
}
