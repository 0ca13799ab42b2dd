//! An engine under `decree dev`, with three agents in each class.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::session::{Agent, Session, client, until};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    OneClass,
    ToEndpoint,
    TwoClasses,
    ToClass,
}

impl Setup {
    fn classes(self) -> &'static [&'static str] {
        match self {
            Self::OneClass | Self::ToEndpoint => &["first"],
            Self::TwoClasses | Self::ToClass => &["first", "second"],
        }
    }

    fn manifest(self, endpoint: SocketAddr) -> Value {
        let class = |name: &&str| json!({"class": name, "app": {"port": 8080}, "apply": {"path": "/apply"}});
        let subscriptions = |to: Value| json!([{"name": "bench", "from": {"class": "first"}, "to": to}]);
        let agents: Value = self.classes().iter().map(class).collect();
        let mut spec = json!({"consensusGroup": {"name": "bench"}, "agents": agents});
        if self == Self::ToEndpoint {
            spec["upstreams"] = json!([{"name": "hook", "url": format!("http://{endpoint}")}]);
            spec["subscriptions"] = subscriptions(json!({"upstream": "hook", "path": "/events"}));
        } else if self == Self::ToClass {
            spec["agents"][1]["receive"] = json!({});
            spec["subscriptions"] = subscriptions(json!({"class": "second"}));
        }
        json!({"apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "bench"}, "spec": spec})
    }
}

pub(crate) struct Engine {
    /// The local APIs of the first class.
    pub(crate) apis: Vec<SocketAddr>,
    /// Those of the first class come first.
    agents: Vec<Agent>,
    setup: Setup,
    commands: usize,
    session: Session,
    _directory: TempDir,
}

impl Engine {
    pub(crate) fn start(decree: &Path, setup: Setup, endpoint: SocketAddr) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let program = std::env::current_exe()?;
        let file = directory.path().join("engine.json");
        std::fs::write(&file, setup.manifest(endpoint).to_string())?;
        let run = |class: &&str| format!("--run={class}='{}' --serve {{port}}", program.display());
        let flags: Vec<_> =
            setup.classes().iter().map(run).chain([format!("-f={}", file.display())]).collect();
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        let session = Session::start(decree, &directory.path().join("state"), &flags, false)?;
        let agents = session.agents()?;
        let first = agents.iter().filter(|agent| !agent.name.starts_with("second-"));
        let apis = first.map(|agent| agent.api.parse()).collect::<Result<Vec<SocketAddr>, _>>()?;
        // Its comparison of the copies would slow every engine, and so hide a part of the cost. The agents keep running.
        kill_process(Pid::from_child(&session.process), Signal::STOP)?;
        Ok(Self { apis, agents, setup, commands: 0, session, _directory: directory })
    }

    /// Waits until `count` further commands and their events have reached every replica and the endpoint.
    pub(crate) fn wait_delivered(&mut self, count: usize) -> Result<()> {
        self.commands += count;
        until("the delivery of every event", || {
            if matches!(self.setup, Setup::ToEndpoint | Setup::ToClass) {
                let report = self.agents[0].status()?["subscriptions"][0].clone();
                ensure!(report["events"] == self.commands && report["backlog"] == 0, "{report}");
            }
            for agent in &self.agents {
                let status = client().post(format!("http://{}/v1/barrier", agent.api)).send_empty()?.status();
                ensure!(status.is_success(), "a barrier on {} returned {status}", agent.name);
            }
            Ok(Some(()))
        })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.session.process), Signal::CONT);
    }
}
