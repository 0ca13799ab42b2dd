//! The commands of the backtesting guide, with OPA.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::guides;
use decree_e2e::parts::Parts;
use decree_e2e::parts::progress::Progress;

use super::{programs, start};

const GUIDE: &str = include_str!("../../../../docs/how-to/backtest.md");

#[test]
#[ignore = "needs OPA: cargo verify"]
fn the_guide_finds_the_decision_that_a_new_policy_changes() -> Result<()> {
    let parts = Parts::locate()?;
    let directory = tempfile::tempdir()?;
    parts.ensure_opa(&Progress::new())?;
    let opa = parts.opa_binary();
    let policy = guides::block(GUIDE, "rego")?;
    let old = policy.replace("<=", "<");
    let new = policy.to_owned();
    let queries = guides::block(GUIDE, "json")?.to_owned();
    for (name, content) in [("old.rego", old), ("new.rego", new), ("reads.jsonl", queries)] {
        std::fs::write(directory.path().join(name), content)?;
    }
    let mut folders = vec![programs()?, opa.parent().context("find OPA's folder")?.to_owned()];
    folders.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let path = std::env::join_paths(folders)?;
    let shell = |script: &str| {
        Command::new("sh").args(["-c", script]).current_dir(directory.path()).env("PATH", &path).output()
    };

    let opa = opa.display().to_string();
    let flags = ["--replicate=PUT /v1/", "--agents=1", "--", opa.as_str(), "run", "--server"];
    let opa_flags = ["--addr=127.0.0.1:{port}", "--disable-telemetry"];
    let session = start(directory.path(), &[&flags[..], &opa_flags[..]].concat())?;
    for (name, limit) in [("ann", "100"), ("bob", "50")] {
        session.write("PUT", &format!("/v1/data/limits/{name}"), name, limit)?;
    }
    let exported = shell("decree export --state-dir state -o policy.decree")?;
    ensure!(exported.status.success(), "{exported:?}");
    drop(session);

    for (heading, code) in [("## Compare with the recorded statuses", 0), ("## Compare with a baseline", 1)] {
        let (_, section) = GUIDE.split_once(heading).with_context(|| format!("find {heading}"))?;
        let output = shell(guides::block(section, "sh")?)?;
        let is_as_shown = output.stdout == guides::block(section, "text")?.as_bytes();
        ensure!(output.status.code() == Some(code) && is_as_shown, "{output:?}");
    }
    Ok(())
}
