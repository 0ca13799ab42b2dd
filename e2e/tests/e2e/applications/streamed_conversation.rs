//! An unmodified assistant streams its model's answers and runs each MCP tool once, through faults on Raft.

pub(crate) mod client;
pub(crate) mod scenario;
pub(crate) mod services;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::session::{Agent, Session, until};
use super::{problems, programs, restore_second_agent, run, start};
use scenario::{Deployment, Snapshots};
use services::Services;

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn the_copies_stay_equal_through_kills_a_restore_of_commands_and_an_export() -> Result<()> {
    converse(Snapshots::Commands)
}

#[test]
#[ignore = "needs Node: cargo verify --full"]
fn the_copies_stay_equal_through_kills_a_restore_a_handover_and_an_export() -> Result<()> {
    converse(Snapshots::State)
}

#[test]
#[ignore = "needs Node: cargo verify"]
fn standalone_sidecars_are_restarted_in_turn_without_a_broken_turn_or_a_rebuild() -> Result<()> {
    with_copies(Snapshots::Commands, scenario::restart_sidecars)
}

fn converse(snapshots: Snapshots) -> Result<()> {
    with_copies(snapshots, |copies, services| scenario::converse(copies, services, snapshots))
}

fn with_copies(
    snapshots: Snapshots,
    test: impl FnOnce(&dyn Deployment, &Services) -> Result<()>,
) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let services = Services::start_on_loopback()?;
    let file = directory.path().join("engine.json");
    std::fs::write(&file, scenario::engine(&services, snapshots).to_string())?;
    let manifest = format!("-f{}", file.display());
    let command = scenario::application(&services)?;
    // A copy that reorders commands would delay its clients' tokens.
    let flags = [&manifest, "--no-reorder", "--start-timeout=90", "--"];
    let arguments = [&flags[..], &command.each_ref().map(String::as_str)].concat();
    let session = start(directory.path(), &arguments)?;
    test(&Dev { session, directory: directory.path() }, &services)
}

struct Dev<'a> {
    session: Session,
    directory: &'a Path,
}

impl Dev<'_> {
    fn agent(&self, name: &str) -> Result<Agent> {
        self.session.agents()?.into_iter().find(|agent| agent.name == name).context("find the agent")
    }

    fn wait_output(&self, text: &str) -> Result<()> {
        until(text, || Ok(self.session.output().contains(text).then_some(())))
    }
}

impl Deployment for Dev<'_> {
    fn url(&self) -> &str {
        &self.session.url
    }

    fn states(&self) -> Result<Vec<Value>> {
        let states = until("equal digests without a problem", || {
            let settled = self.session.settled()?;
            let mut states = Vec::new();
            for (agent, replica) in &settled {
                ensure!(replica["digest"] == settled[0].1["digest"], "{settled:?}");
                ensure!(problems(agent)?.is_empty(), "{}: {:?}", agent.name, problems(agent)?);
                states.push(agent.get("/state")?);
            }
            Ok(Some(states))
        })?;
        // A rebuild would hide an alarm from the status.
        let output = self.session.output();
        for alarm in ["DIVERGED", "Disputed", "NotDeterministic", "DirectCall", "CallRefused"] {
            ensure!(!output.contains(alarm), "{output}");
        }
        Ok(states)
    }

    fn read(&self, name: &str, path: &str) -> Result<Value> {
        self.agent(name)?.get(path)
    }

    fn kill(&self, name: &str) -> Result<()> {
        self.agent(name)?.kill()
    }

    fn applications(&self) -> Result<BTreeMap<String, u64>> {
        let agents = self.session.agents()?.into_iter();
        agents
            .map(|agent| Ok((agent.name, agent.application_pid.context("find the application")?.try_into()?)))
            .collect()
    }

    fn restart_sidecar(&self, name: &str, meanwhile: &mut dyn FnMut() -> Result<()>) -> Result<()> {
        let sidecar = || -> Result<_> {
            let agents = self.session.agents()?;
            Ok(agents
                .iter()
                .find(|agent| agent.name == name)
                .and_then(|agent| Pid::from_raw(agent.sidecar_pid?)))
        };
        let old = sidecar()?.context("find the sidecar")?;
        kill_process(old, Signal::TERM)?;
        meanwhile()?;
        until("the new sidecar", || Ok(sidecar()?.filter(|new| *new != old).map(drop)))
    }

    fn restore(&self) -> Result<u64> {
        restore_second_agent(&self.session)?;
        self.session.agents()?[1].status()?["snapshots"]["restored"]
            .as_u64()
            .context("find the restored snapshot")
    }

    fn begin_handover(&self) -> Result<()> {
        kill_process(Pid::from_child(&self.session.process), Signal::HUP)?;
        self.wait_output("starting revision 2")
    }

    fn finish_handover(&self) -> Result<()> {
        self.wait_output("every copy runs revision 2")
    }

    fn export(&self, file: &Path) -> Result<()> {
        let mut export = Command::new(programs()?.join("decree"));
        run(export.args(["export", "--state-dir=state", "-o"]).arg(file).current_dir(self.directory))
            .map(drop)
    }
}
