//! Runs kubectl and Helm against the cluster.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::util::command::finish;

/// Longer than any `--timeout` passed to these tools.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

impl TestCluster {
    /// Runs kubectl and returns its stdout. On failure, the error contains its stderr.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        run("kubectl", arguments, &mut self.kubectl_command(arguments), None)
    }

    /// Runs kubectl with `input` on stdin.
    pub fn kubectl_with_input(&self, arguments: &[&str], input: &str) -> Result<String> {
        run("kubectl", arguments, &mut self.kubectl_command(arguments), Some(input))
    }

    /// Runs kubectl with `-o json` and parses the output.
    pub fn kubectl_json(&self, arguments: &[&str]) -> Result<Value> {
        let text = self.kubectl(&[arguments, &["-o", "json"]].concat())?;
        serde_json::from_str(&text)
            .with_context(|| format!("parse the output of kubectl {}", arguments.join(" ")))
    }

    /// Builds a kubectl command, for running it in the background (`port-forward`, `logs -f`, `get -w`).
    pub fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.tool(&self.parts.kubernetes, "kubectl");
        command.arg(format!("--cache-dir={}", self.dir().join("kubectl-cache").display())).args(arguments);
        command
    }

    /// Applies manifests that name their namespaces themselves.
    pub fn apply(&self, manifests: &str) -> Result<String> {
        self.kubectl_with_input(&["apply", "-f", "-"], manifests)
    }

    /// Runs a shell command line that uses kubectl, and returns its stdout.
    pub fn shell(&self, line: &str) -> Result<String> {
        let mut command = self.command_inside("sh");
        // No `pipefail` is needed: if the first kubectl in a pipeline fails, the last gets no input and fails
        // too.
        run("sh", &[line], command.args(["-ec", line]), None)
    }

    /// Runs Helm and returns its stdout.
    pub fn helm(&self, arguments: &[&str]) -> Result<String> {
        let mut command = self.tool(&self.parts.helm, "helm");
        for (variable, directory) in
            [("HELM_CACHE_HOME", "cache"), ("HELM_CONFIG_HOME", "config"), ("HELM_DATA_HOME", "data")]
        {
            command.env(variable, self.dir().join("helm").join(directory));
        }
        run("helm", arguments, command.args(arguments), None)
    }
}

fn run(program: &str, arguments: &[&str], command: &mut Command, input: Option<&str>) -> Result<String> {
    let what = format!("{program} {}", arguments.join(" "));
    let output = finish(&what, command, input.unwrap_or_default(), COMMAND_TIMEOUT)?;
    ensure!(output.status.success(), "{what}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
