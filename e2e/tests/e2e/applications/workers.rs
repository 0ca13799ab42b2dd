//! Two gunicorn workers that share SQLite on a snapshot volume.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::model_server::python_tools;
use super::session::{Agent, Session, until};
use super::{problems, restore_second_agent, start};

const WARNING: &str = "PreForkServer: Several worker processes share the snapshot volume";

fn serve(directory: &Path, generator: u32) -> Result<Session> {
    let class = json!({
        "class": "app",
        "app": {"port": 8000, "deterministic": {"runtime": "Python", "generator": generator}},
        "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/"}]},
        "snapshot": {"volume": {"name": "data"}},
    });
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "orders"},
        "spec": {"consensusGroup": {"name": "orders"}, "snapshots": {}, "agents": [class]},
    });
    let manifest = directory.join("engine.json").display().to_string();
    std::fs::write(&manifest, engine.to_string())?;
    std::fs::write(directory.join("orders.py"), include_str!("workers.py"))?;
    let script = format!(
        "DATABASE='{{dir}}/orders.db' PYTHONPATH=\"$PYTHONPATH:{}:{}\" exec python3 -m gunicorn --workers=2 \
         --no-control-socket --bind=127.0.0.1:{{port}} orders:application",
        python_tools()?.display(),
        directory.display()
    );
    start(directory, &["-f", &manifest, "--", "sh", "-c", &script])
}

/// Adds orders to the `count` that exist, and checks that every copy has the same ones.
fn add_orders(session: &Session, count: &mut usize) -> Result<()> {
    let mut body = String::new();
    for _ in 0..6 {
        *count += 1;
        (_, body) = session.write("POST", "/orders", &count.to_string(), "")?;
    }
    let orders: Vec<serde_json::Value> = serde_json::from_str(&body)?;
    ensure!(orders.len() == *count, "expected {count} orders: {body}");
    for (agent, _) in session.settled()? {
        ensure!(agent.get("/orders")?.as_array() == Some(&orders), "{} differs", agent.name);
    }
    Ok(())
}

fn master(agent: &Agent) -> Result<Pid> {
    agent.application_pid.and_then(Pid::from_raw).context("find gunicorn")
}

fn workers(agent: &Agent) -> Result<Vec<Pid>> {
    let master = master(agent)?.as_raw_nonzero();
    let children = std::fs::read_to_string(format!("/proc/{master}/task/{master}/children"))?;
    children.split_whitespace().map(|pid| Pid::from_raw(pid.parse()?).context("find a worker")).collect()
}

/// The kernel chooses the worker for a connection, so it can take some commands to meet the second one.
fn write_until_warned(session: &Session, agent: &Agent, count: &mut usize) -> Result<()> {
    until("the warning", || {
        add_orders(session, count)?;
        Ok((problems(agent)? == ["PreForkServer"]).then_some(()))
    })
}

#[test]
#[ignore = "needs gunicorn: cargo verify"]
fn two_workers_keep_serving_under_generator_5_with_a_warning_until_one_remains() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut count = 0;
    let mut session = serve(directory.path(), 4)?;
    add_orders(&session, &mut count)?;
    ensure!(session.interrupt()?);

    let session = serve(directory.path(), 5)?;
    let agent = session.agents()?.remove(0);
    add_orders(&session, &mut count)?;
    write_until_warned(&session, &agent, &mut count)?;
    until("the printed warning", || Ok(session.output().contains(WARNING).then_some(())))?;

    for worker in workers(&agent)? {
        kill_process(worker, Signal::KILL)?;
        until("a new worker", || {
            let running = workers(&agent)?;
            Ok((running.len() == 2 && !running.contains(&worker)).then_some(()))
        })?;
        add_orders(&session, &mut count)?;
    }
    restore_second_agent(&session)?;
    write_until_warned(&session, &agent, &mut count)?;

    // This signal makes gunicorn run one worker less.
    kill_process(master(&agent)?, Signal::TTOU)?;
    until("the warning to clear", || Ok(problems(&agent)?.is_empty().then_some(())))?;
    add_orders(&session, &mut count)?;
    ensure!(session.agents()?[0].application_pid == agent.application_pid, "the copy was rebuilt");
    ensure!(!session.output().contains("DIVERGED"));
    Ok(())
}
