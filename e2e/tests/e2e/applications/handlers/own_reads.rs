//! A handler reads its own class after its response, with a barrier and by default.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::project::Project;
use crate::applications::problems;
use crate::applications::session::until;

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_python_handler_that_reads_its_class_does_not_wait_for_itself() -> Result<()> {
    reads_its_class(Project::starlette()?)
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn a_node_handler_that_reads_its_class_does_not_wait_for_itself() -> Result<()> {
    reads_its_class(Project::node()?)
}

#[test]
#[ignore = "needs a JDK: cargo verify --full"]
fn a_java_handler_that_reads_its_class_does_not_wait_for_itself() -> Result<()> {
    reads_its_class(Project::java()?)
}

/// The class's address in `decree dev` replaces the Service. A read that waited for its own handler would get 504.
fn reads_its_class(mut project: Project) -> Result<()> {
    check(&project)?;
    fs::remove_dir_all(project.path().join(".decree"))?;
    project.class["replicate"]["reads"] = json!("Barrier");
    project.class["app"]["deterministic"]["generator"] = json!(5);
    check(&project)
}

fn check(project: &Project) -> Result<()> {
    let session = project.start(&[])?;
    let listed: Value = serde_json::from_slice(&fs::read(project.path().join(".decree/agents.json"))?)?;
    let proxy = format!("http://{}", listed[0]["proxy"].as_str().context("find the proxy")?);
    let mut statuses = Vec::new();
    for origin in [session.url.clone(), proxy.replace("127.0.0.1", "localhost")] {
        let url = json!(format!("{origin}/state")).to_string();
        let (status, body) =
            session.write("POST", "/jobs/a/read", &format!("read-{}", statuses.len()), &url)?;
        ensure!(status == 202, "{status} {body}");
        statuses.push("200");
        until("every copy to have read", || {
            for (agent, _) in session.settled()? {
                let state = agent.get("/state")?;
                ensure!(
                    state == json!({"a": statuses}) && problems(&agent)?.is_empty(),
                    "{}: {state}",
                    agent.name
                );
            }
            Ok(Some(()))
        })?;
    }
    Ok(())
}
