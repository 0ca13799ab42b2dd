//! The unmodified pouchdb-server, which generates random document IDs and revisions, with the Node hook.

use std::io::{BufRead, BufReader};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use decree_e2e::workload::during_reads;
use serde_json::{Value, json};

use super::session::{Session, client};
use super::{readers, restore_second_agent, send, start};

/// Runs the manual's engine, with snapshots.
fn serve(directory: &Path) -> Result<Session> {
    let mut engine = guides::example(include_str!("../../../../docs/how-to/deterministic.md"))?;
    engine["spec"]["snapshots"] = json!({});
    let manifest = directory.join("engine.json").display().to_string();
    std::fs::write(&manifest, engine.to_string())?;
    let program =
        Parts::locate()?.ensure_pouchdb(&Progress::new())?.join("pouchdb-server/bin/pouchdb-server");
    let script = r#"cd "$DECREE_DIR" && exec node "$0" --in-memory --no-stdout-logs --port $PORT"#;
    start(directory, &["-f", &manifest, "--", "sh", "-c", script, &program.display().to_string()])
}

/// Adds documents while reads draw random IDs. Returns the documents' IDs.
fn add_documents(session: &Session, count: usize) -> Result<Vec<String>> {
    let add = |_| {
        let reply = send(&session.url, "POST", "/shop", &[("content-type", "application/json")], "{}")?;
        let created: Value = serde_json::from_str(&reply.body)?;
        Ok(created["id"].as_str().with_context(|| format!("find the ID in {reply:?}"))?.to_owned())
    };
    during_reads(&readers(session)?, "/_uuids?count=3", || (0..count).map(add).collect())
}

/// The IDs and revisions of the documents, which must be the same in every copy.
fn documents(session: &Session) -> Result<Vec<Value>> {
    let read = |(agent, _): &(super::Agent, Value)| agent.get("/shop/_all_docs");
    let states = session.settled()?.iter().map(read).collect::<Result<Vec<_>>>()?;
    ensure!(states.iter().all(|state| *state == states[0]), "{states:?}");
    ensure!(!session.output().contains("DIVERGED"), "{}", session.output());
    states[0]["rows"].as_array().cloned().context("find the rows")
}

#[test]
#[ignore = "needs pouchdb-server: cargo verify"]
fn the_copies_stay_identical_under_reads_after_a_restore_and_after_a_restart() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut session = serve(directory.path())?;
    ensure!(session.write("PUT", "/shop", "database", "")?.0 == 201);
    let mut ids = add_documents(&session, 20)?;
    restore_second_agent(&session)?;
    ids.extend(add_documents(&session, 20)?);
    let stored = documents(&session)?;
    ids.sort();
    ensure!(stored.iter().map(|row| &row["id"]).eq(&ids), "stored {stored:?}, acknowledged {ids:?}");
    let drawn = session.agents()?.iter().map(|agent| agent.get("/_uuids")).collect::<Result<Vec<_>>>()?;
    ensure!(drawn[0] != drawn[1] && drawn[1] != drawn[2], "reads got predictable IDs: {drawn:?}");

    ensure!(session.interrupt()?);
    let session = serve(directory.path())?;
    ensure!(documents(&session)? == stored, "the documents changed in a restart");
    Ok(())
}

#[test]
#[ignore = "needs pouchdb-server: cargo verify"]
fn another_log_generates_other_ids_and_no_endpoint_shows_its_key() -> Result<()> {
    let first_id = || {
        let directory = tempfile::tempdir()?;
        let session = serve(directory.path())?;
        session.write("PUT", "/shop", "database", "")?;
        let (agent, _) = session.settled()?.remove(0);
        let api = format!("http://{}", agent.api);
        let stream = client()
            .get(format!("{api}/v1/decisions?from=earliest"))
            .header("authorization", &agent.authorization)
            .call()?
            .into_body();
        let mut lines = BufReader::new(stream.into_reader()).lines().map_while(Result::ok);
        let settings =
            lines.find(|line| line.contains("control.settings")).context("find the settings entry")?;
        ensure!(settings.contains(r#""deterministic":{"generator":8}"#), "{settings}");
        let shown = settings + &send(&api, "GET", "/v1/status", &[], "")?.body;
        ensure!(!shown.contains("\"key\"") && !shown.contains("entropy"), "{shown}");
        add_documents(&session, 1)
    };
    ensure!(first_id()? != first_id()?);
    Ok(())
}
