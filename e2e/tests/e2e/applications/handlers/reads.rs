//! What clients' reads and the sidecar's own see while a handler runs, after a lost write, and during a replay.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::project::{Project, kill, rebuild, submit};
use crate::applications::session::until;
use crate::applications::{problems, send};

const BARRIER: (&str, &str) = ("decree-read", "barrier");
const TOKEN: &str = "decree-last-write";

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify"]
fn a_barrier_read_waits_for_the_handlers_of_its_key_and_a_token_read_only_briefly() -> Result<()> {
    let project = Project::starlette()?.with_keys();
    let session = project.start(&["--agents=1"])?;
    let accepted = send(&session.url, "POST", "/jobs/a/gated", &[], "")?;
    let read = |path, headers: &[(&'static str, &str)]| send(&session.url, "GET", path, headers, "");
    for path in ["/jobs/a", "/state"] {
        let blocked = read(path, &[BARRIER, ("prefer", "wait=1")])?;
        ensure!(blocked.status == 504, "{path}: {blocked:?}");
    }
    ensure!(read("/jobs/b", &[BARRIER])?.body == "{}");
    ensure!(read("/jobs/a", &[(TOKEN, accepted.headers[TOKEN].to_str()?)])?.body == "{}");

    // The handler passes a barrier of its own before it commits.
    fs::write(project.path().join("gate"), "")?;
    let committed = read("/jobs/a", &[BARRIER])?;
    ensure!(committed.body == r#"{"a":[]}"#, "{committed:?}");
    Ok(())
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_copy_that_failed_an_acknowledged_write_refuses_every_read_until_it_is_rebuilt() -> Result<()> {
    check_failed_write(Project::starlette()?, [503; 3], "Withdrawn")
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_copy_that_failed_an_acknowledged_write_serves_only_local_reads_with_report() -> Result<()> {
    let mut project = Project::starlette()?;
    project.class["app"]["onDivergence"] = json!("Report");
    check_failed_write(project, [503, 503, 200], "WriteMissing")
}

/// Until its rebuild, the copy answers a barrier, a token and a local read with `statuses`, and each 503 names `reason`.
fn check_failed_write(mut project: Project, statuses: [u16; 3], reason: &str) -> Result<()> {
    let session = project.start(&[])?;
    let listed: Value = serde_json::from_slice(&fs::read(project.path().join(".decree/agents.json"))?)?;
    let [healthy, proxy] =
        [0, 2].map(|index| format!("http://{}", listed[index]["proxy"].as_str().unwrap_or_default()));
    let full = session.agents()?.remove(2);
    fs::write(
        project.path().join(format!("full-{}", full.application_pid.context("find the application")?)),
        "",
    )?;
    // The failure must not close the calls that the other copies make later.
    let accepted = send(&healthy, "POST", "/jobs/a", &[], "[6]")?;
    let token = (TOKEN, accepted.headers[TOKEN].to_str()?);
    let wait_statuses = |expected: [u16; 3]| {
        until("the statuses of the reads", || {
            for (header, status) in [BARRIER, token, ("decree-read", "local")].into_iter().zip(expected) {
                let reply = send(&proxy, "GET", "/state", &[header], "")?;
                ensure!(
                    reply.status == status && reply.body.contains(reason) == (status == 503),
                    "{reply:?}"
                );
            }
            Ok(Some(()))
        })
    };
    wait_statuses(statuses)?;
    until("the report", || Ok(problems(&full)?.contains(&"WriteMissing".into()).then_some(())))?;
    project.wait_calls(1)?;

    kill(full.sidecar_pid)?;
    wait_statuses(statuses)?;
    rebuild(&session, 2)?;
    wait_statuses([200; 3])?;
    project.ensure_answers(&session, 1)
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_health_check_is_ahead_of_a_live_command_but_not_of_a_replayed_one() -> Result<()> {
    let mut project = Project::starlette()?;
    project.class["app"]["health"] = json!({"path": "/health"});
    let session = project.start(&["--agents=1"])?;
    submit(&session, "replayed/health", "")?;
    rebuild(&session, 0)?;
    let (agent, _) = session.settled()?.remove(0);
    submit(&session, "live/health", "")?;
    let [replayed, live]: [f64; 2] = serde_json::from_value(agent.get("/health")?)?;
    ensure!(replayed <= 0.0 && live > 0.0, "ahead by {replayed} s in the replay, and by {live} s afterward");
    Ok(())
}
