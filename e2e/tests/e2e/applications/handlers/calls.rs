//! An agent responds with 202, and calls its model afterward.

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::project::{Project, kill, rebuild, submit, wait_output, wait_replaced};
use crate::applications::session::until;
use crate::applications::{problems, restore_second_agent, run, send, take_snapshot_on};

/// The calls follow 3 s and 15 s after the response: after its history record, and after the hooks' grace period.
const SLOW: &str = "[3, 12]";

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify"]
fn a_call_after_the_response_is_made_once_and_a_snapshot_of_commands_has_it() -> Result<()> {
    let mut project = Project::starlette()?;
    let session = project.start(&[])?;
    submit(&session, "a", "[2]")?;
    submit(&session, "b", "[0, 0]")?;
    project.ensure_answers(&session, 3)?;
    restore_second_agent(&session)?;
    project.ensure_answers(&session, 3)
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_call_after_the_handler_is_reported_and_generator_6_refuses_it_unless_it_is_detached() -> Result<()> {
    for (generator, job, status) in [(5, "a", 200), (6, "a", 409), (6, "detached", 200)] {
        let mut project = Project::starlette()?;
        project.class["app"]["deterministic"] = json!({"runtime": "Python", "generator": generator, "detached": [{"pathPrefix": "/jobs/detached"}]});
        let session = project.start(&["--agents=1"])?;
        let accepted = send(&session.url, "POST", &format!("/jobs/{job}"), &[], "[]")?;
        let (agent, _) = session.settled()?.remove(0);
        let mark = [("decree-command", accepted.headers["decree-position"].to_str()?)];
        let reply = send(&format!("http://{}", agent.api), "POST", "/v1/upstreams/llm/", &mark, "late")?;
        ensure!(reply.status == status && project.call_count() == usize::from(status == 200), "{reply:?}");
        ensure!(problems(&agent)? == ["LateCall"]);
        wait_output(&session, "LateCall: The command at position")?;
    }
    Ok(())
}

fn three_copies_and_a_replay_make_each_call_once(mut project: Project) -> Result<()> {
    let session = project.start(&[])?;
    submit(&session, "a", SLOW)?;
    project.ensure_answers(&session, 2)?;
    rebuild(&session, 0)?;
    project.ensure_answers(&session, 2)
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn a_slow_node_handler_makes_each_call_once() -> Result<()> {
    three_copies_and_a_replay_make_each_call_once(Project::node()?)
}

#[test]
#[ignore = "needs a JDK: cargo verify --full"]
fn a_slow_java_handler_makes_each_call_once() -> Result<()> {
    three_copies_and_a_replay_make_each_call_once(Project::java()?)
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn a_slow_python_handler_goes_on_after_a_restart_of_all_copies() -> Result<()> {
    let mut project = Project::starlette()?;
    let mut session = project.start(&[])?;
    submit(&session, "a", SLOW)?;
    let agent = session.agents()?.remove(0);
    until("the first answer", || Ok(agent.get("/state")?["a"].is_array().then_some(())))?;
    session.interrupt()?;
    let session = project.start(&[])?;
    project.ensure_answers(&session, 2)
}

#[test]
#[ignore = "needs gunicorn and uvicorn: cargo verify --full"]
fn slow_handlers_with_keys_call_once_through_kills_a_restore_a_handover_and_an_export() -> Result<()> {
    let mut project = Project::starlette()?.with_keys();
    project.class["app"]["stateCheck"] = json!({"path": "/state"});
    project.class["snapshot"] = json!({"http": {"save": "/state", "load": "/load"}});
    project.class["rollout"] = json!({"strategy": "Handover"});
    let mut session = project.start(&[])?;

    // Each disruption begins while a handler is running.
    submit(&session, "a", SLOW)?;
    submit(&session, "b", SLOW)?;
    let agents = session.agents()?;
    until("the first answers", || {
        let state = agents[2].get("/state")?;
        Ok((state["a"].is_array() && state["b"].is_array()).then_some(()))
    })?;
    kill(agents[2].sidecar_pid)?;
    rebuild(&session, 0)?;
    wait_replaced(&session, 2, agents[2].application_pid)?;
    project.ensure_answers(&session, 4)?;

    submit(&session, "c", SLOW)?;
    take_snapshot_on(&agents[1])?;
    rebuild(&session, 1)?;
    project.ensure_answers(&session, 6)?;
    ensure!(agents[1].status()?["snapshots"]["restored"].is_u64(), "the copy did not restore the snapshot");

    submit(&session, "d", SLOW)?;
    kill_process(Pid::from_child(&session.process), Signal::HUP)?;
    wait_output(&session, "every copy runs revision 2")?;
    project.ensure_answers(&session, 8)?;

    submit(&session, "e", SLOW)?;
    let exported = run(project.decree()?.args(["export", "--state-dir=.decree", "-o", "jobs.decree"]))?;
    ensure!(!exported.contains("the command at position"), "{exported}");
    project.ensure_answers(&session, 10)?;
    ensure!(session.interrupt()? && !session.output().contains("DIVERGED"));
    let imported = project.start(&["--reset", "--from=jobs.decree"])?;
    project.ensure_answers(&imported, 10)
}
