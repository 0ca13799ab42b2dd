//! The two remedies for a rate limiter whose 429 would stop all writes, with express-rate-limit.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::session::{Session, until};
use super::state_checks::take_snapshot;
use super::{problems, send, start};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/applications/rate_limits.cjs");

fn engine(final_statuses: &[u16]) -> Value {
    let class = json!({
        "class": "app",
        "app": {"port": 8000, "deterministic": {"runtime": "Node"}, "stateCheck": {"path": "/orders"}},
        "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/", "finalStatuses": final_statuses}]},
    });
    json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "orders"},
        "spec": {"consensusGroup": {"name": "orders"}, "agents": [class]},
    })
}

fn serve(directory: &Path, engine: &Value, flags: &[&str], variable: &str) -> Result<Session> {
    let manifest = directory.join("engine.json").display().to_string();
    std::fs::write(&manifest, engine.to_string())?;
    let modules =
        format!("NODE_PATH={}", Parts::locate()?.ensure_node_hook_tools(&Progress::new())?.display());
    start(directory, &[flags, &["-f", &manifest, "--", "env", &modules, variable, "node", SCRIPT]].concat())
}

/// One client exceeds its limit, and another then writes.
fn order(base: &str, mut session: Session) -> Result<()> {
    let statuses =
        ["ann", "ann", "ann", "bob"].map(|client| send(base, "POST", "/orders", &[("x-client", client)], ""));
    let statuses = statuses.into_iter().map(|reply| Ok(reply?.status)).collect::<Result<Vec<_>>>()?;
    ensure!(statuses == [200, 200, 429, 200], "{statuses:?}");
    for (agent, _) in session.settled()? {
        ensure!(agent.get("/orders")? == 3);
    }
    ensure!(session.interrupt()?, "{}", session.output());
    Ok(())
}

#[test]
#[ignore = "needs Node: cargo verify"]
fn a_final_429_stops_only_its_own_client_and_is_repeated_in_a_replay() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &engine(&[429]), &["--check-replay"], "UNLIMITED=")?;
    order(&session.url.clone(), session)
}

#[test]
#[ignore = "needs Node: cargo verify"]
fn a_limiter_in_front_keeps_refused_requests_out_of_the_log() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let session = serve(directory.path(), &engine(&[]), &["--check-replay"], "UNLIMITED=1")?;
    let modules = Parts::locate()?.ensure_node_hook_tools(&Progress::new())?;
    let mut command = Command::new(Parts::node()?);
    command.args([SCRIPT, &session.url]).env("NODE_PATH", modules).env_remove("PORT").stdout(Stdio::piped());
    let mut limiter = command.spawn()?;
    let output = limiter.stdout.take().context("find the limiter's output");
    let port =
        output.and_then(|output| Ok(BufReader::new(output).lines().next().context("read its port")??));
    let ordered = port.and_then(|port| order(&format!("http://127.0.0.1:{port}"), session));
    limiter.kill()?;
    limiter.wait()?;
    ordered
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn a_copy_whose_snapshot_lacks_the_counters_gets_a_newer_one_and_keeps_a_warning() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut engine = engine(&[429]);
    engine["spec"]["snapshots"] = json!({});
    let class = &mut engine["spec"]["agents"][0];
    class["snapshot"] = json!({"http": {"save": "/orders", "load": "/load"}});
    class["rollout"] = json!({"strategy": "Handover"});
    let session = serve(directory.path(), &engine, &[], "UNLIMITED=")?;
    let agent = session.agents()?.remove(0);
    let order = |client: &str| send(&session.url, "POST", "/orders", &[("x-client", client)], "");
    ensure!([order("ann")?.status, order("ann")?.status] == [200; 2]);
    take_snapshot(&session)?;
    ensure!(order("ann")?.status == 429);
    until("the record of the refusal", || {
        let history = send(
            &format!("http://{}", agent.api),
            "GET",
            "/v1/inspect/history",
            &[("authorization", &agent.authorization)],
            "",
        )?;
        Ok(history.body.contains(r#""recorded":429"#).then_some(()))
    })?;
    kill_process(
        agent.application_pid.and_then(Pid::from_raw).context("find the application")?,
        Signal::KILL,
    )?;
    until("the recovery", || Ok((problems(&agent)? == ["LimiterNotRestored"]).then_some(())))?;
    ensure!(order("bob")?.status == 200);
    for (agent, _) in session.settled()? {
        ensure!(agent.get("/orders")? == 3);
    }
    Ok(())
}
