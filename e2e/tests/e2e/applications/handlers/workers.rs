//! A worker process that ends within or after a handler, and a handler that only a timer keeps running.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;

use super::project::{Project, kill, submit, wait_output, wait_replaced};
use crate::applications::problems;
use crate::applications::session::{Session, until};

/// One copy of gunicorn on a snapshot volume, with a further `option`.
fn serve(option: &str) -> Result<(Project, Session)> {
    let mut project =
        Project::python(&["gunicorn", "--no-control-socket", "--bind=127.0.0.1:{port}", option, "rows:app"])?;
    project.class["snapshot"] = json!({"volume": {"name": "data"}});
    let session = project.start(&["--agents=1"])?;
    Ok((project, session))
}

fn ensure_rows(session: &Session, expected: &str) -> Result<()> {
    let (agent, _) = session.settled()?.remove(0);
    let state = agent.get("/")?;
    ensure!(state["rows"] == expected, "{state}");
    Ok(())
}

#[test]
#[ignore = "needs gunicorn: cargo verify"]
fn a_worker_that_is_killed_in_a_handler_has_its_write_applied_again_before_the_next() -> Result<()> {
    let (project, session) = serve("--threads=4")?;
    let agent = session.agents()?.remove(0);
    submit(&session, "a", "")?;
    let worker = agent.get("/")?["worker"].take();
    kill(serde_json::from_value(worker.clone())?)?;
    until("a new worker", || Ok((agent.get("/")?["worker"] != worker).then_some(())))?;
    fs::write(project.path().join("gate"), "")?;
    submit(&session, "b", "")?;
    wait_replaced(&session, 0, agent.application_pid)?;
    ensure_rows(&session, "ab")
}

#[test]
#[ignore = "needs gunicorn: cargo verify --full"]
fn workers_that_exit_after_their_handlers_cause_no_rebuild() -> Result<()> {
    let (project, session) = serve("--max-requests=2")?;
    let agent = session.agents()?.remove(0);
    fs::write(project.path().join("gate"), "")?;
    for row in ["a", "b", "c", "d", "e"] {
        submit(&session, row, "")?;
    }
    ensure_rows(&session, "abcde")?;
    ensure!(session.agents()?[0].application_pid == agent.application_pid, "the copy was rebuilt");
    Ok(())
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn a_route_whose_leftover_timer_delays_commands_is_reported() -> Result<()> {
    let project = Project::new("Node", &["node", "jobs.cjs"])?;
    let session = project.start(&["--agents=1"])?;
    let agent = session.agents()?.remove(0);
    until("the hook's warning", || {
        session.write("POST", "/jobs/timer", &uuid::Uuid::new_v4().to_string(), "[]")?;
        Ok((problems(&agent)? == ["HookWarning"]).then_some(()))
    })?;
    let message = agent.status()?["troubles"][0]["message"].to_string();
    ensure!(message.contains("POST /jobs/timer") && message.contains("detached"), "{message}");
    wait_output(&session, "HookWarning")
}
