//! Where the hook cannot work, no agent is ready, and `decree dev` says why.

use anyhow::{Result, ensure};

use super::{ORDERS, compile, dev, spawn};
use crate::applications::send;
use crate::applications::session::{Session, until};

const OWN_SERVER: (&str, &str) = ("OwnServer.java", include_str!("OwnServer.java"));
/// A version of Tomcat without the method in which the hook meets each request.
const OTHER_TOMCAT: (&str, &str) =
    ("CoyoteAdapter.java", "package org.apache.catalina.connector; public class CoyoteAdapter {}");

#[test]
#[ignore = "needs a JDK: cargo verify"]
fn an_agent_with_an_unknown_server_stays_unready() -> Result<()> {
    let directory = tempfile::tempdir()?;
    compile(directory.path(), &[OWN_SERVER])?;
    let session = spawn(directory.path(), &["--agents=1", "--", "java", "-cp", ".", "OwnServer", "{port}"])?;
    expect_unready(&session, "use a supported server")
}

#[test]
#[ignore = "needs a JDK: cargo verify"]
fn an_agent_becomes_unready_when_a_rule_does_not_match_a_class_that_loads_late() -> Result<()> {
    let directory = tempfile::tempdir()?;
    compile(directory.path(), &[ORDERS, OTHER_TOMCAT])?;
    let session =
        spawn(directory.path(), &["--agents=1", "--", "java", "-cp", ".", "Orders", "{port}"])?.ready()?;
    let application = format!("http://{}", session.agents()?[0].application);
    send(&application, "POST", "/load-class", &[], "org.apache.catalina.connector.CoyoteAdapter")?;
    expect_unready(&session, "CoyoteAdapter")
}

#[test]
#[ignore = "needs the decree command: cargo verify"]
fn without_a_compiler_decree_dev_asks_for_a_jdk() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut command = dev(directory.path())?;
    command.envs(["PATH", "JAVA_HOME", "DECREE_CACHE"].map(|name| (name, directory.path())));
    let output = command.env_remove("DECREE_JAVA_HOOK").args(["--", "/bin/true"]).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && errors.contains("javac was not found"), "{errors}");
    Ok(())
}

fn expect_unready(session: &Session, cause: &str) -> Result<()> {
    until("the agent to be unready", || {
        let status = session.agents()?.remove(0).status()?;
        let troubles = status["troubles"].to_string();
        let is_explained = troubles.contains("HookNotLoaded") && troubles.contains(cause);
        ensure!(status["ready"] == false && is_explained, "{status}");
        Ok(Some(()))
    })?;
    until("the report", || {
        let is_report = |line: &str| line.starts_with("decree ") && line.contains(cause);
        Ok(session.output().lines().any(is_report).then_some(()))
    })
}
