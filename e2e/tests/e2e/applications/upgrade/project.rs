//! A directory with an engine's manifest and its data, and the endpoint of its subscription.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::endpoint::Endpoint;
use crate::applications::run;
use crate::applications::session::Session;

pub(super) struct Project {
    pub(super) directory: TempDir,
    pub(super) endpoint: Endpoint,
}

impl Project {
    /// The engine has snapshots, this class, and a subscription to the events that `from` selects.
    pub(super) fn create(name: &str, class: &Value, from: &Value) -> Result<Self> {
        let project = Self { directory: tempfile::tempdir()?, endpoint: Endpoint::start()? };
        let to = json!({"upstream": "ledger", "path": "/events"});
        let engine = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": name},
            "spec": {
                "consensusGroup": {"name": name},
                "snapshots": {},
                "upstreams": [{"name": "ledger", "url": project.endpoint.url()}],
                "subscriptions": [{"name": "book", "from": from, "to": to}],
                "agents": [class],
            },
        });
        std::fs::write(project.file("engine.json"), engine.to_string())?;
        Ok(project)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn run(&self, decree: &Path, arguments: &[&str]) -> Result<String> {
        run(Command::new(decree).args(arguments).current_dir(&self.directory))
    }

    /// Runs `decree dev` with two copies. `arguments` end with the application's command.
    pub(super) fn start(&self, mut decree: Command, state: &str, arguments: &[&str]) -> Result<Session> {
        decree.current_dir(&self.directory);
        decree.args(["dev", "-f", "engine.json", "--listen=0", "--agents=2", "--state-dir", state]);
        Session::of_command(decree.args(arguments), &self.file(state), true)?.ready()
    }
}
