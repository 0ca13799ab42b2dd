//! A handler raises an exception after its response, and before it calls its model.

use std::fs;

use anyhow::{Context, Result, ensure};

use super::project::{Project, rebuild, submit};
use crate::applications::session::until;
use crate::applications::{problems, restore_second_agent, run};

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn python_jobs_that_fail_in_one_copy_leave_the_others_their_calls() -> Result<()> {
    // The broken copy fails both at once, and the others begin the second only after its own silence would have ended.
    the_others_keep_their_calls(Project::starlette()?, &["[4, 4, 4]", "[1]"], 4)
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn a_node_job_that_fails_in_one_copy_leaves_the_others_their_calls() -> Result<()> {
    the_others_keep_their_calls(Project::node()?, &["[4]"], 1)
}

#[test]
#[ignore = "needs a JDK: cargo verify --full"]
fn a_java_job_that_fails_in_one_copy_leaves_the_others_their_calls() -> Result<()> {
    the_others_keep_their_calls(Project::java()?, &["[4]"], 1)
}

fn the_others_keep_their_calls(mut project: Project, jobs: &[&str], calls: usize) -> Result<()> {
    let session = project.start(&[])?;
    let agents = session.agents()?;
    break_copy(&project, agents[0].application_pid)?;
    for (name, delays) in ["a", "b"].into_iter().zip(jobs) {
        submit(&session, name, delays)?;
    }
    project.wait_calls(calls)?;
    until("the report", || Ok((problems(&agents[0])? == ["NotDeterministic"]).then_some(())))?;
    ensure!(problems(&agents[1])?.is_empty() && problems(&agents[2])?.is_empty());
    rebuild(&session, 0)?;
    project.ensure_answers(&session, calls)
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_job_that_fails_in_every_copy_is_closed_for_exports_and_snapshots() -> Result<()> {
    let mut project = Project::starlette()?;
    let session = project.start(&[])?;
    let agents = session.agents()?;
    for agent in &agents {
        break_copy(&project, agent.application_pid)?;
    }
    submit(&session, "a", "[]")?;
    let exported = run(project.decree()?.args(["export", "--state-dir=.decree", "-o", "jobs.decree"]))?;
    ensure!(!exported.contains("the command at position"), "{exported}");
    restore_second_agent(&session)?;
    project.ensure_answers(&session, 0)
}

fn break_copy(project: &Project, pid: Option<i32>) -> Result<()> {
    let pid = pid.context("find the application")?;
    Ok(fs::write(project.path().join(format!("broken-{pid}")), "")?)
}
