//! JVM applications under the Java hook. The tests of Drools and LangChain4j are with the other recipes.

mod jdk_server;
pub(super) mod lifecycle;
mod quarkus;
mod refusals;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;
use serde_json::json;

use super::session::Session;
use super::{programs, run};

/// The user's own `JAVA_TOOL_OPTIONS`. They halve the CPU time that a short-lived JVM takes.
pub(crate) const OPTIONS: &str = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m";
/// A service on the JDK's server, and the name of its file.
pub(crate) const ORDERS: (&str, &str) = ("Orders.java", include_str!("java/Orders.java"));

/// Compiles `sources`, each a file name and its content, into `directory`.
pub(crate) fn compile(directory: &Path, sources: &[(&str, &str)]) -> Result<()> {
    Parts::ensure_jdk(&Progress::new())?;
    let mut javac = Command::new("timeout");
    javac.args([
        "300",
        "javac",
        "-J-XX:TieredStopAtLevel=1",
        "--release",
        "17",
        "-Xlint",
        "-Werror",
        "-d",
        ".",
    ]);
    for (name, content) in sources {
        fs::write(directory.join(name), content)?;
        javac.arg(name);
    }
    run(javac.current_dir(directory)).map(drop)
}

/// `decree dev` in `directory`, for a service with the routes of [`ORDERS`]. The caller adds the program.
fn dev(directory: &Path) -> Result<Command> {
    let engine = json!({
        "apiVersion": "decree.dev/v1alpha1",
        "kind": "DecisionEngine",
        "metadata": {"name": "orders"},
        "spec": {
            "consensusGroup": {"name": "orders"},
            "snapshots": {},
            "agents": [{
                "class": "orders",
                "app": {"port": 8000},
                "snapshot": {"http": {"save": "/state", "load": "/restore"}},
                "replicate": {"rules": [{"methods": ["POST"], "pathPrefix": "/orders"}]},
            }],
        },
    });
    fs::write(directory.join("engine.yaml"), engine.to_string())?;
    let mut command = Command::new(programs()?.join("decree"));
    command.args(["dev", "--listen=0", "--start-timeout=90", "-f", "engine.yaml", "--deterministic=java"]);
    command.env("JAVA_TOOL_OPTIONS", format!("{OPTIONS} -Dshop=Rome")).current_dir(directory);
    Ok(command)
}

/// Runs the result of [`dev`] with further `arguments`.
fn spawn(directory: &Path, arguments: &[&str]) -> Result<Session> {
    Session::of_command(dev(directory)?.args(arguments), &directory.join(".decree"), true)
}
